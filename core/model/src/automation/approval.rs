//! Approval gates: tasks that wait for the answer of a user.

use crate::access::grants::{Grant, Role};
use crate::jobs::job_spec::{Run, TaskCommon, TaskSpec};
use crate::time::Stamp;
use serde::{Deserialize, Serialize};

/// The variable of a task with its [`Approval`] as JSON, because released formats have no field for it.
/// Tasks do not get it.
pub const APPROVE_VARIABLE: &str = "MUSTER_APPROVE";
/// Maximum length of a question or a comment, in characters.
pub const APPROVAL_TEXT_MAX: usize = 500;

/// What a task needs before it may run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    /// One of these roles in the namespace of the job.
    pub by: Vec<Role>,
    /// The question for the approver. May be empty.
    pub message: String,
}

impl Approval {
    /// Whether a user with these grants may answer.
    #[must_use]
    pub fn admits(&self, grants: &[Grant], namespace: &str) -> bool {
        self.by.iter().any(|role| grants.iter().any(|grant| grant.covers(*role, Some(namespace))))
    }

    /// The roles, as in `operator or admin`.
    #[must_use]
    pub fn roles(&self) -> String {
        self.by.iter().map(|role| role.as_str()).collect::<Vec<_>>().join(" or ")
    }

    /// Why the task waits.
    #[must_use]
    pub fn reason(&self) -> String {
        let colon = if self.message.is_empty() { "" } else { ": " };
        format!("waits for approval by the role {}{colon}{}", self.roles(), self.message)
    }

    /// Who can answer for the task with this ID, and how.
    #[must_use]
    pub fn advice(&self, id: &str) -> String {
        format!("a user with the role {} runs `muster approve {id}` or `muster reject {id}`", self.roles())
    }
}

/// A request for approval. It is kept until its task ends or waits for its parents again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// Number of the event that announced it. A link answers only this request.
    pub asked: u64,
    pub since: Stamp,
    pub is_approved: bool,
}

impl TaskCommon {
    #[must_use]
    pub fn needs_approval(&self) -> bool {
        self.env.contains_key(APPROVE_VARIABLE)
    }

    /// The approval that the task needs. Only an admin can answer one that cannot be read.
    #[must_use]
    pub fn approval(&self) -> Option<Approval> {
        let read = serde_json::from_str(self.env.get(APPROVE_VARIABLE)?);
        Some(read.unwrap_or_else(|_| Approval { by: vec![Role::Admin], message: String::new() }))
    }
}

impl TaskSpec {
    /// Whether the task has no command, so that it succeeds with its approval.
    #[must_use]
    pub fn is_only_a_gate(&self) -> bool {
        matches!(&self.run, Run::Shell(command) if command.is_empty())
    }
}

/// Why a question or a comment is invalid. It appears in tables, mails and pages.
#[must_use]
pub fn text_fault(what: &str, text: &str) -> Option<String> {
    let length = text.chars().count();
    if length > APPROVAL_TEXT_MAX {
        return Some(format!("the {what} has {length} characters; the maximum is {APPROVAL_TEXT_MAX}"));
    }
    text.contains(char::is_control).then(|| format!("the {what} must be one line without control characters"))
}
