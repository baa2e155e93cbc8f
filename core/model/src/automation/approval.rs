//! Approval gates: tasks that wait for the answer of a user.

use crate::access::grants::{Grant, Role};
use crate::time::Stamp;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Maximum length of a question or a comment, in characters.
pub const APPROVAL_TEXT_MAX: usize = 500;

/// What a task needs before it may run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Gate {
    /// Number of the event that announced it. A link answers only this request.
    pub asked: u64,
    pub since: Stamp,
    pub is_approved: bool,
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
