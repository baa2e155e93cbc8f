//! Splits the text of a metrics file into objects, as people write them: JSON, a Python dictionary, numbers such
//! as `.125`, indented, or without a newline between them. What the values mean is out of scope. No I/O.

use serde_json::{Map, Value};

/// Maximum number of bytes of an object.
pub const RECORD_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 32;

#[derive(Debug, PartialEq)]
pub enum Record {
    /// Space, or the punctuation of a list of objects.
    Blank,
    /// A number that is not finite is the text `nan`.
    Object(Map<String, Value>),
    /// Any other text.
    Unreadable,
    /// The beginning of a text that has no end, or that is too long.
    Cut,
}

/// The first record and its length, which is never 0. `None` if there is none, or if more of it can follow.
pub fn first(bytes: &[u8], is_last: bool) -> Option<(Record, usize)> {
    let window = &bytes[..bytes.len().min(RECORD_MAX)];
    let is_all = is_last || window.len() == RECORD_MAX;
    let cut = || is_all.then_some((Record::Cut, window.len()));
    match window {
        [] => return None,
        [b'['] if !is_all => return None,
        [b' ' | b'\t' | b'\r' | b'\n' | b',' | b']', ..] | [b'[', b'{' | b'\r' | b'\n', ..] => {
            return Some((Record::Blank, 1));
        }
        // The byte order mark of UTF-8.
        [0xef, 0xbb, 0xbf, ..] => return Some((Record::Blank, 3)),
        [b'{', ..] => {
            let mut parser = Parser { bytes: window, at: 0 };
            match parser.object(0) {
                Ok(object) => return Some((Record::Object(object), parser.at)),
                Err(Stop::Short) => return cut(),
                Err(Stop::Wrong) => {}
            }
        }
        _ => {}
    }
    let end = if window.starts_with(b"{\n") || window.starts_with(b"{\r\n") {
        let edge = window.windows(2).position(|pair| matches!(pair, [b'\n', b'{' | b'}']));
        edge.map(|at| at + 1 + usize::from(window[at + 1] == b'}'))
    } else {
        end_of_line(window)
    };
    match end {
        Some(end) => Some((Record::Unreadable, end)),
        None if is_last && window.len() < RECORD_MAX => Some((Record::Unreadable, window.len())),
        None => cut(),
    }
}

/// The length of the first line. In a file without newlines, it ends where the next object begins.
pub fn end_of_line(bytes: &[u8]) -> Option<usize> {
    (0..bytes.len()).find(|at| matches!(bytes[*at..], [b'\n', ..] | [b'}', b'{', ..])).map(|at| at + 1)
}

/// A number, also one in quotes. It may not be finite.
pub fn number(value: &Value) -> Option<f64> {
    let number: f64 = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok())?;
    // jq writes an infinite number as the largest finite one.
    Some(if number.abs() >= f64::MAX { number * f64::INFINITY } else { number })
}

pub fn step(object: &Map<String, Value>) -> Option<f64> {
    number(object.get("step")?).filter(|step| step.is_finite())
}

/// A number as the value of an object.
pub fn value_of(number: f64) -> Value {
    if number.is_finite() { Value::from(number) } else { Value::from("nan") }
}

enum Stop {
    /// The text ends too early.
    Short,
    Wrong,
}

struct Parser<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Parser<'_> {
    /// The next byte that is no space.
    fn peek(&mut self) -> Result<u8, Stop> {
        self.at += self.bytes[self.at..].iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        self.bytes.get(self.at).copied().ok_or(Stop::Short)
    }

    fn take(&mut self, byte: u8) -> Result<bool, Stop> {
        let is_next = self.peek()? == byte;
        self.at += usize::from(is_next);
        Ok(is_next)
    }

    /// After an element, a comma or the end must follow.
    fn separator(&mut self, end: u8) -> Result<(), Stop> {
        if self.take(b',')? || self.peek()? == end { Ok(()) } else { Err(Stop::Wrong) }
    }

    fn object(&mut self, depth: usize) -> Result<Map<String, Value>, Stop> {
        let mut object = Map::new();
        self.at += 1;
        while !self.take(b'}')? {
            // A shell removes the quotes of `echo {"loss": 1}`.
            let key = if matches!(self.peek()?, b'"' | b'\'') { self.text()? } else { self.word()? };
            if !self.take(b':')? {
                return Err(Stop::Wrong);
            }
            object.insert(key, self.value(depth + 1)?);
            self.separator(b'}')?;
        }
        Ok(object)
    }

    fn value(&mut self, depth: usize) -> Result<Value, Stop> {
        match self.peek()? {
            _ if depth > DEPTH_MAX => Err(Stop::Wrong),
            b'{' => self.object(depth).map(Value::Object),
            b'"' | b'\'' => self.text().map(Value::String),
            open @ (b'[' | b'(') => {
                let end = if open == b'[' { b']' } else { b')' };
                self.at += 1;
                while !self.take(end)? {
                    self.value(depth + 1)?;
                    self.separator(end)?;
                }
                // No metric is in a list.
                Ok(Value::Array(Vec::new()))
            }
            _ => {
                let word = self.word()?;
                // NumPy 2 prints its scalars as `np.float32(0.5)`.
                if (word.starts_with("np.float") || word.starts_with("np.int")) && self.take(b'(')? {
                    let inner = self.value(depth + 1)?;
                    return if self.take(b')')? { Ok(inner) } else { Err(Stop::Wrong) };
                }
                match word.as_str() {
                    "null" | "None" => Ok(Value::Null),
                    "true" | "True" => Ok(Value::Bool(true)),
                    "false" | "False" => Ok(Value::Bool(false)),
                    number => number.parse().map(value_of).map_err(|_| Stop::Wrong),
                }
            }
        }
    }

    fn word(&mut self) -> Result<String, Stop> {
        let rest = &self.bytes[self.at..];
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || b",:{}[]()\"'".contains(byte);
        let length = rest.iter().position(is_end).ok_or(Stop::Short)?;
        self.at += length;
        if length == 0 { Err(Stop::Wrong) } else { Ok(String::from_utf8_lossy(&rest[..length]).into_owned()) }
    }

    fn text(&mut self) -> Result<String, Stop> {
        let rest = &self.bytes[self.at..];
        let mut end = 1;
        loop {
            match *rest.get(end).ok_or(Stop::Short)? {
                b'\n' => return Err(Stop::Wrong),
                b'\\' => end += 2,
                byte if byte == rest[0] => break,
                _ => end += 1,
            }
        }
        self.at += end + 1;
        let unescaped = serde_json::from_slice::<String>(&rest[..=end]);
        Ok(unescaped.unwrap_or_else(|_| String::from_utf8_lossy(&rest[1..end]).into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_as_people_write_them() {
        for text in [
            "{\"loss\": .125}",
            "{'loss': 0.125, 'ok': True, 'shape': (1, 2), 'best': None}",
            "{\"loss\": \"0.125\",}",
            "{\n  \"loss\": 1.25e-1,\n  \"note\": \"a \\\" }\"\n}",
            "{loss: np.float32(0.125)}",
        ] {
            let Some((Record::Object(object), length)) = first(text.as_bytes(), false) else {
                panic!("{text}")
            };
            assert_eq!((number(&object["loss"]), length), (Some(0.125), text.len()), "{text}");
            assert!((0..length).all(|end| first(&text.as_bytes()[..end], false).is_none()), "{text}");
        }
    }

    #[test]
    fn metrics_without_a_clear_meaning_are_unreadable() {
        for text in ["{\"loss\": }\n", "{\"loss\": 0,25}\n", "loss 1\n", "{\"a\": 1\n", "{\n \"a\": x\n}"] {
            let found = first(format!("{text}{{\"b\": 1}}\n").as_bytes(), false);
            assert_eq!(found, Some((Record::Unreadable, text.len())), "{text}");
        }
    }
}
