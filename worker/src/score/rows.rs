//! Reads the rows of a data set one at a time, as bodies of requests.

use super::BYTES_MAX;
use serde::de::IgnoredAny;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Take};
use std::path::{Path, PathBuf};

/// The JSON of a row, or why it is not sent.
pub type Row = Result<Vec<u8>, String>;

/// What the CSV parser may read beyond the end of a row.
const READ_AHEAD: u64 = 64 << 10;

enum Reader {
    Lines(Box<dyn BufRead>),
    Csv(Box<csv::Reader<Take<Box<dyn Read>>>>, csv::StringRecord),
}

/// The rows of a file, or of the files of a directory in the order of their names.
pub struct Rows {
    files: std::vec::IntoIter<PathBuf>,
    current: Option<Reader>,
    /// The name of the current file.
    name: String,
    text: Vec<String>,
}

/// The extension in lower case, without `.gz`.
fn extension(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.trim_end_matches(".gz").rsplit_once('.').map_or("", |(_, extension)| extension).to_owned()
}

impl Rows {
    pub fn open(path: &Path, text: Vec<String>) -> io::Result<Self> {
        let mut files = Vec::new();
        for entry in walkdir::WalkDir::new(path).sort_by_file_name() {
            let entry = entry?;
            let is_read = match extension(entry.path()).as_str() {
                "jsonl" | "ndjson" | "csv" => true,
                "parquet" | "arrow" | "feather" => false,
                _ => entry.depth() == 0,
            };
            if is_read && entry.path().is_file() {
                files.push(entry.into_path());
            }
        }
        if files.is_empty() {
            return Err(io::Error::other("the input has no file in JSON Lines (.jsonl) or CSV (.csv)"));
        }
        Ok(Self { files: files.into_iter(), current: None, name: String::new(), text })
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
            self.name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            self.current = Some(reader(&path)?);
        }
    }
}

impl Iterator for Rows {
    type Item = io::Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read()
            .map_err(|error| io::Error::other(format!("cannot read {}: {error}", self.name)))
            .transpose()
    }
}

fn reader(path: &Path) -> io::Result<Reader> {
    let mut file: Box<dyn Read> = Box::new(File::open(path)?);
    if path.extension().is_some_and(|last| last.eq_ignore_ascii_case("gz")) {
        file = Box::new(flate2::read::MultiGzDecoder::new(file));
    }
    if extension(path) != "csv" {
        return Ok(Reader::Lines(Box::new(BufReader::new(file))));
    }
    let mut reader = csv::ReaderBuilder::new().flexible(true).from_reader(file.take(BYTES_MAX as u64));
    let header = reader.headers()?.clone();
    Ok(Reader::Csv(Box::new(reader), header))
}

/// The next line that is not empty.
fn line(mut reader: &mut dyn BufRead) -> io::Result<Option<Row>> {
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

/// The next row as an object with the names of the `header`.
fn record(
    reader: &mut csv::Reader<Take<Box<dyn Read>>>,
    header: &csv::StringRecord,
    text: &[String],
) -> io::Result<Option<Row>> {
    reader.get_mut().set_limit(BYTES_MAX as u64 + READ_AHEAD);
    let mut record = csv::ByteRecord::new();
    if !reader.read_byte_record(&mut record)? {
        return Ok(None);
    }
    if reader.get_ref().limit() == 0 {
        return Err(io::Error::other("a row is longer than 16 MiB; a quote may be missing"));
    }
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
    let field = |(name, value): (&str, &str)| {
        let value = match value {
            _ if text.iter().any(|column| column == name) => quoted(value),
            "" => "null".to_owned(),
            _ if value.parse::<serde_json::Number>().is_ok() => value.to_owned(),
            _ => quoted(value),
        };
        format!("{}:{value}", quoted(name))
    };
    let fields: Vec<String> = header.iter().zip(record.iter()).map(field).collect();
    Ok(Some(Ok(format!("{{{}}}", fields.join(",")).into_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(files: &[(&str, &str)]) -> io::Result<Vec<String>> {
        let dir = tempfile::tempdir()?;
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text)?;
        }
        let shown = |row: Row| row.map_or_else(|why| why, |body| String::from_utf8_lossy(&body).into_owned());
        Rows::open(dir.path(), vec!["zip".to_owned()])?.map(|row| row.map(shown)).collect()
    }

    #[test]
    fn score_rows_are_read_in_the_order_of_their_files() {
        let csv = "n,zip,word\n1.5,12,\"a,\nb\"\n007,,\n1\n";
        let found = rows(&[("b.csv", csv), ("a.jsonl", "\u{feff}{\"a\": 1}\r\n\n[2]"), ("README", "x")]);
        let expected = [
            r#"{"a": 1}"#,
            "[2]",
            r#"{"n":1.5,"zip":"12","word":"a,\nb"}"#,
            r#"{"n":"007","zip":"","word":null}"#,
            "the header has 3 fields, and the row 1",
        ];
        assert_eq!(found.unwrap(), expected);
        assert!(rows(&[("a.parquet", "")]).is_err());
    }

    #[test]
    fn score_row_without_an_end_is_not_kept_in_memory() {
        let long = "1".repeat(BYTES_MAX + (1 << 20));
        let found = rows(&[("a.jsonl", format!("{long}\n{{\n2\n").as_str())]).unwrap();
        assert_eq!(
            [found[0].as_str(), &found[1][..12], &found[2]],
            ["the row is longer than 16 MiB", "invalid JSON", "2"]
        );
        let error = rows(&[("a.csv", format!("a\n\"{long}").as_str())]).unwrap_err();
        assert!(error.to_string().starts_with("cannot read a.csv: a row is longer"), "{error}");
    }
}
