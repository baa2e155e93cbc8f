//! The checks of a command, in `run` or in `checkpoint.resume`. Out of scope: its templates.

use crate::error::{SpecCode, SpecError};
use crate::syntax::joined_lines;
use crate::value::RunFile;
use muster_model::jobs::job_spec::Run;
use muster_model::jobs::limits;
use muster_model::values::plain_text::typed;

/// The command of the field at `path`. Adds its errors to `faults`.
pub(crate) fn resolve(command: &RunFile, path: impl Fn() -> String, faults: &mut Vec<SpecError>) -> Run {
    let mut fault = |code, message: String, hint: &str| {
        let error = SpecError::at(code, path(), message);
        faults.push(if hint.is_empty() { error } else { error.hint(hint) });
    };
    match command {
        RunFile::Shell(written) => {
            let text = typed(written);
            if text.trim().is_empty() {
                fault(SpecCode::InvalidValue, "the command is empty".into(), "");
            } else if joined_lines::is_one_comment(&text) {
                let message = "the command is one line that begins with `#`, so it is only a comment";
                fault(SpecCode::InvalidValue, message.into(), joined_lines::HINT);
            } else if text.len() > limits::SCRIPT_BYTES {
                let message = format!(
                    "the script has {} bytes; an inline script has at most {} (4 MiB)",
                    text.len(),
                    limits::SCRIPT_BYTES
                );
                fault(SpecCode::TooLarge, message, "put it into a file in `workdir`");
            } else if text.contains('\0') {
                fault(SpecCode::InvalidValue, "the command has a NUL byte".into(), "");
            }
            Run::Shell(written.as_str().into())
        }
        RunFile::Exec(written) => {
            let words: Vec<_> = written.iter().map(|word| typed(word)).collect();
            if words.first().is_none_or(|w| w.trim().is_empty()) {
                fault(
                    SpecCode::InvalidValue,
                    "the command does not name a program".into(),
                    "the first item of the list is the program",
                );
            }
            if words.iter().any(|w| w.contains('\0')) {
                fault(SpecCode::InvalidValue, "the command has a NUL byte".into(), "");
            }
            if let Some(long) = words.iter().map(|w| w.len()).find(|l| *l >= limits::ENV_STRING_BYTES) {
                let message = format!(
                    "one argument of the command has {long} bytes; it must have fewer than {} (128 KiB)",
                    limits::ENV_STRING_BYTES
                );
                fault(SpecCode::TooLarge, message, "put it into a file in `workdir`");
            }
            let total: usize = words.iter().map(|w| w.len() + 1).sum();
            if total > limits::EXEC_BYTES {
                let message = format!(
                    "the command has {total} bytes in total; the maximum is {} (1 MiB)",
                    limits::EXEC_BYTES
                );
                fault(SpecCode::TooLarge, message, "put it into a file in `workdir`");
            }
            Run::Exec(written.iter().collect())
        }
    }
}
