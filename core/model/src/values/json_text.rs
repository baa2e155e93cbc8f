//! JSON text that keeps the notation of the user, so that the version `3.10` does not become `3.1`.

use std::collections::BTreeMap;

use muster_format::Stored;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// A value as JSON text. The text is fixed at submission, so a library update cannot change its
/// meaning.
///
/// A number is stored as the user wrote it: `2.10`, `1e3`. A number or truth value in a notation
/// that JSON lacks (`0x1F`, `.5`, `True`) is stored as a string whose first character is escaped:
/// `"\u0030x1F"`. Members without this rule read the string, which has the correct text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
#[serde(transparent)]
pub struct JsonText(pub Box<str>);

/// Start of a string whose first character is escaped. `serde_json` only escapes control characters
/// this way, and no notation begins with one.
const ESCAPED: &str = "\"\\u00";

/// One level of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parts {
    /// A string, number, truth value or `null`.
    Scalar,
    List(Vec<JsonText>),
    Table(BTreeMap<String, JsonText>),
}

impl JsonText {
    /// The JSON text of `value`.
    #[must_use]
    pub fn of(value: &Value) -> Self {
        Self(value.to_string().into_boxed_str())
    }

    /// The number or truth value `value` in the notation `text`. `None` if `text` is not that value.
    #[must_use]
    pub fn written(value: &Value, text: &str) -> Option<Self> {
        if !value.is_number() && !value.is_boolean() {
            return None;
        }
        let read = serde_json::from_str::<Value>(text).ok().filter(|v| v.is_number() || v.is_boolean());
        if let Some(read) = read {
            // serde_json may read the last digit of a long number differently than other parsers.
            let is_equal = read == *value || (value.is_f64() && text.parse::<f64>().ok() == value.as_f64());
            return is_equal.then(|| Self(text.into()));
        }
        let first = text.chars().next().filter(char::is_ascii)?;
        let rest = &text[1..];
        (notation(text).as_ref() == Some(value))
            .then(|| Self(format!("{ESCAPED}{:02x}{rest}\"", u32::from(first)).into_boxed_str()))
    }

    /// The parsed value. `null` if the text is not JSON, which cannot happen after a submission.
    #[must_use]
    pub fn value(&self) -> Value {
        let value = serde_json::from_str::<Value>(&self.0).unwrap_or(Value::Null);
        if !self.0.contains(ESCAPED) {
            return value;
        }
        match self.parts() {
            Parts::Scalar => value.as_str().and_then(notation).unwrap_or(value),
            Parts::List(items) => Value::Array(items.iter().map(Self::value).collect()),
            Parts::Table(entries) => {
                Value::Object(entries.into_iter().map(|(name, entry)| (name, entry.value())).collect())
            }
        }
    }

    /// The value as the user wrote it: a string without quotes, everything else as JSON.
    #[must_use]
    pub fn plain(&self) -> String {
        serde_json::from_str::<String>(&self.0).unwrap_or_else(|_| self.0.to_string())
    }

    /// Whether the value is a string, and not a number or truth value that is stored as one.
    #[must_use]
    pub fn is_string(&self) -> bool {
        self.0.starts_with('"') && self.value().is_string()
    }

    /// The elements of a list or the entries of a table.
    #[must_use]
    pub fn parts(&self) -> Parts {
        let text = |raw: Box<RawValue>| Self(raw.into());
        match self.0.as_bytes().first() {
            Some(b'[') => serde_json::from_str::<Vec<Box<RawValue>>>(&self.0)
                .map_or(Parts::Scalar, |items| Parts::List(items.into_iter().map(text).collect())),
            Some(b'{') => serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(&self.0)
                .map_or(Parts::Scalar, |map| {
                    Parts::Table(map.into_iter().map(|(name, raw)| (name, text(raw))).collect())
                }),
            _ => Parts::Scalar,
        }
    }

    /// The same value without white space, with sorted keys and without needless escapes.
    #[must_use]
    pub fn compact(&self) -> Self {
        let text = match self.parts() {
            Parts::Scalar if self.0.starts_with('"') => {
                let value = self.value();
                if value.is_string() { value.to_string() } else { self.0.to_string() }
            }
            Parts::Scalar => self.0.to_string(),
            Parts::List(items) => list(items.iter().map(Self::compact)),
            Parts::Table(entries) => table(entries.iter().map(|(name, entry)| (name, entry.compact()))),
        };
        Self(text.into_boxed_str())
    }
}

/// The JSON text of a list.
pub fn list(items: impl Iterator<Item = JsonText>) -> String {
    let items: Vec<String> = items.map(|item| item.0.into_string()).collect();
    format!("[{}]", items.join(","))
}

/// The JSON text of a table.
pub fn table<'a>(entries: impl Iterator<Item = (&'a String, JsonText)>) -> String {
    let entry = |(name, value): (&String, JsonText)| format!("{}:{}", Value::from(name.as_str()), value.0);
    format!("{{{}}}", entries.map(entry).collect::<Vec<_>>().join(","))
}

/// The value of a number or truth value in a notation that JSON lacks. `None` for other texts.
pub fn notation(text: &str) -> Option<Value> {
    match text {
        "True" | "TRUE" => return Some(Value::Bool(true)),
        "False" | "FALSE" => return Some(Value::Bool(false)),
        _ => {}
    }
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let in_base = |prefix: &str, base: u32| i64::from_str_radix(digits.strip_prefix(prefix)?, base).ok();
    let whole = in_base("0x", 16).or_else(|| in_base("0o", 8)).or_else(|| in_base("0b", 2));
    if let Some(whole) = whole.or_else(|| digits.parse().ok()) {
        return Some(Value::from(if is_negative { whole.checked_neg()? } else { whole }));
    }
    let number: f64 = digits.parse().ok().filter(|n: &f64| n.is_finite())?;
    Some(Value::from(if is_negative { -number } else { number }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_text_keeps_the_notation_of_numbers() {
        for (text, value, stored) in [
            ("3.10", json!(3.1), "3.10"),
            ("1e3", json!(1_000.0), "1e3"),
            ("20", json!(20), "20"),
            ("true", json!(true), "true"),
            ("0x1F", json!(31), "\"\\u0030x1F\""),
            (".5", json!(0.5), "\"\\u002e5\""),
            ("+7", json!(7), "\"\\u002b7\""),
            ("True", json!(true), "\"\\u0054rue\""),
        ] {
            let written = JsonText::written(&value, text).expect(text);
            assert_eq!((&*written.0, written.plain().as_str()), (stored, text));
            assert_eq!(written.value(), value, "{text}");
            assert_eq!(written.compact(), written, "{text}");
        }
        assert_eq!(JsonText::written(&json!(3), "4"), None);
        assert_eq!(JsonText::written(&json!(1_000), "1_000"), None);
        assert_eq!(JsonText::written(&json!("x"), "x"), None);
    }

    #[test]
    fn json_text_of_a_list_keeps_its_elements() {
        let list = JsonText("[ 3.9, 3.10, \"\\u0030x1F\", {\"b\": 1, \"a\": \"\\u00e9\"} ]".into());
        assert_eq!(list.value(), json!([3.9, 3.1, 31, {"a": "é", "b": 1}]));
        assert_eq!(&*list.compact().0, "[3.9,3.10,\"\\u0030x1F\",{\"a\":\"é\",\"b\":1}]");
    }
}
