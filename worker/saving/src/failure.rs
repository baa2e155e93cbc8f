//! Why a commit has failed.

use muster_model::training::last_save::UnsavedCause;
use std::fmt;

/// An error of a commit, as the machine and the program get it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    /// A stable error code for programs.
    pub code: &'static str,
    pub message: String,
    /// The next step for the user. Empty if there is none.
    pub hint: &'static str,
}

/// What follows from a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The store does not answer, so a retry may succeed.
    StoreAway,
    /// It is full or denies access, until an operator acts.
    StoreLocked,
    StoreError,
    /// A file has changed since its snapshot.
    Changed,
    /// The step is used up.
    StepTaken,
    /// The log or another rank does not take it.
    Refused,
    TooLarge,
    Other,
}

impl FailureKind {
    /// Whether the store has answered with an error.
    pub(crate) fn is_rejection(self) -> bool {
        matches!(self, Self::StoreLocked | Self::StoreError)
    }
}

impl Failure {
    /// Whether an upload is tried again after this error.
    pub(crate) fn is_outlasted(&self, is_cancelled: bool) -> bool {
        self.kind == FailureKind::StoreAway || (self.kind == FailureKind::StoreLocked && is_cancelled)
    }

    /// What it says about the store.
    pub(crate) fn cause(&self) -> Option<UnsavedCause> {
        match self.kind {
            FailureKind::StoreAway => Some(UnsavedCause::StoreUnreachable),
            FailureKind::StoreLocked | FailureKind::StoreError => Some(UnsavedCause::StoreRefuses),
            _ => None,
        }
    }

    pub(crate) fn refused(why: impl Into<String>) -> Self {
        Self { kind: FailureKind::Refused, code: "REFUSED", message: why.into(), hint: "" }
    }

    pub(crate) fn step_back(step: u64, newest: u64) -> Self {
        Self {
            kind: FailureKind::StepTaken,
            code: "STEP_BACK",
            message: format!("step {step} is not after step {newest}, the newest checkpoint"),
            hint: "use a higher step; after a resume, continue counting from $MUSTER_RESUME_STEP",
        }
    }

    pub(crate) fn late(within_ms: u64, why: &str) -> Self {
        Self {
            kind: FailureKind::Other,
            code: "TIMEOUT",
            message: format!("the checkpoint was not committed within {} s: {why}", within_ms / 1_000),
            hint: "the task can continue and commit again later; `--timeout` sets a longer wait",
        }
    }

    #[must_use]
    pub fn over() -> Self {
        Self { kind: FailureKind::Other, code: "OVER", message: "the attempt has ended".to_owned(), hint: "" }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
