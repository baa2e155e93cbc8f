//! Checks CSV, JSON and JSON Lines. Only one row is in memory, except for a JSON document that is no list of
//! rows.

use super::rules::{Rules, shown, value_fault};
use crate::tables::layouts::{frame_index, wrapped};
use crate::tables::marks::{Marks, Reading, ambiguous, grouped};
use crate::tables::records::{Record, Records, UNCLOSED, is_missing};
use crate::tables::unpack;
use muster_contract::Mismatch;
use muster_model::artifacts::contract::{ColumnRules, ColumnType};
use muster_model::values::text_file::csv_field;
use serde::Deserializer as _;
use serde::de::{self, IgnoredAny, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

fn open(path: &Path, rules: &Rules<'_>) -> Result<Box<dyn BufRead>, String> {
    unpack::open(path).map_err(|error| rules.of_file(format!("cannot be read: {error}")))
}

fn records(path: &Path, rules: &Rules<'_>) -> Result<Records, String> {
    Records::open(path, u64::MAX, &|name| rules.contract.columns.contains_key(name))
        .map_err(|error| rules.of_file(format!("cannot be read: {error}")))
}

/// Whether the first line is a whole value, and another line follows.
fn has_lines(file: impl BufRead) -> bool {
    let mut lines = file.split(b'\n').map_while(Result::ok).filter(|line| !line.trim_ascii().is_empty());
    lines.next().is_some_and(|line| serde_json::from_slice::<IgnoredAny>(&line).is_ok())
        && lines.next().is_some()
}

/// Whether the contract describes a table, and not one object that contains objects.
fn wants_table(rules: &Rules<'_>) -> bool {
    let columns = &rules.contract.columns;
    let is_single = columns.is_empty() && rules.contract.rows.is_some_and(|rows| rows.max == Some(1));
    let is_nested = !columns.is_empty() && columns.values().all(|one| one.kind == Some(ColumnType::Object));
    rules.schema.map_or(!is_single && !is_nested, |schema| schema.is_array && schema.has_rows())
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
                let text = shown(&csv_field(line.trim_ascii()).into());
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
    // DuckDB writes an object on each line, and thus nothing for a table without rows.
    let may_be_empty = rules.contract.rows.is_some_and(|rows| rows.min == Some(0));
    if (first.is_none() && may_be_empty) || (first == Some(b'{') && has_lines(open(path, rules)?)) {
        return json_lines(path, rules);
    }
    let reader = BufReader::new(open(path, rules)?);
    let invalid = |rules: &Rules<'_>, error| rules.of_file(format!("the file is not JSON: {error}"));
    if first == Some(b'[') && rules.schema.is_none_or(|schema| schema.is_array && schema.has_rows()) {
        let (mut parser, mut violation) = (serde_json::Deserializer::from_reader(reader), None);
        let read =
            parser.deserialize_seq(List { rules, violation: &mut violation }).and_then(|()| parser.end());
        return violation.map_or_else(|| read.map_err(|error| invalid(rules, error)), Err);
    }
    let document: Value = serde_json::from_reader(reader).map_err(|error| invalid(rules, error))?;
    if wants_table(rules)
        && let Some((columns, index)) = document.as_object().zip(frame_index(&document))
    {
        rules.names(&columns.keys().map(String::as_str).collect::<Vec<_>>())?;
        return index.into_iter().try_for_each(|key| {
            let cells = columns.iter().map(|(name, column)| (name.clone(), column[key].clone()));
            rules.row(&Value::Object(cells.collect()), false)
        });
    }
    let wanted = &rules.contract.columns;
    let is_of_wrapper = !wanted.is_empty() && wanted.keys().all(|name| document.get(name).is_some());
    if let Some((names, rows)) = wrapped(&document).filter(|_| wants_table(rules) && !is_of_wrapper) {
        rules.names(&names)?;
        return rows.iter().try_for_each(|row| match row.as_array() {
            Some(cells) => {
                rules.row(&names.iter().copied().zip(cells.iter().cloned()).collect::<Value>(), false)
            }
            None => rules.row(row, false),
        });
    }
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

pub(super) fn csv(path: &Path, rules: &mut Rules<'_>) -> Result<(), String> {
    rules.by_row()?;
    let mut records = records(path, rules)?;
    let names = records.names.clone();
    if names.is_empty() {
        return Err(rules.of_file("the file is empty; CSV begins with the names of its columns"));
    }
    if records.is_unclosed() {
        return Err(rules.of_file(format!("in the header, {UNCLOSED}")));
    }
    rules.names(&names.iter().map(String::as_str).collect::<Vec<_>>())?;
    let mut table = Table {
        path,
        delimiter: records.delimiter,
        names,
        decimal: None,
        marks: None,
        empty_texts: Vec::new(),
    };
    while let Some(Record { line, mut fields, empty_texts }) =
        records.read().map_err(|error| rules.of_file(format!("cannot be read: {error}")))?
    {
        (rules.rows, rules.line) = (rules.rows + 1, Some(line));
        if records.is_unclosed() {
            return Err(rules.of_row(None, UNCLOSED));
        }
        // A rule holds for the line ends of every system.
        for field in fields.iter_mut().filter(|field| field.contains('\r')) {
            *field = field.replace("\r\n", "\n").replace('\r', "\n");
        }
        table.empty_texts = empty_texts;
        table.row(&fields, rules)?;
    }
    rules.left_out = records.left_out;
    Ok(())
}

/// A CSV file whose header was read.
struct Table<'a> {
    path: &'a Path,
    delimiter: u8,
    names: Vec<String>,
    /// Read from the whole file when the first number needs it.
    marks: Option<Marks>,
    /// The decimal separator of the numbers so far.
    decimal: Option<char>,
    /// Those of the current row. They count as missing where the contract allows that.
    empty_texts: Vec<usize>,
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
                let file = records(self.path, rules)?;
                let kinds = self.names.iter().map(|name| rules.contract.columns.get(name)?.kind);
                Marks::of(file, kinds.map(|kind| kind.is_some_and(|kind| !kind.is_number())))
            }
        };
        Ok(self.marks.insert(marks).reading(position, cell, whole))
    }

    fn row(&mut self, cells: &[String], rules: &Rules<'_>) -> Result<(), String> {
        let count = self.names.len();
        if cells.len() != count {
            return Err(rules.of_row(None, format!("{} fields, but the header has {count}", cells.len())));
        }
        for (position, cell) in cells.iter().enumerate().take(count) {
            let Some(column) = rules.contract.columns.get(&self.names[position]) else { continue };
            let is_text = self.empty_texts.contains(&position)
                && column.nullable != Some(true)
                && column.kind == Some(ColumnType::String);
            let value = if is_text { Value::from("") } else { cell_value(cell, column, self.allows_comma()) };
            let is_number = value.is_number();
            let text = || if is_number { cell.trim().to_owned() } else { shown(&cell.as_str().into()) };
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
        rules.schema.map_or(Ok(()), |_| self.matches(cells, rules))
    }

    /// Checks a row with a schema, under each reading of its numbers.
    fn matches(&mut self, cells: &[String], rules: &Rules<'_>) -> Result<(), String> {
        let mut readings = Vec::new();
        for (position, cell) in cells.iter().enumerate().take(self.names.len()) {
            readings.push(self.reading(position, cell, rules)?);
        }
        let found = self.typed(cells, readings.iter().map(|reading| reading.certain()), rules);
        let is_open = |at: &usize| matches!(readings[*at], Reading::Either(_));
        if let Some(first) = (0..readings.len()).find(is_open) {
            let other = self.typed(cells, readings.iter().map(|reading| reading.possible()), rules);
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
        cells: &[String],
        wholes: impl Iterator<Item = Option<i32>>,
        rules: &Rules<'_>,
    ) -> Result<Value, Box<Mismatch>> {
        let values = cells
            .iter()
            .zip(wholes)
            .map(|(cell, whole)| whole.map_or_else(|| inferred(cell, self.allows_comma()), Value::from));
        let mut row = Value::Object(self.names.iter().cloned().zip(values).collect::<Map<_, _>>());
        loop {
            let mismatches = rules.mismatches(&row);
            let mut is_changed = false;
            for name in self.empty_texts.iter().map(|at| &self.names[*at]) {
                if row.get(name).is_none() && mismatches.iter().any(|one| one.path.first() == Some(name)) {
                    row[name] = Value::from("");
                    is_changed = true;
                }
            }
            for mismatch in mismatches.iter().filter(|mismatch| mismatch.is_of_type) {
                let ([name], Value::Object(row)) = (mismatch.path.as_slice(), &mut row) else { continue };
                let cell = self.names.iter().rposition(|own| own == name).map_or("", |at| cells[at].as_str());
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

    /// Refuses a number whose separator differs from that of earlier ones: one of the two separates thousands.
    fn other_separator(&mut self, number: &str) -> Option<String> {
        let own = number.chars().find(|c| matches!(c, '.' | ','))?;
        let earlier = *self.decimal.get_or_insert(own);
        (own != earlier).then(|| {
            format!("{number} has \"{own}\", but earlier numbers have \"{earlier}\"; write no thousands separators")
        })
    }
}

/// The value of a text in a column with these rules.
pub(super) fn cell_value(cell: &str, column: &ColumnRules, allows_comma: bool) -> Value {
    match column.kind {
        _ if cell.is_empty() => Value::Null,
        Some(ColumnType::String | ColumnType::Binary) => cell.into(),
        None if column.values.iter().flatten().any(|allowed| allowed.as_str() == Some(cell)) => cell.into(),
        _ if is_missing(cell) => Value::Null,
        Some(ColumnType::Date | ColumnType::Timestamp) => cell.trim().into(),
        Some(ColumnType::List | ColumnType::Object) => cell.parse().unwrap_or_else(|_| cell.into()),
        Some(ColumnType::Boolean) if matches!(cell.trim(), "0" | "1") => (cell.trim() == "1").into(),
        _ => inferred(cell, allows_comma),
    }
}

/// The value that a field looks like.
pub(super) fn inferred(cell: &str, allows_comma: bool) -> Value {
    let text = cell.trim();
    let number = || {
        let whole = text.parse::<i128>().ok().and_then(Number::from_i128);
        let with_comma = || text.replace(',', ".").parse().ok().filter(|_| allows_comma);
        whole.or_else(|| Number::from_f64(text.parse().ok().or_else(with_comma)?))
    };
    match text {
        _ if cell.is_empty() => Value::Null,
        _ if text.eq_ignore_ascii_case("true") => Value::Bool(true),
        _ if text.eq_ignore_ascii_case("false") => Value::Bool(false),
        _ => number().map_or_else(|| cell.into(), Value::Number),
    }
}
