//! Errors for scripts whose lines YAML has joined, because `run:` lacks the `|`. The shell reads such a
//! line as one comment or as one `set -e …`, so the task would succeed without doing anything. Lines that
//! are joined on purpose, as in a command with many options, are accepted.

use crate::error::{SpecCode, SpecError};

pub(crate) const HINT: &str = "YAML joins the lines of a text; write `run: |` to keep them";

/// Whether a command is a single line that is a comment.
pub(crate) fn is_one_comment(command: &str) -> bool {
    let command = command.trim();
    command.starts_with('#') && !command.contains('\n')
}

/// The error for the first `#!` line directly below a bare `run:` in a YAML file. The parser drops that
/// line as a comment, so only the text of the file shows it.
pub(crate) fn dropped_interpreter(text: &str) -> Option<SpecError> {
    let mut previous = "";
    for (number, line) in (1_u32..).zip(text.lines().map(str::trim)) {
        if previous == "run:" && line.starts_with("#!/") {
            let message = "`#!` below `run:` is a YAML comment, so the lines after it are not a script";
            let error = SpecError::new(SpecCode::InvalidValue, message).hint(HINT);
            return Some(SpecError { line: Some(number), ..error });
        }
        if !line.is_empty() {
            previous = line;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::HINT;
    use crate::{Format, SpecErrors, load};

    fn errors(style: &str, lines: &[&str]) -> Option<SpecErrors> {
        let text = format!("tasks:\n  a:\n    run:{style}\n      {}\n", lines.join("\n      "));
        let none: [&str; 0] = [];
        load(text.as_bytes(), Format::Yaml, "x.yaml", &none).err()
    }

    #[test]
    fn joined_lines_that_would_run_nothing_are_rejected() {
        let script = ["#!/bin/bash", "set -e", "exit 3"];
        let commented = ["# train", "echo hi;", "exit 3"];
        for (style, lines) in [("", script), (" >", script), (" >", commented), (" >-", commented)] {
            let found = errors(style, &lines).expect(style);
            assert_eq!(found.first().hint.as_deref(), Some(HINT), "{style}: {found}");
            assert!(errors(" |", &lines).is_none(), "{lines:?}");
        }
        assert!(errors("", &["# train", "python3 train.py", "--rate 1"]).is_none());
        assert!(errors(" >-", &["python3 train.py", "--rate 1"]).is_none());
    }
}
