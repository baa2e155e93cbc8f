//! The file in which the checks note failures, one in each line: `SCOPE CODE LINE COMMAND`.

use crate::start::Purpose;

/// Its name in `$MUSTER_SCRATCH_DIR`. It exists only after a failure.
pub const FAILURES_FILE: &str = ".muster-failures";
/// Maximum length of a quoted command, in characters.
const COMMAND_CHARS: usize = 80;

/// The command at which a text has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// From 1.
    pub line: u32,
    /// Its beginning, as it is written.
    pub command: String,
}

impl Failure {
    /// Why the text with this purpose has ended with `code`. `noted` is the content of the file.
    #[must_use]
    pub fn find(noted: &str, purpose: Purpose, code: i32) -> Option<Self> {
        let prefix = format!("{} {code} ", purpose.name());
        // Such a note is no verdict: the last one has ended the text.
        let of_end = format!("{}-end {code} ", purpose.name());
        let first = noted.lines().find_map(|line| line.strip_prefix(&prefix));
        let found = first.or_else(|| noted.lines().rev().find_map(|line| line.strip_prefix(&of_end)))?;
        let (line, command) = found.split_once(' ')?;
        Some(Self { line: line.parse().ok()?, command: excerpt(command) })
    }
}

/// The beginning of a command, for a message.
pub(crate) fn excerpt(command: &str) -> String {
    let line = command.lines().next().unwrap_or_default().trim_end_matches([' ', '\\']);
    let mut shown: String = line.chars().take(COMMAND_CHARS).collect();
    if shown.len() < command.len() {
        shown.push('…');
    }
    shown.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_the_first_of_its_scope_with_the_exit_code() {
        let noted =
            "77.1.5 3 1 job\ntask-end 1 2 early\ntask 3 4 train | tee\ntask 3 5 outer\ntask-end 1 6 late\n";
        let found = |purpose, code| Failure::find(noted, purpose, code).map(|it| (it.line, it.command));
        assert_eq!(found(Purpose::Task, 3), Some((4, "train | tee".into())));
        assert_eq!(found(Purpose::Task, 1), Some((6, "late".into())));
        assert_eq!([found(Purpose::Task, 2), found(Purpose::Check, 3)], [None, None]);
    }

    #[test]
    fn excerpt_has_one_short_line_without_control_characters() {
        assert_eq!(excerpt("train \\\n  --fast"), "train…");
        assert_eq!(excerpt("a\x1b[2Jb"), "a [2Jb");
        assert_eq!(excerpt(&"é".repeat(500)), "é".repeat(COMMAND_CHARS) + "…");
    }
}
