//! Reads the rows of a data set one at a time, as bodies of requests.

use super::BYTES_MAX;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Take};
use std::path::{Path, PathBuf};

/// The JSON of a row, or why it is not sent.
pub type Row = Result<Vec<u8>, String>;

pub const NOT_TEXT: &str = "only JSON Lines (.jsonl) and CSV (.csv, .tsv) can be scored; convert it";
/// What the CSV parser may read beyond the end of a row.
const READ_AHEAD: u64 = 64 << 10;

pub type Table = csv::Reader<Take<Box<dyn Read>>>;

pub enum Reader {
    Lines(Box<dyn BufRead>),
    /// With the names of its columns.
    Csv(Box<Table>, Vec<String>),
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

/// The extension in lower case, without `.gz`.
pub fn extension(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.trim_end_matches(".gz").rsplit_once('.').map_or("", |(_, extension)| extension).to_owned()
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
                Some(Reader::Csv(reader, header)) => record(reader, header, &self.text)?,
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
    let mut file: Box<dyn Read> = Box::new(File::open(path)?);
    if path.extension().is_some_and(|last| last.eq_ignore_ascii_case("gz")) {
        file = Box::new(flate2::read::MultiGzDecoder::new(file));
    }
    let mut file = BufReader::new(file);
    let start = file.fill_buf()?;
    if start.starts_with(b"\xff\xfe") || start.starts_with(b"\xfe\xff") {
        return Err(io::Error::other("it is in UTF-16; save it as UTF-8"));
    }
    if start.starts_with(b"PAR1\x15") || start.iter().take(64).any(|byte| *byte == 0) {
        return Err(io::Error::other(NOT_TEXT));
    }
    let delimiter = match extension(path).as_str() {
        "csv" => b',',
        "tsv" => b'\t',
        _ => return Ok(Reader::Lines(Box::new(file))),
    };
    let file: Box<dyn Read> = Box::new(file);
    let mut reader = csv::ReaderBuilder::new()
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(file.take(BYTES_MAX as u64));
    let header = reader.headers()?.iter().map(|name| name.trim().to_owned()).collect();
    Ok(Reader::Csv(Box::new(reader), header))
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
        let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
        if !text.is_empty() {
            let checked = serde_json::from_slice::<IgnoredAny>(text);
            return Ok(Some(
                checked.map(|_| text.to_vec()).map_err(|error| format!("invalid JSON: {error}")),
            ));
        }
    }
}

/// The fields of the next row.
pub fn fields(reader: &mut Table) -> io::Result<Option<csv::ByteRecord>> {
    reader.get_mut().set_limit(BYTES_MAX as u64 + READ_AHEAD);
    let mut record = csv::ByteRecord::new();
    if !reader.read_byte_record(&mut record)? {
        return Ok(None);
    }
    if reader.get_ref().limit() == 0 {
        return Err(io::Error::other("a row is longer than 16 MiB; a quote may be missing"));
    }
    Ok(Some(record))
}

/// The next row as an object with the names of the `header`.
fn record(reader: &mut Table, header: &[String], text: &Texts) -> io::Result<Option<Row>> {
    let Some(record) = fields(reader)? else { return Ok(None) };
    if record.len() != header.len() {
        return Ok(Some(Err(format!(
            "the header has {} fields, and the row {}",
            header.len(),
            record.len()
        ))));
    }
    let Ok(record) = csv::StringRecord::from_byte_record(record) else {
        return Ok(Some(Err("the row is not UTF-8".to_owned())));
    };
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let field = |(name, value): (&String, &str)| {
        let value = match value {
            _ if text.named.contains(name) => quoted(value),
            "" => "null".to_owned(),
            _ if !text.found.contains(name) && is_number(value) => value.trim().to_owned(),
            _ => quoted(value),
        };
        format!("{}:{value}", quoted(name))
    };
    let fields: Vec<String> = header.iter().zip(record.iter()).map(field).collect();
    Ok(Some(Ok(format!("{{{}}}", fields.join(",")).into_bytes())))
}
