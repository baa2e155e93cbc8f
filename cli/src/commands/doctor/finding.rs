//! The result of one check, with the next step.

use muster_client::failure::{DEGRADED, DONE, Failure, REFUSED};
use muster_client::output::hint::complete;
use muster_client::output::screen::Screen;
use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// How serious a finding is, the least serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Ok,
    /// The check does not apply to this machine.
    Skipped,
    /// The daemon works, but not as it could.
    Warning,
    /// The daemon does not start or does not work.
    Error,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }

    /// The exit code if this is the most serious finding.
    #[must_use]
    pub fn exit(self) -> u8 {
        match self {
            Self::Ok | Self::Skipped => DONE,
            Self::Warning => DEGRADED,
            Self::Error => REFUSED,
        }
    }
}

/// What a check has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Name of the check.
    pub check: String,
    pub state: State,
    pub result: String,
    /// The next step. `None` if there is nothing to do.
    pub hint: Option<String>,
}

impl Finding {
    fn new(check: &str, state: State, result: impl Into<String>) -> Self {
        Self { check: check.to_owned(), state, result: result.into(), hint: None }
    }

    #[must_use]
    pub fn ok(check: &str, result: impl Into<String>) -> Self {
        Self::new(check, State::Ok, result)
    }

    #[must_use]
    pub fn skipped(check: &str, result: impl Into<String>) -> Self {
        Self::new(check, State::Skipped, result)
    }

    #[must_use]
    pub fn warning(check: &str, result: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..Self::new(check, State::Warning, result) }
    }

    #[must_use]
    pub fn error(check: &str, result: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..Self::new(check, State::Error, result) }
    }

    /// An error for each failure.
    pub fn errors(check: &str, failure: Failure) -> Vec<Self> {
        let Failure { message, hint, also, .. } = failure;
        let first = Self { hint, ..Self::new(check, State::Error, message) };
        std::iter::once(first)
            .chain(also.into_iter().flat_map(|failure| Self::errors(check, failure)))
            .collect()
    }
}

/// The most serious state.
#[must_use]
pub fn worst(findings: &[Finding]) -> State {
    findings.iter().map(|finding| finding.state).max().unwrap_or(State::Ok)
}

/// The findings for people. Nothing is cut, because each word may matter.
#[must_use]
pub fn text(findings: &[Finding], screen: Screen) -> String {
    let width = findings.iter().map(|finding| finding.check.chars().count()).max().unwrap_or_default();
    let mut text = String::new();
    for Finding { check, state, result, hint } in findings {
        let (state, pad) = (state.as_str(), " ".repeat("skipped".len() - state.as_str().len()));
        let _ = writeln!(text, "{}{pad}  {check:width$}  {result}", screen.state(state));
        if let Some(hint) = hint {
            let _ = writeln!(text, "         hint: {}", complete(hint));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doctor_report_has_the_next_step_below_each_fault() {
        let findings = [
            Finding::ok("clock", "synchronised"),
            Finding::warning("open files", "the limit is 1024", "raise it"),
            Finding::skipped("gpus", "no NVIDIA GPU"),
        ];
        let expected = "\
ok       clock       synchronised
warning  open files  the limit is 1024
         hint: raise it
skipped  gpus        no NVIDIA GPU
";
        assert_eq!(text(&findings, Screen::PLAIN), expected);
        assert_eq!((worst(&findings), worst(&findings).exit()), (State::Warning, 4));
        assert_eq!((worst(&[]).exit(), State::Error.exit()), (0, 1));
    }

    #[test]
    fn doctor_reports_each_error_of_a_configuration() {
        let also = vec![Failure::new("B", "b").hint("h")];
        let found = Finding::errors("configuration", Failure { also, ..Failure::new("A", "a") });
        let results: Vec<&str> = found.iter().map(|finding| finding.result.as_str()).collect();
        assert_eq!((results, found[1].hint.as_deref()), (vec!["a", "b"], Some("h")));
    }
}
