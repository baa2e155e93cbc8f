//! The protocol of `$MUSTER_SOCKET`: each request and each answer is one line of JSON. Both sides
//! use these types, and a program in any language can use the protocol (`docs/src/reference/checkpoints.md`).

use crate::CommitError;
use muster_saving::Failure;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum length of a request line in bytes. A path of 4,096 bytes fits with any escaping.
pub const LINE_MAX: usize = 64 << 10;
/// Default timeout of a commit.
pub const TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum timeout of a commit.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// `$MUSTER_FENCING_TOKEN` of the requesting attempt.
    pub token: u64,
    pub commit: Commit,
}

/// The checkpoint to commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit {
    /// A file or a directory. A relative path begins at the checkpoint directory.
    pub path: String,
    /// The task's own measure of its progress.
    pub step: u64,
    /// Only for a gang: the checkpoint of this rank covers all ranks.
    #[serde(default)]
    pub single: bool,
    /// Seconds until the commit times out. Default: 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

impl Commit {
    /// The timeout of the commit.
    #[must_use]
    pub fn within(&self) -> Duration {
        self.timeout.map_or(TIMEOUT, Duration::from_secs).min(TIMEOUT_MAX)
    }
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Answer {
    /// The checkpoint is committed. The next attempt resumes from it or from a later one.
    Done {
        ok: bool,
        step: u64,
        /// Entries that the checkpoint lacks.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    },
    Failed {
        error: Trouble,
    },
}

/// An error for the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// A stable error code for programs.
    pub code: String,
    pub message: String,
    /// The next step for the user. Empty if there is none.
    pub hint: String,
}

impl From<Failure> for Answer {
    fn from(Failure { code, message, hint, .. }: Failure) -> Self {
        Self::Failed { error: Trouble { code: code.into(), message, hint: hint.into() } }
    }
}

impl From<CommitError> for Answer {
    fn from(error: CommitError) -> Self {
        Failure::from(error).into()
    }
}

/// Parses a request line without its newline.
///
/// # Errors
/// [`CommitError::Request`] with the reason.
pub fn parse(line: &[u8]) -> Result<Request, CommitError> {
    serde_json::from_slice(line).map_err(|error| CommitError::Request(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_request_is_parsed_as_documented() {
        let request = parse(br#"{"token": 7, "commit": {"path": "/a b", "step": 3}}"#).unwrap();
        let commit = Commit { path: "/a b".into(), step: 3, single: false, timeout: None };
        assert_eq!(request, Request { token: 7, commit });
        assert_eq!(request.commit.within(), TIMEOUT);
        let long = Commit { timeout: Some(u64::MAX), ..request.commit };
        assert_eq!(long.within(), TIMEOUT_MAX);
    }

    #[test]
    fn commit_request_errors_name_the_problem() {
        let deep = "[".repeat(10_000);
        for (line, said) in [
            ("", "EOF"),
            ("hello", "expected value"),
            ("{}", "token"),
            (r#"{"token": 7}"#, "commit"),
            (r#"{"token": -7, "commit": {"path": "x", "step": 3}}"#, "u64"),
            (r#"{"token": 7, "commit": {"path": "x", "step": 1e99}}"#, "u64"),
            (r#"{"token": 7, "commit": {"path": 7, "step": 3}}"#, "string"),
            (r#"{"token": 7, "commit": {"path": "x", "step": 3, "stpe": 4}}"#, "stpe"),
            (r#"{"token": 7, "commit": {"path": "x", "step": 3}} more"#, "trailing"),
            (r#"{"token": 7, "commit": {"path": "\ud800", "step": 3}}"#, "escape"),
            (&deep, "invalid type"),
        ] {
            let answer = Answer::from(parse(line.as_bytes()).unwrap_err());
            let Answer::Failed { error } = answer else { panic!("{line}") };
            assert_eq!(error.code, "BAD_REQUEST");
            assert!(error.message.contains(said), "{line}: {}", error.message);
        }
        assert!(parse(b"\xff\xfe").is_err());
    }

    #[test]
    fn commit_answer_is_a_step_or_an_error() {
        let done = |warnings| serde_json::to_string(&Answer::Done { ok: true, step: 9, warnings }).unwrap();
        assert_eq!(done(vec![]), r#"{"ok":true,"step":9}"#);
        assert_eq!(done(vec!["x".into()]), r#"{"ok":true,"step":9,"warnings":["x"]}"#);
        let failed = Answer::from(CommitError::StepTaken { step: 3 });
        let text = serde_json::to_string(&failed).unwrap();
        assert!(text.starts_with(r#"{"error":{"code":"STEP_TAKEN","message":"#), "{text}");
        assert_eq!(serde_json::from_str::<Answer>(&text).unwrap(), failed);
    }
}
