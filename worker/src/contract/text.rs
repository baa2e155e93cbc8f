//! Reads CSV, JSON and JSON Lines, also with gzip. Only one row is in memory, except for a JSON document that is
//! no list of rows.

use super::marks::{Marks, Reading, ambiguous, grouped};
use super::rules::{Rules, shown, value_fault};
use muster_contract::{Mismatch, Schema};
use muster_model::artifacts::contract::{ColumnType, Contract};
use serde::Deserializer as _;
use serde::de::{self, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::borrow::Cow;
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read};
use std::path::Path;

/// Texts with which programs write that a value is missing, in a column that is not one of strings.
const MISSING: [&str; 8] = ["", "na", "n/a", "#n/a", "nan", "null", "none", "\\n"];
const DELIMITERS: [u8; 4] = *b",;\t|";
const UNCLOSED: &str = "a quote is not closed before the end of the file";
/// The bytes 0x80 to 0x9f of Windows-1252. All others are as in Latin-1.
const WINDOWS: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

pub(super) fn is_missing(cell: &str) -> bool {
    MISSING.iter().any(|missing| cell.trim().eq_ignore_ascii_case(missing))
}

/// Opens a text file behind its byte-order mark.
fn open(path: &Path, rules: &Rules<'_>) -> Result<Box<dyn BufRead>, String> {
    let failed = |error: std::io::Error| rules.of_file(format!("cannot be read: {error}"));
    let mut reader: Box<dyn BufRead> = Box::new(BufReader::new(File::open(path).map_err(failed)?));
    if reader.fill_buf().map_err(failed)?.starts_with(&[0x1f, 0x8b]) {
        reader = Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(reader)));
    }
    match reader.fill_buf().map_err(failed)? {
        [0xef, 0xbb, 0xbf, ..] => reader.consume(3),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            return Err(rules.of_file("the text is UTF-16; save it as UTF-8"));
        }
        _ => {}
    }
    Ok(reader)
}

pub(super) fn json_lines(path: &Path, rules: &mut Rules<'_>) -> Result<(), String> {
    rules.by_row()?;
    for (number, line) in (1..).zip(open(path, rules)?.split(b'\n')) {
        let line = line.map_err(|error| rules.of_file(format!("cannot be read: {error}")))?;
        if line.trim_ascii().is_empty() {
            continue;
        }
        rules.line = Some(number);
        match serde_json::from_slice::<Value>(&line) {
            Ok(row) => rules.row(&row, false)?,
            Err(error) => {
                rules.rows += 1;
                let text = shown(&text_of(line.trim_ascii()).into());
                let reason = error.to_string().replace(" at line 1 column ", " at character ");
                return Err(rules.of_row(None, format!("{text} is not JSON: {reason}")));
            }
        }
    }
    Ok(())
}

/// The rows of a list are checked while it is read, if the schema allows that. Another document is one row.
pub(super) fn json(path: &Path, rules: &mut Rules<'_>) -> Result<(), String> {
    let first = open(path, rules)?.bytes().map_while(Result::ok).find(|byte| !byte.is_ascii_whitespace());
    let reader = BufReader::new(open(path, rules)?);
    let invalid = |rules: &Rules<'_>, error| rules.of_file(format!("the file is not JSON: {error}"));
    if first == Some(b'[') && rules.schema.is_none_or(|schema| schema.is_array && schema.has_rows()) {
        let (mut parser, mut violation) = (serde_json::Deserializer::from_reader(reader), None);
        let read =
            parser.deserialize_seq(List { rules, violation: &mut violation }).and_then(|()| parser.end());
        return violation.map_or_else(|| read.map_err(|error| invalid(rules, error)), Err);
    }
    let document: Value = serde_json::from_reader(reader).map_err(|error| invalid(rules, error))?;
    let mismatches = rules.schema.map(|schema| schema.of_document(&document)).unwrap_or_default();
    if let Some(mut first) = mismatches.into_iter().next() {
        if document.is_array() && !first.path.is_empty() {
            rules.rows = first.path.remove(0).parse::<u64>().map_or(0, |position| position + 1);
        }
        return Err(rules.of_mismatch(&first));
    }
    let Value::Array(rows) = &document else {
        rules.columns(&document, false)?;
        rules.rows = 1;
        return Ok(());
    };
    rows.iter().try_for_each(|row| {
        rules.rows += 1;
        rules.columns(row, false)
    })
}

struct List<'r, 'a> {
    rules: &'r mut Rules<'a>,
    violation: &'r mut Option<String>,
}

impl<'de> Visitor<'de> for List<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(row) = list.next_element::<Value>()? {
            if let Err(violation) = self.rules.row(&row, false) {
                *self.violation = Some(violation);
                return Err(de::Error::custom("violated"));
            }
        }
        Ok(())
    }
}

/// The text of a field. What is not UTF-8 is taken as Windows-1252, as older spreadsheets write it.
fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    let decoded = |byte: u8| match byte {
        0x80..=0x9f => WINDOWS.chars().nth(usize::from(byte - 0x80)).unwrap_or_default(),
        _ => char::from(byte),
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(bytes.iter().copied().map(decoded).collect()),
    }
}

/// The delimiter with which the header has the most columns of the contract, and then the one that is most
/// frequent outside of quotes. A comma before a blank does not count.
fn delimiter_of(header: &[u8], contract: &Contract) -> u8 {
    let first = header.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let plain = || first.split(|byte| *byte == b'"').step_by(2).flatten();
    let count = |delimiter: &u8| plain().filter(|byte| *byte == delimiter).count();
    let rank = |delimiter: &u8| {
        let is_wanted = |name: &&[u8]| contract.columns.contains_key(text_of(name).trim().trim_matches('"'));
        let in_names =
            plain().zip(plain().skip(1)).filter(|(a, b)| *delimiter == b',' && [**a, **b] == *b", ");
        (first.split(|byte| byte == delimiter).filter(is_wanted).count(), count(delimiter) - in_names.count())
    };
    // Of equally frequent ones, a comma is most likely a part of a name.
    DELIMITERS.into_iter().filter(|one| count(one) > 0).max_by_key(rank).unwrap_or(b',')
}

pub(super) fn csv(path: &Path, rules: &mut Rules<'_>) -> Result<(), String> {
    rules.by_row()?;
    let unreadable =
        |rules: &Rules<'_>, error: &dyn fmt::Display| rules.of_file(format!("cannot be read: {error}"));
    let mut reader = open(path, rules)?;
    // Empty lines, and the line with which Excel names the delimiter, come before the header.
    let (mut header, mut skipped, mut named) = (Vec::new(), 0, None);
    loop {
        header.clear();
        let read = reader.by_ref().take(1 << 20).read_until(b'\n', &mut header);
        if read.map_err(|error| unreadable(rules, &error))? == 0 {
            return Err(rules.of_file("the file is empty; CSV begins with the names of its columns"));
        }
        match header.strip_prefix(b"sep=") {
            Some([delimiter, rest @ ..]) if rest.trim_ascii().is_empty() => named = Some(*delimiter),
            _ if header.trim_ascii().is_empty() => {}
            _ => break,
        }
        skipped += 1;
    }
    let delimiter = named.unwrap_or_else(|| delimiter_of(&header, rules.contract));
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).flexible(true);
    let inner = Cursor::new(header).chain(reader);
    let lines = Lines {
        inner,
        after_return: false,
        delimiter,
        place: Place::Start,
        ends_line: false,
        ends_in_quote: false,
    };
    let mut reader = builder.from_reader(lines);
    let names = reader.byte_headers().map_err(|error| unreadable(rules, &error))?;
    let names: Vec<String> = names.iter().map(|name| text_of(name).trim().to_owned()).collect();
    if reader.get_ref().ends_in_quote {
        return Err(rules.of_file(format!("in the header, {UNCLOSED}")));
    }
    rules.names(&names.iter().map(String::as_str).collect::<Vec<_>>())?;
    let mut table = Table { path, skipped, delimiter, names, decimal: None, marks: None };
    let (mut record, mut empty) = (csv::ByteRecord::new(), None);
    while reader.read_byte_record(&mut record).map_err(|error| unreadable(rules, &error))? {
        // The position at the beginning of a record lies before the empty lines above it.
        let inner = record.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
        let begin = record.position().map_or(1, csv::Position::line);
        let is_unclosed = reader.get_ref().ends_in_quote;
        let line =
            skipped + reader.position().line().saturating_sub(inner + u64::from(!is_unclosed)).max(begin);
        // Spreadsheets write empty rows at the end. They only count if another row follows.
        if !is_unclosed && table.names.len() > 1 && record.iter().all(|field| field.trim_ascii().is_empty()) {
            // A line of blanks is no row.
            if record.len() > 1 {
                empty = Some(empty.map_or((line, 1), |(first, count): (u64, u64)| (first, count + 1)));
            }
            continue;
        }
        // With one column, an empty line is a row without a value.
        if table.names.len() == 1 {
            empty = Some((skipped + begin, line - skipped - begin));
        }
        let (first, count) = empty.take().unwrap_or_default();
        for line in first..first + count {
            table.row(&vec![Cow::Borrowed(""); table.names.len()], line, rules)?;
        }
        if is_unclosed {
            (rules.rows, rules.line) = (rules.rows + 1, Some(line));
            return Err(rules.of_row(None, UNCLOSED));
        }
        table.row(&record.iter().map(text_of).collect::<Vec<_>>(), line, rules)?;
    }
    Ok(())
}

/// A place in a field of CSV.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// At its beginning, or after a closing quote. Only here does a quote begin or continue a quoted text.
    Start,
    Plain,
    Quoted,
}

/// Converts CR LF and CR to LF, so that the lines of every system are counted alike, and ends the last line. It
/// also follows the quotes, because the parser takes the end of the file for a closing one.
struct Lines<R> {
    inner: R,
    after_return: bool,
    delimiter: u8,
    place: Place,
    /// Whether the last byte was the end of a line.
    ends_line: bool,
    /// Set when the parser reaches the end, and thus with the last record.
    ends_in_quote: bool,
}

impl<R: Read> Read for Lines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        loop {
            let (count, mut kept) = (self.inner.read(buffer)?, 0);
            for at in 0..count {
                let byte = buffer[at];
                if !(std::mem::replace(&mut self.after_return, byte == b'\r') && byte == b'\n') {
                    buffer[kept] = if byte == b'\r' { b'\n' } else { byte };
                    self.place = match (self.place, buffer[kept]) {
                        (Place::Quoted, b'"') => Place::Start,
                        (Place::Quoted, _) | (Place::Start, b'"') => Place::Quoted,
                        (_, other) if other == b'\n' || other == self.delimiter => Place::Start,
                        _ => Place::Plain,
                    };
                    kept += 1;
                }
            }
            self.ends_in_quote = count == 0 && self.place == Place::Quoted;
            if count == 0 && !self.ends_line && !self.ends_in_quote && !buffer.is_empty() {
                (buffer[0], kept) = (b'\n', 1);
            }
            if kept > 0 {
                self.ends_line = buffer[kept - 1] == b'\n';
            }
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

/// A CSV file whose header was read.
struct Table<'a> {
    path: &'a Path,
    /// The number of lines before the header.
    skipped: u64,
    delimiter: u8,
    names: Vec<String>,
    /// Read from the whole file when the first number needs it.
    marks: Option<Marks>,
    /// The decimal separator of the numbers so far.
    decimal: Option<char>,
}

impl Table<'_> {
    /// Whether numbers can have a decimal comma.
    fn allows_comma(&self) -> bool {
        self.delimiter != b','
    }

    /// What the field at this position means if it is a number.
    fn reading(&mut self, position: usize, cell: &str, rules: &Rules<'_>) -> Result<Reading, String> {
        // Between commas, a point is a decimal mark. A single column shows no delimiter.
        let is_open = self.allows_comma() || (self.names.len() == 1 && !cell.contains(','));
        let Some(whole) = is_open.then(|| grouped(cell)).flatten() else { return Ok(Reading::Plain) };
        let marks = match self.marks.take() {
            Some(marks) => marks,
            None => {
                let mut file = open(self.path, rules)?;
                for _ in 0..self.skipped {
                    file.read_until(b'\n', &mut Vec::new())
                        .map_err(|error| rules.of_file(format!("cannot be read: {error}")))?;
                }
                let kinds = self.names.iter().map(|name| rules.contract.columns.get(name)?.kind);
                Marks::of(file, self.delimiter, kinds.map(|kind| kind.is_some_and(|kind| !kind.is_number())))
            }
        };
        Ok(self.marks.insert(marks).reading(position, cell, whole))
    }

    fn row(&mut self, cells: &[Cow<'_, str>], line: u64, rules: &mut Rules<'_>) -> Result<(), String> {
        (rules.rows, rules.line) = (rules.rows + 1, Some(line));
        let count = self.names.len();
        if cells.len() < count || cells[count..].iter().any(|cell| !cell.trim().is_empty()) {
            return Err(rules.of_row(None, format!("{} fields, but the header has {count}", cells.len())));
        }
        for (position, cell) in cells.iter().enumerate().take(count) {
            let Some(column) = rules.contract.columns.get(&self.names[position]) else { continue };
            let is_listed = column.values.iter().flatten().any(|allowed| allowed.as_str() == Some(&**cell));
            let value = match column.kind {
                _ if cell.is_empty() => Value::Null,
                Some(ColumnType::String | ColumnType::Binary) => Value::from(&**cell),
                None if is_listed => Value::from(&**cell),
                _ if is_missing(cell) => Value::Null,
                Some(ColumnType::Date | ColumnType::Timestamp) => Value::from(cell.trim()),
                Some(ColumnType::List | ColumnType::Object) => {
                    cell.parse().unwrap_or_else(|_| (&**cell).into())
                }
                Some(ColumnType::Boolean) if matches!(cell.trim(), "0" | "1") => (cell.trim() == "1").into(),
                _ => self.inferred(cell),
            };
            let is_number = value.is_number();
            let text = || if is_number { cell.trim().to_owned() } else { shown(&(&**cell).into()) };
            let compares =
                is_number && (column.kind.is_some() || column.min.is_some() || column.max.is_some());
            let plain = value_fault(&value, column.kind, column, text);
            let as_whole = |whole: i32| {
                value_fault(&Value::from(whole), column.kind, column, || format!("{} ({whole})", cell.trim()))
            };
            let reading = if is_number { self.reading(position, cell, rules)? } else { Reading::Plain };
            let fault = match reading {
                Reading::Thousands(whole) => as_whole(whole),
                Reading::Either(whole) if as_whole(whole).is_some() != plain.is_some() => {
                    Some(ambiguous(cell, whole))
                }
                Reading::Plain | Reading::Either(_) => plain,
            };
            if let Some(fault) = compares.then(|| self.other_separator(cell)).flatten().or(fault) {
                return Err(rules.of_row(Some(&self.names[position]), fault));
            }
        }
        rules.schema.map_or(Ok(()), |schema| self.matches(cells, schema, rules))
    }

    /// Checks a row with a schema, under each reading of its numbers.
    fn matches(&mut self, cells: &[Cow<'_, str>], schema: &Schema, rules: &Rules<'_>) -> Result<(), String> {
        let mut readings = Vec::new();
        for (position, cell) in cells.iter().enumerate().take(self.names.len()) {
            readings.push(self.reading(position, cell, rules)?);
        }
        let found = self.typed(cells, readings.iter().map(|reading| reading.certain()), schema);
        let is_open = |at: &usize| matches!(readings[*at], Reading::Either(_));
        if let Some(first) = (0..readings.len()).find(is_open) {
            let other = self.typed(cells, readings.iter().map(|reading| reading.possible()), schema);
            if let (Ok(_), Err(mismatch)) | (Err(mismatch), Ok(_)) = (&found, &other) {
                let named = self.names.iter().rposition(|name| mismatch.path.first() == Some(name));
                let at = named.filter(is_open).unwrap_or(first);
                let fault = ambiguous(&cells[at], readings[at].possible().unwrap_or_default());
                return Err(rules.of_row(Some(&self.names[at]), fault));
            }
        }
        let row = found.map_err(|mismatch| rules.of_mismatch(&mismatch))?;
        for (position, cell) in cells.iter().enumerate().take(self.names.len()) {
            let is_number = self.allows_comma() && row[self.names[position].as_str()].is_number();
            if let Some(fault) = is_number.then(|| self.other_separator(cell)).flatten() {
                return Err(rules.of_row(Some(&self.names[position]), fault));
            }
        }
        Ok(())
    }

    /// The row with which the schema holds. CSV has no types, so a field is its number in `wholes`, what it looks
    /// like, or a string if the schema wants one. An empty field is null if the schema allows that, and otherwise
    /// absent.
    fn typed(
        &self,
        cells: &[Cow<'_, str>],
        wholes: impl Iterator<Item = Option<i32>>,
        schema: &Schema,
    ) -> Result<Value, Box<Mismatch>> {
        let values = cells
            .iter()
            .zip(wholes)
            .map(|(cell, whole)| whole.map_or_else(|| self.inferred(cell), Value::from));
        let mut row = Value::Object(self.names.iter().cloned().zip(values).collect::<Map<_, _>>());
        loop {
            let mismatches = schema.of_row(&row);
            let mut is_changed = false;
            for mismatch in mismatches.iter().filter(|mismatch| mismatch.is_of_type) {
                let ([name], Value::Object(row)) = (mismatch.path.as_slice(), &mut row) else { continue };
                let cell = self.names.iter().rposition(|own| own == name).map_or("", |at| &*cells[at]);
                match row.get_mut(name) {
                    Some(Value::Null) => drop(row.remove(name)),
                    Some(value) if mismatch.allows_string && !value.is_string() => *value = cell.into(),
                    _ => continue,
                }
                is_changed = true;
            }
            match mismatches.first() {
                None => return Ok(row),
                Some(first) if !is_changed => return Err(Box::new(first.clone())),
                Some(_) => {}
            }
        }
    }

    /// The value that a field looks like.
    fn inferred(&self, cell: &str) -> Value {
        let text = cell.trim();
        let number = || {
            let whole = text.parse::<i128>().ok().and_then(Number::from_i128);
            let with_comma = || text.replace(',', ".").parse().ok().filter(|_| self.allows_comma());
            whole.or_else(|| Number::from_f64(text.parse().ok().or_else(with_comma)?))
        };
        match text {
            _ if cell.is_empty() => Value::Null,
            _ if text.eq_ignore_ascii_case("true") => Value::Bool(true),
            _ if text.eq_ignore_ascii_case("false") => Value::Bool(false),
            _ => number().map_or_else(|| cell.into(), Value::Number),
        }
    }

    /// Refuses a number whose separator differs from that of earlier ones: one of the two separates thousands.
    fn other_separator(&mut self, number: &str) -> Option<String> {
        let own = number.chars().find(|c| matches!(c, '.' | ','))?;
        let earlier = *self.decimal.get_or_insert(own);
        (own != earlier).then(|| {
            format!("{number} has \"{own}\", but earlier numbers have \"{earlier}\"; write no thousands separators")
        })
    }
}
