//! Counts the values of a job file before it is parsed, and builds nothing. A parsed value needs up to a
//! hundred times the memory of its text, so the length of a file does not protect a member.
//! Out of scope: syntax errors. The count ends at one, and the parser reports it.

use muster_model::jobs::limits;
use serde_saphyr::granit_parser::{Event, Parser};

use super::format::Format;
use crate::error::{SpecCode, SpecError};

/// A shorter file cannot exceed a count, except that of the tasks, which the check reports.
const COUNTED_FROM: usize = 512 << 10;
/// Maximum number of entries of one list or table. The longest valid one is a command of empty words.
const ENTRIES: usize = limits::EXEC_BYTES;
/// The parsers refuse a file with more levels.
const LEVELS: usize = 256;

/// A list or table whose end has not been read.
#[derive(Default)]
struct Open {
    is_table: bool,
    /// The beginning of the last key.
    key: Vec<u8>,
    has_key: bool,
    entries: usize,
}

#[derive(Default)]
struct Count {
    open: Vec<Open>,
    values: usize,
    tables: usize,
    /// Less than the size of `params` as JSON.
    params_bytes: usize,
}

/// The number of values in a file, or 0 if it is too short to matter.
///
/// # Errors
/// The first limit that the file exceeds.
pub(crate) fn values(text: &str, format: Format) -> Result<usize, SpecError> {
    let mut count = Count::default();
    match format {
        _ if text.len() < COUNTED_FROM => {}
        Format::Json => count.json(text.as_bytes())?,
        Format::Yaml => count.yaml(text)?,
        // Members read no TOML.
        Format::Toml => {}
    }
    Ok(count.values)
}

pub(crate) fn too_large(message: String) -> SpecError {
    SpecError::new(SpecCode::TooLarge, message)
        .hint("write similar tasks as one task with an `array`, and put large data into files in `workdir`")
}

impl Count {
    fn error(&self, levels: usize, message: String) -> SpecError {
        let keys = self.open.iter().take(levels).filter(|open| open.is_table);
        let path = keys.map(|open| String::from_utf8_lossy(&open.key)).collect::<Vec<_>>().join(".");
        SpecError { field: Some(path).filter(|path| !path.is_empty()), ..too_large(message) }
    }

    fn totals(&self) -> Result<(), SpecError> {
        let (values, tables) = (limits::FILE_VALUES, limits::FILE_TABLES);
        if self.values > values {
            Err(too_large(format!("the file has more than the maximum of {values} values")))
        } else if self.tables > tables {
            Err(too_large(format!("the file has more than the maximum of {tables} tables")))
        } else {
            Ok(())
        }
    }

    /// Counts a key or a value.
    fn word(&mut self, text: &[u8]) -> Result<(), SpecError> {
        let level = self.open.len();
        let Some(open) = self.open.last_mut() else { return Ok(()) };
        open.has_key = open.is_table && !open.has_key;
        if open.has_key {
            open.key.clear();
            open.key.extend_from_slice(&text[..text.len().min(limits::TASK_NAME)]);
            return Ok(());
        }
        open.entries += 1;
        self.values += 1;
        match (open.entries, self.open[0].key.as_slice()) {
            (entries, _) if entries > ENTRIES => {
                return Err(
                    self.error(level - 1, format!("there are more than the maximum of {ENTRIES} entries"))
                );
            }
            (entries, b"tasks") if level == 2 && entries > limits::TASKS => {
                return Err(
                    self.error(1, format!("the job has too many tasks; a job has at most {}", limits::TASKS))
                );
            }
            (_, b"params") if level > 1 => self.params_bytes += 2 + text.len() / 6,
            _ => {}
        }
        if self.params_bytes > limits::PARAMS_BYTES {
            return Err(self.error(1, "the parameters exceed the maximum of 1 MiB".to_owned()));
        }
        self.totals()
    }

    fn begin(&mut self, is_table: bool) -> Result<(), SpecError> {
        self.tables += usize::from(is_table);
        self.word(b"")?;
        if self.open.len() == LEVELS {
            return Err(too_large(format!("the file has more than {LEVELS} levels")));
        }
        self.open.push(Open { is_table, ..Open::default() });
        Ok(())
    }

    fn yaml(&mut self, text: &str) -> Result<(), SpecError> {
        for (event, _) in Parser::new_from_str(text).map_while(Result::ok) {
            match event {
                Event::Scalar { value: word, .. } => self.word(word.as_bytes())?,
                Event::Alias { .. } => self.word(b"")?,
                Event::SequenceStart { .. } => self.begin(false)?,
                Event::MappingStart { .. } => self.begin(true)?,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => drop(self.open.pop()),
                Event::DocumentEnd { .. } => break,
                _ => {}
            }
        }
        Ok(())
    }

    fn json(&mut self, text: &[u8]) -> Result<(), SpecError> {
        let (mut at, mut is_new) = (0, true);
        while at < text.len() {
            let byte = text[at];
            at += 1;
            match byte {
                b'{' | b'[' => self.begin(byte == b'{')?,
                b'}' | b']' => drop(self.open.pop()),
                b'"' => {
                    let end = closing(text, at);
                    self.word(&text[at..end])?;
                    at = end + 1;
                }
                b' ' | b'\t' | b'\n' | b'\r' => continue,
                _ if is_new => self.word(b"")?,
                _ => {}
            }
            is_new = matches!(byte, b'[' | b',' | b':');
        }
        Ok(())
    }
}

/// Where the text that begins at `at` ends.
fn closing(text: &[u8], mut at: usize) -> usize {
    while at < text.len() && text[at] != b'"' {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at.min(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn limit_applies_before_the_end_of_the_file_is_read() {
        let many = |item: &str, count: usize| item.repeat(count);
        for (format, text, field) in [
            (Format::Json, format!(r#"{{"params":{{"p":[{}"#, many(r#"{"a":0},"#, 300_000)), Some("params")),
            (
                Format::Json,
                format!(r#"{{"tasks":{{"a":{{"array":[{}"#, many("1,", 1_100_000)),
                Some("tasks.a.array"),
            ),
            (Format::Yaml, format!("tasks:\n{}[", many("  a: b\n", 100_010)), Some("tasks")),
        ] {
            let errors = parse(text.as_bytes(), format, "job").expect_err("too large");
            assert_eq!((errors.first().code, errors.first().field.as_deref()), (SpecCode::TooLarge, field));
        }
    }

    #[test]
    fn limit_does_not_count_signs_in_texts_and_comments() {
        let signs = r#"{[,=\"."#.repeat(80_000);
        for (format, text) in [
            (Format::Json, format!(r#"{{"a": "{signs}", "b": -1.5e3 }}"#)),
            (Format::Yaml, format!("a: |\n  {signs}\nb: 1 # {signs}")),
        ] {
            assert_eq!(values(&text, format).ok(), Some(2), "{format:?}");
        }
    }
}
