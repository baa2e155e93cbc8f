//! The text of a job file or script as people save it: with Windows line ends and byte-order marks.
//! Characters that editors and web pages insert are named in errors.

use muster_model::values::text_file;
use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::file::JobFile;
use crate::value::RunFile;
use muster_model::jobs::limits;

/// Ctrl-Z, with which old programs end a text file.
const END_OF_FILE: char = '\u{1a}';

/// The text of a file, without a byte-order mark and a final Ctrl-Z, and with LF at the end of each
/// line. Other CR characters are kept.
///
/// # Errors
/// The file is over 64 MiB, or is neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn read_text<'a>(bytes: &'a [u8], file: &str) -> Result<Cow<'a, str>, SpecErrors> {
    if bytes.len() > limits::FILE_BYTES {
        let message =
            format!("the file has {} bytes; the maximum is {} (64 MiB)", bytes.len(), limits::FILE_BYTES);
        let error = SpecError::new(SpecCode::TooLarge, message)
            .hint("write similar tasks as one task with an `array`");
        return Err(SpecErrors::from(error).in_file(file));
    }
    let not_text = |line: usize, message: String| {
        let error = SpecError::new(SpecCode::NotUtf8, message).hint("save the file as UTF-8");
        SpecErrors::from(SpecError { line: u32::try_from(line).ok(), ..error }).in_file(file)
    };
    // NUL is valid UTF-8, and the errors of the parsers would not name the cause.
    if bytes.iter().take(2).any(|byte| *byte == 0) {
        return Err(not_text(1, "the file has NUL bytes, like UTF-16 without a byte-order mark".to_owned()));
    }
    let text = text_file::decode(bytes)
        .map_err(|error| not_text(error.line, format!("the file is not {}", error.encoding)))?;
    if text.contains("\r\n") || text.ends_with(END_OF_FILE) {
        return Ok(Cow::Owned(text.trim_end_matches(END_OF_FILE).replace("\r\n", "\n")));
    }
    Ok(text)
}

/// Replaces Windows line ends in the commands and in the text files of a job. In JSON they are escape
/// sequences, which [`read_text`] does not replace.
pub(crate) fn correct_line_ends(job: &mut JobFile) {
    let environments = [Some(&mut job.env), job.defaults.as_mut().map(|defaults| &mut defaults.env)];
    environments.into_iter().flatten().for_each(in_env);
    for (_, task) in &mut job.tasks.0 {
        in_env(&mut task.env);
        let resume = task.checkpoint.as_mut().and_then(|checkpoint| checkpoint.resume.as_mut());
        task.run.iter_mut().chain(resume).for_each(in_command);
    }
}

fn in_command(command: &mut RunFile) {
    match command {
        RunFile::Shell(text) => in_text(text),
        RunFile::Exec(words) => {
            // The argument after `-c` is a script. Others stay as they are.
            let mut is_script = false;
            for word in words {
                if is_script {
                    in_text(word);
                }
                is_script = word == "-c";
            }
        }
    }
}

/// A value with text and a line end after it is a file. Others can be separators.
fn in_env(env: &mut BTreeMap<String, String>) {
    let files = env.values_mut().filter(|value| value.ends_with("\r\n") && !value.trim().is_empty());
    files.for_each(in_text);
}

fn in_text(text: &mut String) {
    if text.contains("\r\n") {
        *text = text.replace("\r\n", "\n");
    }
}

/// The first control character in a line of `text`: its name, and its column from 1. No format allows
/// any but tabs.
pub(crate) fn control_character(text: &str, line: u32) -> Option<(String, u32)> {
    let content = text.lines().nth((line as usize).checked_sub(1)?)?;
    // The YAML parser accepts CR as the end of a line.
    let is_control = |c: char| c.is_control() && !matches!(c, '\t' | '\r');
    let (column, c) = (1_u32..).zip(content.chars()).find(|(_, c)| is_control(*c))?;
    let name = match c {
        '\0' => "a NUL byte".to_owned(),
        _ => format!("the control character U+{:04X}", u32::from(c)),
    };
    Some((name, column))
}

/// Characters that look like ASCII, their names and what to write instead. Without the latter, they are
/// deleted.
const LOOKALIKES: [(char, &str, &str); 13] = [
    ('\u{a0}', "a no-break space", "a normal space"),
    ('\u{2007}', "a no-break space", "a normal space"),
    ('\u{202f}', "a no-break space", "a normal space"),
    ('\u{3000}', "a wide space", "a normal space"),
    ('\u{200b}', "an invisible space", ""),
    ('\u{feff}', "a byte-order mark", ""),
    ('\u{201c}', "a smart quote", "`\"`"),
    ('\u{201d}', "a smart quote", "`\"`"),
    ('\u{201e}', "a smart quote", "`\"`"),
    ('\u{2018}', "a smart quote", "`'`"),
    ('\u{2019}', "a smart quote", "`'`"),
    ('\u{201a}', "a smart quote", "`'`"),
    ('\u{ff1a}', "a wide colon", "`:`"),
];

/// A character that looks like another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookalike {
    /// Line, from 1.
    pub line: u32,
    /// Number of the character in its line, from 1.
    pub column: u32,
    character: char,
    name: &'static str,
    instead: &'static str,
}

impl Lookalike {
    /// The first one in `line`, outside quotes and comments.
    #[must_use]
    pub fn in_line(text: &str, line: u32) -> Option<Self> {
        let content = text.lines().nth((line as usize).checked_sub(1)?)?;
        let (mut quote, mut before) = (None, ' ');
        for (column, c) in (1_u32..).zip(content.chars()) {
            match quote {
                Some(q) if c == q => quote = None,
                Some(_) => {}
                None if c == '#' && before.is_whitespace() => return None,
                None if matches!(c, '"' | '\'') && !before.is_alphanumeric() => quote = Some(c),
                None => {
                    if let Some(&(character, name, instead)) = LOOKALIKES.iter().find(|l| l.0 == c) {
                        return Some(Self { line, column, character, name, instead });
                    }
                }
            }
            before = c;
        }
        None
    }

    /// What is wrong, for an error that it causes.
    #[must_use]
    pub fn message(&self) -> String {
        format!("character {} is {} (U+{:04X})", self.column, self.name, u32::from(self.character))
    }

    /// The next step.
    #[must_use]
    pub fn hint(&self) -> String {
        match self.instead {
            "" => "delete it".to_owned(),
            instead => format!("replace it with {instead}"),
        }
    }
}

/// Adds the place of a lookalike to the errors of its line that have no better hint.
pub(crate) fn explain_lookalikes(errors: &mut [SpecError], text: &str) {
    for error in errors {
        let Some(found) = error.line.and_then(|line| Lookalike::in_line(text, line)) else { continue };
        let has_better = error.hint.is_some() && !error.message.contains(found.character);
        if !has_better && !error.message.contains("U+") {
            error.hint = Some(format!("{}: {}", found.message(), found.hint()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use crate::parse;
    use serde_json::json;

    #[test]
    fn text_has_no_mark_and_no_windows_line_ends() {
        let text = read_text("\u{feff}#!/bin/sh\r\necho a\rb\r\n".as_bytes(), "x").expect("text");
        assert_eq!(text, "#!/bin/sh\necho a\rb\n");
        assert_eq!(read_text(b"a: 1\r\n\x1a", "x").expect("text"), "a: 1\n");
    }

    #[test]
    fn text_in_json_has_no_windows_line_ends() {
        let lines = |end: &str| {
            json!({
                "name": "x",
                "env": {"CONFIG": format!("a: 1{end}b: 2{end}"), "SEPARATOR": "\r\n", "ROW": "a\r\nb"},
                "tasks": {
                    "a": {"run": format!("if true; then{end}echo 1 > loss.txt{end}fi{end}")},
                    "b": {"run": ["sh", "-c", format!("echo 1{end}"), "a\r\n"]},
                },
            })
        };
        let read =
            |end: &str| parse(lines(end).to_string().as_bytes(), Format::Json, "x.json").expect("a job");
        assert_eq!(read("\r\n"), read("\n"));
    }

    #[test]
    fn text_in_utf_16_with_a_mark_is_read() {
        for (text, format) in
            [("tasks: {a: {run: echo ä}}\r\n", Format::Yaml), (" {\"run\": \"echo ä\"}", Format::Json)]
        {
            let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(Format::guess(&wide), format);
            let read = |bytes: &[u8]| parse(bytes, format, "x").expect("a job");
            assert_eq!(read(&wide), read(text.as_bytes()));
        }
        assert!(crate::is_script(b"\xfe\xff\0#\0!"));
    }

    #[test]
    fn text_in_another_encoding_gets_the_cause() {
        let unmarked = "x.yaml:1: the file has NUL bytes, like UTF-16 without a byte-order mark";
        for (bytes, expected) in [
            (&b"n\0a\0"[..], unmarked),
            (b"\0n\0a", unmarked),
            (b"n\0\n\0\xe9\0", unmarked),
            (b"a: 1\nb: \xe4\n", "x.yaml:2: the file is not UTF-8"),
            (b"\xff\xfen\0a", "x.yaml:1: the file is not UTF-16LE"),
        ] {
            assert_eq!(read_text(bytes, "x.yaml").expect_err(expected).0[0].to_string(), expected);
        }
    }

    #[test]
    fn lookalikes_are_found_outside_quotes_and_comments() {
        let found = Lookalike::in_line("a: 1\nb:\u{a0}2\n", 2).expect("a no-break space");
        assert_eq!(found.message(), "character 3 is a no-break space (U+00A0)");
        let found = Lookalike::in_line("a: \u{200b}1", 1).expect("an invisible space");
        let shown = (found.message(), found.hint());
        assert_eq!(shown, ("character 4 is an invisible space (U+200B)".into(), "delete it".into()));
        for line in ["a: \"\u{201c}\"", "a: 1 # \u{201c}x\u{201d}", "a: don't"] {
            assert_eq!(Lookalike::in_line(line, 1), None, "{line}");
        }
    }
}
