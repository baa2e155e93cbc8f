//! The checked shell: a text fails at its first failed program, and the failure names the line.
//!
//! `set -e` and `pipefail` cannot do that: they miss a failure before `&&` or in `export X=$(…)`, and they fail
//! `yes | head`. So this crate parses the text, and inserts a call of a shell function after each command whose
//! exit code the text does not handle. The user's words and line numbers stay as they are, and no signal gets a
//! trap. A subshell cannot end its parent, so a failure is also noted in a file, which each check looks at.
//!
//! Tests with real shells are in `worker/host/tests/shell`, because `core` uses no disk.
//!
//! Code map: `start` the command line · `invocation` which commands are shells with a text · `syntax` the
//! parser · `checks` the inserted calls · `runtime` the functions that they call · `failures` their file.

mod checks;
mod failures;
mod invocation;
mod runtime;
mod start;
mod syntax;

pub use failures::{FAILURES_FILE, Failure};
pub use invocation::{is_plain_shell, is_shell_text};
pub use start::{Purpose, Start, Starter, VERB};
pub use syntax::command_words;
