//! The rules of a contract for the columns and rows of one file, and the texts of their violations.

use super::text::{cell_value, inferred};
use crate::tables::records::left_out_note;
use jiff::civil::{DateTime, Time};
use muster_contract::{Mismatch, Schema};
use muster_model::artifacts::contract::{ColumnRules, ColumnType, Contract, RowRange};
use serde_json::{Number, Value};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// Maximum length of a value in a message, in characters.
const VALUE_MAX: usize = 80;
/// Maximum number of columns in a message.
const COLUMNS_SHOWN: usize = 20;
/// The declared type of a column without values.
pub(super) const NULL_TYPE: &str = "null";
const DAY_MS: i64 = 86_400_000;
/// A number nearer to zero is more likely seconds, or no time at all, than milliseconds in early 1970.
const TIME_MS_MIN: i64 = 10_000_000_000;

/// The check of one file. Each error is a violation with its place.
pub(super) struct Rules<'a> {
    file: String,
    pub contract: &'a Contract,
    pub schema: Option<&'a Schema>,
    /// The number of rows so far, which is also the number of the current one.
    pub rows: u64,
    /// The number of empty rows at the end of CSV, which do not count.
    pub left_out: u64,
    /// The line of the current row in a text file.
    pub line: Option<u64>,
    /// The columns in the names of directories. They count where the file lacks them.
    pub partition: BTreeMap<String, String>,
    /// A column of which pandas stores only the name, the first value and the step.
    index: Option<(String, i64, i64)>,
    /// The columns whose declared type fits only if each value does.
    by_value: BTreeSet<String>,
}

impl<'a> Rules<'a> {
    pub fn new(file: String, contract: &'a Contract, schema: Option<&'a Schema>) -> Self {
        let (partition, by_value) = (BTreeMap::new(), BTreeSet::new());
        Self { file, contract, schema, rows: 0, left_out: 0, line: None, partition, index: None, by_value }
    }

    /// Finds a range index in the metadata of pandas.
    pub fn read_index(&mut self, metadata: &str) {
        let metadata: Value = metadata.parse().unwrap_or_default();
        let range = &metadata["index_columns"][0];
        let name = range["name"].as_str().filter(|name| self.contract.columns.contains_key(*name));
        self.index =
            name.and_then(|name| Some((name.to_owned(), range["start"].as_i64()?, range["step"].as_i64()?)));
    }

    /// The current value of a column that is stored outside of the rows.
    fn implied(&self, name: &str, rules: &ColumnRules) -> Option<Value> {
        match &self.index {
            Some((own, start, step)) if own == name => {
                let position = self.rows.saturating_sub(1).cast_signed();
                Some(start.saturating_add(step.saturating_mul(position)).into())
            }
            _ => self.partition.get(name).map(|text| cell_value(text, rules, false)),
        }
    }

    /// Counts rows of which no stored value is needed.
    pub fn pass(&mut self, count: u64) -> Result<(), String> {
        if self.index.is_some() {
            return (0..count).try_for_each(|_| self.row(&serde_json::json!({}), true));
        }
        self.rows += count;
        Ok(())
    }

    /// Why a row does not match the schema. The row gets the columns of its partition that the schema requires.
    pub fn mismatches(&self, row: &Value) -> Vec<Mismatch> {
        let Some(schema) = self.schema else { return Vec::new() };
        let (mut found, mut row) = (schema.of_row(row), Cow::Borrowed(row));
        while let Some((name, text)) = found
            .iter()
            .filter_map(|one| self.partition.get_key_value(one.path.first()?))
            .find(|(name, _)| row.is_object() && row.get(name.as_str()).is_none())
        {
            row.to_mut()[name] = inferred(text, false);
            found = schema.of_row(&row);
            let wants_text =
                |one: &Mismatch| one.path.first() == Some(name) && one.is_of_type && one.allows_string;
            if !text.is_empty() && found.iter().any(wants_text) {
                row.to_mut()[name] = text.as_str().into();
                found = schema.of_row(&row);
            }
        }
        found
    }

    pub fn of_file(&self, what: impl Display) -> String {
        format!("{}: {what}", self.file)
    }

    /// A violation in the current row, or in a document without rows.
    pub fn of_row(&self, column: Option<&str>, what: impl Display) -> String {
        let row = match (self.rows, self.line) {
            (0, _) => String::new(),
            (row, Some(line)) if line != row => format!(", row {row} (line {line})"),
            (row, _) => format!(", row {row}"),
        };
        let kind = if self.rows == 0 { "field" } else { "column" };
        let column = column.map_or_else(String::new, |name| format!(", {kind} {}", shown(&name.into())));
        format!("{}{row}{column}: {what}", self.file)
    }

    pub fn of_mismatch(&self, mismatch: &Mismatch) -> String {
        let Mismatch { path, value, reason, .. } = mismatch;
        let what =
            value.as_ref().map_or_else(|| reason.clone(), |value| format!("{} {reason}", shown(value)));
        self.of_row((!path.is_empty()).then(|| path.join(".")).as_deref(), what)
    }

    /// Checks that a file with these columns has those of the contract, each once.
    pub fn names(&self, names: &[&str]) -> Result<(), String> {
        for (wanted, rules) in &self.contract.columns {
            let quoted = shown(&wanted.as_str().into());
            match names.iter().filter(|name| **name == wanted.as_str()).count() {
                1 => {}
                0 if self.partition.contains_key(wanted) => {
                    let value = cell_value(&self.partition[wanted], rules, false);
                    if let Some(fault) = value_fault(&value, rules.kind, rules, || shown(&value)) {
                        return Err(self.of_file(format!("column {quoted} of its directory: {fault}")));
                    }
                }
                0 if self.implied(wanted, rules).is_some() => {}
                0 => {
                    let mut list: Vec<String> =
                        names.iter().take(COLUMNS_SHOWN).map(|name| shown(&(*name).into())).collect();
                    list.extend((names.len() > COLUMNS_SHOWN).then(|| "…".to_owned()));
                    let list = list.join(", ");
                    return Err(self.of_file(format!("column {quoted} is missing; the columns are {list}")));
                }
                _ => return Err(self.of_file(format!("there are several columns {quoted}"))),
            }
        }
        Ok(())
    }

    /// Checks the columns of a file that declares their types. A type that contracts lack has only a name.
    pub fn declared(&mut self, columns: &[(&str, Result<ColumnType, String>)]) -> Result<(), String> {
        self.names(&columns.iter().map(|(name, _)| *name).collect::<Vec<_>>())?;
        for (name, declared) in columns {
            self.partition.remove(*name);
            self.index.take_if(|index| index.0 == *name);
            let Some(wanted) = self.contract.columns.get(*name).and_then(|rules| rules.kind) else {
                continue;
            };
            // pandas has no dates, and no integers in a column with a missing value.
            let may_fit = match declared {
                Ok(ColumnType::Float32 | ColumnType::Float64) => wanted == ColumnType::Integer,
                Ok(other) => (*other, wanted) == (ColumnType::Timestamp, ColumnType::Date),
                Err(other) => other == NULL_TYPE,
            };
            if may_fit {
                self.by_value.insert((*name).to_owned());
            } else if !declared.as_ref().is_ok_and(|declared| wanted.includes(*declared)) {
                let found = declared.as_ref().map_or_else(Clone::clone, ToString::to_string);
                return Err(self.of_file(format!("column \"{name}\" has the type {found}, not {wanted}")));
            }
        }
        Ok(())
    }

    /// Checks that the schema can be used for a file that is read row by row.
    pub fn by_row(&self) -> Result<(), String> {
        if self.schema.is_none_or(Schema::has_rows) {
            return Ok(());
        }
        Err(self.of_file("the schema needs all rows at once; write the schema of one row, or use `check`"))
    }

    /// Whether the rules need the values of this column of a file with types.
    pub fn needs(&self, column: &str) -> bool {
        self.schema.is_some()
            || self.by_value.contains(column)
            || self.contract.columns.get(column).is_some_and(has_value_rules)
    }

    /// Checks the next row. `is_typed`: the file declares types, which were checked.
    pub fn row(&mut self, row: &Value, is_typed: bool) -> Result<(), String> {
        self.rows += 1;
        self.columns(row, is_typed)?;
        self.mismatches(row).first().map_or(Ok(()), |first| Err(self.of_mismatch(first)))
    }

    /// Checks the columns of the current row.
    pub fn columns(&self, row: &Value, is_typed: bool) -> Result<(), String> {
        if !self.contract.columns.is_empty() && !row.is_object() {
            return Err(self.of_row(None, format!("{} is no object, so it has no columns", shown(row))));
        }
        for (name, rules) in &self.contract.columns {
            let implied = if row.get(name).is_none() { self.implied(name, rules) } else { None };
            let value = implied.as_ref().unwrap_or(&row[name.as_str()]);
            let kind = rules.kind.filter(|_| !is_typed || implied.is_some() || self.by_value.contains(name));
            if let Some(fault) = value_fault(value, kind, rules, || shown(value)) {
                return Err(self.of_row(Some(name), fault));
            }
        }
        Ok(())
    }
}

fn has_value_rules(rules: &ColumnRules) -> bool {
    rules.nullable != Some(true) || rules.min.is_some() || rules.max.is_some() || rules.values.is_some()
}

/// Why a value breaks the rules. `text` is the value for the message.
pub(super) fn value_fault(
    value: &Value,
    kind: Option<ColumnType>,
    rules: &ColumnRules,
    text: impl Fn() -> String,
) -> Option<String> {
    if value.is_null() {
        return (rules.nullable != Some(true)).then(|| "the value is missing".to_owned());
    }
    // JSON has a decimal as text, which keeps its digits.
    let digits = value.as_str().filter(|_| kind == Some(ColumnType::Decimal));
    let decimal = digits.and_then(|digits| digits.parse().ok()).map(Value::Number);
    let value = decimal.as_ref().unwrap_or(value);
    if let Some(kind) = kind.filter(|kind| !has_type(value, *kind)) {
        return Some(format!("{} is not of type {kind}", text()));
    }
    let limits = [
        (&rules.min, Ordering::Less, "below the minimum"),
        (&rules.max, Ordering::Greater, "above the maximum"),
    ];
    for (limit, beyond, words) in limits {
        let Some(limit) = limit else { continue };
        let Value::Number(number) = value else { return Some(format!("{} is not a finite number", text())) };
        if compare(number, limit) == beyond {
            return Some(format!("{} is {words} {limit}", text()));
        }
    }
    let is_equal = |allowed: &Value| match (allowed, value) {
        (Value::Number(a), Value::Number(b)) => compare(a, b).is_eq(),
        // In YAML, a code such as 7 is a number.
        (Value::Number(_) | Value::Bool(_), Value::String(text))
            if rules.kind == Some(ColumnType::String) =>
        {
            text.parse::<Value>().is_ok_and(|parsed| parsed == *allowed)
        }
        _ if rules.kind == Some(ColumnType::Date) && day(value).is_some() => day(allowed) == day(value),
        _ => allowed == value,
    };
    let values = rules.values.as_ref().filter(|values| !values.iter().any(is_equal))?;
    Some(format!("{} is not one of {}", text(), shown(&Value::from(values.clone()))))
}

fn compare(a: &Number, b: &Number) -> Ordering {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => a.as_f64().partial_cmp(&b.as_f64()).unwrap_or(Ordering::Equal),
    }
}

/// The time of milliseconds since 1970, as pandas writes it in JSON.
fn time_of_number(value: &Value) -> Option<DateTime> {
    let ms = value.as_i64().filter(|ms| ms % DAY_MS == 0 || ms.saturating_abs() >= TIME_MS_MIN)?;
    Some(jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::from_millisecond(ms).ok()?))
}

/// The beginning of the day, if the value is a date or a time at midnight.
fn day(value: &Value) -> Option<DateTime> {
    let time = match value.as_str() {
        Some(text) => text.replace('Z', "+00:00").parse::<DateTime>().ok(),
        None => time_of_number(value),
    };
    time.filter(|time| time.time() == Time::midnight())
}

fn has_type(value: &Value, kind: ColumnType) -> bool {
    if let Some((min, max)) = kind.integers() {
        // pandas writes `3.0` if a value of the column is missing.
        let whole = || value.as_f64().filter(|number| number.fract() == 0.0).map(|number| number as i128);
        return value
            .as_number()
            .and_then(Number::as_i128)
            .or_else(whole)
            .is_some_and(|n| (min..=max).contains(&n));
    }
    match (kind, value) {
        (ColumnType::Date, _) => day(value).is_some(),
        (ColumnType::Timestamp, Value::Number(_)) => time_of_number(value).is_some(),
        (ColumnType::Timestamp, Value::String(text)) => {
            text.parse::<jiff::Timestamp>().is_ok() || text.parse::<DateTime>().is_ok()
        }
        (ColumnType::String | ColumnType::Binary, Value::String(_))
        | (ColumnType::Boolean, Value::Bool(_))
        | (ColumnType::List, Value::Array(_))
        | (ColumnType::Object, Value::Object(_)) => true,
        _ => kind.is_number() && value.is_number(),
    }
}

/// Why this number of rows is not allowed.
pub(super) fn count_fault(rows: u64, left_out: u64, range: RowRange) -> Option<String> {
    let expected = match (range.min, range.max) {
        (Some(min), Some(max)) if min == max && rows != min => min.to_string(),
        (Some(min), _) if rows < min => format!("at least {min}"),
        (_, Some(max)) if rows > max => format!("at most {max}"),
        _ => return None,
    };
    let note = left_out_note(left_out).map(|note| format!("; {note}")).unwrap_or_default();
    Some(format!("{rows} row{}, expected {expected}{note}", if rows == 1 { "" } else { "s" }))
}

/// A value as JSON, shortened.
pub(super) fn shown(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// A floating-point number of a file with types. NaN is a missing value, as for pandas. JSON has no infinity,
/// so it becomes a text.
pub(super) fn float(number: f64) -> Value {
    if number.is_infinite() { number.to_string().into() } else { number.into() }
}

/// The same for 32 bits. The number is the one that is printed, so `0.1` is not above a maximum of 0.1.
pub(super) fn short_float(number: f32) -> Value {
    float(number.to_string().parse().unwrap_or(f64::NAN))
}

/// A time in nanoseconds since 1970, as in RFC 3339.
pub(super) fn timestamp(nanoseconds: i128) -> Value {
    let seconds = i64::try_from(nanoseconds.div_euclid(1_000_000_000)).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::new(seconds, nanoseconds.rem_euclid(1_000_000_000) as i32);
    time.map_or_else(|_| format!("{nanoseconds} ns"), |time| time.to_string()).into()
}

/// A date in days since 1970.
pub(super) fn date(days: i64) -> Value {
    let time = timestamp(i128::from(days) * 86_400_000_000_000);
    time.as_str().and_then(|time| time.split('T').next()).into()
}
