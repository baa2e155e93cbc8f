//! Splits CSV into rows and fields, as spreadsheets, programs and people write it.

use super::unpack::{extension, open};
use muster_model::values::text_file::csv_field;
use std::collections::VecDeque;
use std::io::{self, BufRead, Cursor, Read, Take};
use std::ops::Range;
use std::path::Path;

const DELIMITERS: [u8; 4] = *b",;\t|";
pub const UNCLOSED: &str = "a quote is not closed before the end of the file";
/// What the parser may read beyond the end of a row.
const READ_AHEAD: u64 = 64 << 10;
/// Texts with which programs write that a value is missing, in a column that is not one of strings.
const MISSING: [&str; 8] = ["", "na", "n/a", "#n/a", "nan", "null", "none", "\\n"];

pub fn is_missing(cell: &str) -> bool {
    MISSING.iter().any(|missing| cell.trim().eq_ignore_ascii_case(missing))
}

/// The delimiter that the name of a file suggests.
pub fn usual_delimiter(path: &Path) -> u8 {
    if extension(path) == "tsv" { b'\t' } else { b',' }
}

/// The delimiter of a text that begins with its header, and whether a blank follows it each time there. It is
/// the one that gives the most wanted columns, then one that fits the first row, and then the most frequent
/// outside of quotes. A comma before a blank does not count.
fn delimiter_of(start: &[u8], among: &[u8], usual: u8, is_wanted: &dyn Fn(&str) -> bool) -> (u8, bool) {
    let header = start.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
    let plain = || header.split(|byte| *byte == b'"').step_by(2);
    let count = |one: u8| plain().flatten().filter(|byte| **byte == one).count();
    let spaced =
        |one: u8| plain().flat_map(|part| part.windows(2)).filter(|two| **two == [one, b' ']).count();
    let rank = |&one: &u8| {
        let names = header.split(|byte| *byte == one);
        let wanted = names.filter(|name| is_wanted(csv_field(name).trim().trim_matches('"'))).count();
        let mut reader = csv::ReaderBuilder::new().delimiter(one).from_reader(start);
        let fits = reader.read_byte_record(&mut csv::ByteRecord::new()).is_ok();
        (wanted, fits, one == b'\t' && one == usual, count(one) - if one == b',' { spaced(one) } else { 0 })
    };
    // Of equally frequent ones, a comma is most likely a part of a name.
    let best = among.iter().copied().filter(|one| count(*one) > 0).max_by_key(rank).unwrap_or(usual);
    (best, spaced(best) > 0 && spaced(best) + usize::from(header.ends_with(&[best])) >= count(best))
}

/// The words for [`Records::left_out`], unless it is 0.
pub fn left_out_note(rows: u64) -> Option<String> {
    let (noun, verb) = if rows == 1 { ("row", "is") } else { ("rows", "are") };
    (rows > 0).then(|| format!("{rows} empty {noun} at the end {verb} left out"))
}

pub struct Record {
    pub line: u64,
    /// Without the empty fields beyond those of the header.
    pub fields: Vec<String>,
    /// The positions of the fields that are an empty text, and no missing value.
    pub empty_texts: Vec<usize>,
}

/// A CSV file whose header was read.
pub struct Records {
    reader: csv::Reader<Lines<Take<Box<dyn Read>>>>,
    /// Empty for a file without text.
    pub names: Vec<String>,
    pub delimiter: u8,
    row_bytes_max: u64,
    /// The number of lines before the header.
    skipped: u64,
    /// The row that was read ahead, and the lines of the empty rows before it.
    ahead: Option<Record>,
    empty: Range<u64>,
    /// The number of empty rows at the end, once that is reached.
    pub left_out: u64,
    /// Whether `""` is a text. Programs that quote every name, or a single column, also write it for no value.
    has_empty_texts: bool,
}

impl Records {
    /// `is_wanted` knows the columns that the caller expects.
    pub fn open(path: &Path, row_bytes_max: u64, is_wanted: &dyn Fn(&str) -> bool) -> io::Result<Self> {
        let mut file = open(path)?;
        // Empty lines, and the line with which Excel names the delimiter, come before the header.
        let (mut start, mut skipped, mut named) = (Vec::new(), 0, None);
        while file.by_ref().take(1 << 20).read_until(b'\n', &mut start)? > 0 {
            match start.strip_prefix(b"sep=") {
                Some([delimiter, rest @ ..]) if rest.trim_ascii().is_empty() => named = Some(*delimiter),
                _ if start.trim_ascii().is_empty() => {}
                _ => break,
            }
            start.clear();
            skipped += 1;
        }
        file.by_ref().take(READ_AHEAD).read_to_end(&mut start)?;
        let (delimiter, skips_blanks) = match named {
            Some(named) => delimiter_of(&start, &[], named, is_wanted),
            None => delimiter_of(&start, &DELIMITERS, usual_delimiter(path), is_wanted),
        };
        let is_quoted = start.starts_with(b"\"");
        let text: Box<dyn Read> = Box::new(Cursor::new(start).chain(file));
        let lines = Lines {
            inner: text.take(row_bytes_max),
            after_return: false,
            delimiter,
            skips_blanks,
            place: Place::Start,
            ends_line: false,
            ends_in_quote: false,
            offset: 0,
            field_start: 0,
            column: 0,
            empty_quotes: VecDeque::new(),
        };
        let mut reader = csv::ReaderBuilder::new().delimiter(delimiter).flexible(true).from_reader(lines);
        let names: Vec<String> =
            reader.byte_headers()?.iter().map(|name| csv_field(name).trim().to_owned()).collect();
        let has_empty_texts = !is_quoted && names.len() > 1;
        let (ahead, empty) = (None, 0..0);
        Ok(Self {
            reader,
            names,
            delimiter,
            row_bytes_max,
            skipped,
            ahead,
            empty,
            left_out: 0,
            has_empty_texts,
        })
    }

    /// Whether the file ends inside a quote of the last row that was returned, or of the header.
    pub fn is_unclosed(&self) -> bool {
        self.ahead.is_none() && self.reader.get_ref().ends_in_quote
    }

    pub fn read(&mut self) -> io::Result<Option<Record>> {
        if self.ahead.is_none() {
            self.ahead = self.read_ahead()?;
        }
        // Spreadsheets write empty rows at the end. They only count if another row follows.
        Ok(match self.empty.next().filter(|_| self.ahead.is_some()) {
            Some(line) => {
                Some(Record { line, fields: vec![String::new(); self.names.len()], empty_texts: Vec::new() })
            }
            None => self.ahead.take(),
        })
    }

    /// The empty texts of the row that was just read from this offset on.
    fn empty_texts(&mut self, from: u64) -> Vec<usize> {
        let (end, count, is_text) = (self.reader.position().byte(), self.names.len(), self.has_empty_texts);
        let all = &mut self.reader.get_mut().empty_quotes;
        let passed = all.partition_point(|(offset, _)| *offset < end);
        let own =
            all.drain(..passed).filter(|(offset, column)| is_text && *offset >= from && *column < count);
        own.map(|(_, column)| column).collect()
    }

    fn read_ahead(&mut self) -> io::Result<Option<Record>> {
        let (mut record, count) = (csv::ByteRecord::with_capacity(256, self.names.len()), self.names.len());
        loop {
            self.reader.get_mut().inner.set_limit(self.row_bytes_max.saturating_add(READ_AHEAD));
            let before = self.reader.position().clone();
            let is_found = self.reader.read_byte_record(&mut record)?;
            if self.reader.get_ref().inner.limit() == 0 {
                let limit = self.row_bytes_max >> 20;
                return Err(io::Error::other(format!(
                    "a row is longer than {limit} MiB; a quote may be missing"
                )));
            }
            if !is_found {
                let rest = std::mem::take(&mut self.empty);
                let lines = self.reader.position().line() - before.line();
                self.left_out += if count == 1 { lines } else { rest.end.saturating_sub(rest.start) };
                return Ok(None);
            }
            let empty_texts = self.empty_texts(before.byte());
            let has_text = !empty_texts.is_empty() && record.len() >= count;
            let is_empty = !has_text && record.iter().all(|field| field.trim_ascii().is_empty());
            // The position at the beginning of a record lies before the empty lines above it.
            let inner = record.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
            let begin = self.skipped + record.position().map_or(1, csv::Position::line);
            let end = self.skipped + self.reader.position().line();
            let line = end.saturating_sub(inner + u64::from(!self.is_unclosed())).max(begin);
            if !self.is_unclosed() && count > 1 && is_empty {
                if self.empty.is_empty() {
                    self.empty = line..line;
                }
                // A line of blanks is no row.
                self.empty.end += u64::from(record.len() > 1);
                continue;
            }
            // With one column, an empty line is a row without a value.
            if count == 1 {
                self.empty = begin..line;
            }
            let mut fields: Vec<String> = record.iter().map(|field| csv_field(field).into_owned()).collect();
            if fields.iter().skip(count).all(|field| field.trim().is_empty()) {
                fields.truncate(count);
            }
            return Ok(Some(Record { line, fields, empty_texts }));
        }
    }
}

/// A place in a field of CSV.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// At its beginning, or after a closing quote. Only here does a quote begin or continue a quoted text.
    Start,
    Plain,
    Quoted,
}

/// Converts CR LF and CR to LF outside of quotes, so that all lines are counted alike, and ends the last line. It
/// also follows the quotes, because the parser takes the end of the file for a closing one.
struct Lines<R> {
    inner: R,
    after_return: bool,
    delimiter: u8,
    /// Whether blanks before a field belong to the delimiter, as in `1, DE`.
    skips_blanks: bool,
    place: Place,
    /// Whether the last byte was the end of a line.
    ends_line: bool,
    /// Set when the parser reaches the end, and thus with the last record.
    ends_in_quote: bool,
    /// The number of bytes that were passed on, and that before the current field.
    offset: u64,
    field_start: u64,
    column: usize,
    /// The offset and the column of each field `""`, which the parser gives as any empty one.
    empty_quotes: VecDeque<(u64, usize)>,
}

impl<R> Lines<R> {
    /// Follows a byte that is passed on.
    fn follow(&mut self, byte: u8) {
        self.place = match (self.place, byte) {
            (Place::Quoted, b'"') => Place::Start,
            (Place::Quoted, _) | (Place::Start, b'"') => Place::Quoted,
            (place, _) if byte == b'\n' || byte == self.delimiter => {
                if place == Place::Start && self.offset == self.field_start + 2 {
                    self.empty_quotes.push_back((self.field_start, self.column));
                }
                self.column = if byte == b'\n' { 0 } else { self.column + 1 };
                self.field_start = self.offset + 1;
                Place::Start
            }
            _ => Place::Plain,
        };
        self.offset += 1;
    }
}

impl<R: Read> Read for Lines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let (count, mut kept) = (self.inner.read(buffer)?, 0);
            for at in 0..count {
                let byte = buffer[at];
                let is_return = byte == b'\r' && self.place != Place::Quoted;
                let is_second = std::mem::replace(&mut self.after_return, is_return) && byte == b'\n';
                let is_blank = self.skips_blanks && self.place == Place::Start && byte == b' ';
                if !is_second && !is_blank {
                    buffer[kept] = if is_return { b'\n' } else { byte };
                    self.follow(buffer[kept]);
                    kept += 1;
                }
            }
            self.ends_in_quote = count == 0 && self.place == Place::Quoted;
            if count == 0 && !self.ends_line && !self.ends_in_quote && !buffer.is_empty() {
                (buffer[0], kept) = (b'\n', 1);
                self.follow(b'\n');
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
