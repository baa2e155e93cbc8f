//! Reads the rows of a data set one at a time, as bodies of requests.

use super::BYTES_MAX;
use crate::tables::marks::{Marks, Reading, grouped};
use crate::tables::records::{Record, Records, UNCLOSED, is_missing, usual_delimiter};
use crate::tables::unpack::{extension, open};
use muster_model::values::text_file;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

/// The JSON of a row, or why it is not sent.
pub type Row = Result<Vec<u8>, String>;

pub const NOT_TEXT: &str = "only JSON Lines (.jsonl) and CSV (.csv, .tsv) can be scored; convert it";

/// A CSV file.
pub struct Table {
    pub records: Records,
    /// The columns, without those that a delimiter at the end of the header adds.
    pub header: Vec<String>,
    /// `None` if numbers are as in JSON: between commas, and between the tabs of a `.tsv`.
    marks: Option<Marks>,
}

pub enum Reader {
    Lines(Box<dyn BufRead>),
    Csv(Box<Table>),
}

/// The columns of CSV files that are not sent as numbers.
#[derive(Clone, Default)]
pub struct Texts {
    /// By `--text`. An empty field stays empty.
    pub named: Vec<String>,
    /// Those with a field that is no number.
    pub found: BTreeSet<String>,
}

/// The rows of files.
pub struct Rows {
    files: std::vec::IntoIter<PathBuf>,
    current: Option<Reader>,
    path: PathBuf,
    text: Texts,
}

pub fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot read {}: {error}",
        path.file_name().unwrap_or_default().to_string_lossy()
    ))
}

pub fn is_number(field: &str) -> bool {
    field.trim().parse::<serde_json::Number>().is_ok()
}

impl Rows {
    pub fn new(files: Vec<PathBuf>, text: Texts) -> Self {
        Self { files: files.into_iter(), current: None, path: PathBuf::new(), text }
    }

    fn read(&mut self) -> io::Result<Option<Row>> {
        loop {
            let row = match &mut self.current {
                Some(Reader::Lines(reader)) => line(&mut **reader)?,
                Some(Reader::Csv(table)) => table.row(&self.text)?,
                None => None,
            };
            if row.is_some() {
                return Ok(row);
            }
            let Some(path) = self.files.next() else { return Ok(None) };
            self.path = path;
            self.current = Some(reader(&self.path)?);
        }
    }
}

impl Iterator for Rows {
    type Item = io::Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().map_err(|error| unreadable(&self.path, &error)).transpose()
    }
}

pub fn reader(path: &Path) -> io::Result<Reader> {
    let mut file = open(path)?;
    let start = file.fill_buf()?;
    if start.starts_with(b"PAR1\x15") || start.iter().take(64).any(|byte| *byte == 0) {
        return Err(io::Error::other(NOT_TEXT));
    }
    if !matches!(extension(path).as_str(), "csv" | "tsv") {
        return Ok(Reader::Lines(file));
    }
    let from_start = || Records::open(path, BYTES_MAX as u64, &|_| false);
    let records = from_start()?;
    let named = records.names.iter().rposition(|name| !name.is_empty()).map_or(1, |last| last + 1);
    let header: Vec<String> = records.names.iter().take(named).cloned().collect();
    let is_plain = [b',', usual_delimiter(path)].contains(&records.delimiter);
    let marks = if is_plain { None } else { Some(Marks::of(from_start()?, header.iter().map(|_| false))) };
    Ok(Reader::Csv(Box::new(Table { records, header, marks })))
}

/// The next line that is not empty.
pub fn line(mut reader: &mut dyn BufRead) -> io::Result<Option<Row>> {
    loop {
        let mut line = Vec::new();
        if Read::take(&mut reader, BYTES_MAX as u64).read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        if line.len() == BYTES_MAX && !line.ends_with(b"\n") {
            reader.skip_until(b'\n')?;
            return Ok(Some(Err("the row is longer than 16 MiB".to_owned())));
        }
        // Each line may have a byte-order mark, because files get joined.
        let Ok(text) = text_file::decode(&line) else {
            return Ok(Some(Err("the row is not UTF-8".to_owned())));
        };
        let text = text.as_bytes().trim_ascii();
        if !text.is_empty() {
            let checked = serde_json::from_slice::<IgnoredAny>(text);
            return Ok(Some(
                checked.map(|_| text.to_vec()).map_err(|error| format!("invalid JSON: {error}")),
            ));
        }
    }
}

impl Table {
    /// The next row.
    pub fn record(&mut self) -> io::Result<Option<Record>> {
        let record = self.records.read()?;
        if self.records.is_unclosed() {
            let place = record.map_or_else(|| "the header".to_owned(), |row| format!("line {}", row.line));
            return Err(io::Error::other(format!("in {place}, {UNCLOSED}")));
        }
        let Some(mut record) = record else { return Ok(None) };
        let fields = &mut record.fields;
        match (self.header.len()..fields.len()).find(|at| !fields[*at].trim().is_empty()) {
            Some(at) if at < self.records.names.len() => return Err(unnamed(at)),
            Some(_) => {}
            None => fields.truncate(self.header.len()),
        }
        Ok(Some(record))
    }

    /// The field of this column as a number of JSON. `None` also if it can mean two numbers.
    pub fn number(&self, column: usize, field: &str) -> Option<String> {
        let field = field.trim();
        let Some(marks) = &self.marks else { return is_number(field).then(|| field.to_owned()) };
        match grouped(field).map_or(Reading::Plain, |whole| marks.reading(column, field, whole)) {
            Reading::Plain => Some(field.replace(',', ".")).filter(|number| is_number(number)),
            other => other.certain().map(|whole| whole.to_string()),
        }
    }

    /// The next row as an object.
    fn row(&mut self, text: &Texts) -> io::Result<Option<Row>> {
        let Some(Record { fields, .. }) = self.record()? else { return Ok(None) };
        let count = self.header.len();
        if fields.len() != count {
            return Ok(Some(Err(format!("the header has {count} fields, and the row {}", fields.len()))));
        }
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let field = |(at, name): (usize, &String)| {
            let value = match fields[at].as_str() {
                value if text.named.contains(name) => quoted(value),
                "" => "null".to_owned(),
                value if text.found.contains(name) => quoted(value),
                value if is_missing(value) => "null".to_owned(),
                value => self.number(at, value).unwrap_or_else(|| quoted(value)),
            };
            format!("{}:{value}", quoted(name))
        };
        let pairs: Vec<String> = self.header.iter().enumerate().map(field).collect();
        Ok(Some(Ok(format!("{{{}}}", pairs.join(",")).into_bytes())))
    }
}

pub fn unnamed(column: usize) -> io::Error {
    io::Error::other(format!("column {} has no name; the first line must name all columns", column + 1))
}
