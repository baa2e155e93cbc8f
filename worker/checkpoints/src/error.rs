//! Reasons why a checkpoint is not committed.

use crate::listing::{FILES_MAX, PATH_MAX};
use crate::manifest::{BadManifest, MANIFEST_MAX};
use muster_blobs::{BlobError, Trouble};
use muster_saving::{Failure, FailureKind};
use std::io;
use std::path::PathBuf;

/// Each message names the file, the step or the store.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    #[error("invalid request: {0}")]
    Request(String),
    #[error("no attempt with token {0} runs on this worker")]
    NoAttempt(u64),
    #[error("{path} is not inside the checkpoint directory {dir}")]
    Outside { path: PathBuf, dir: PathBuf },
    #[error("{path} is not inside `checkpoint.dir`, which is {dir:?}")]
    BesideFolder { path: PathBuf, dir: String },
    #[error("link {path} points outside the checkpoint directory, to {to}")]
    LinkOut { path: PathBuf, to: PathBuf },
    #[error("{path} does not exist")]
    Absent { path: PathBuf },
    #[error("{path} is neither a file, a directory nor a link")]
    Special { path: PathBuf },
    #[error("{path:?} has a name that is not UTF-8")]
    Name { path: PathBuf },
    #[error("a path of {bytes} bytes; at most {PATH_MAX} are allowed")]
    LongPath { bytes: usize },
    #[error("more than {FILES_MAX} files, directories and links in {path}")]
    TooMany { path: PathBuf },
    #[error("the list of files takes {bytes} bytes; at most {MANIFEST_MAX} are allowed")]
    LargeManifest { bytes: usize },
    #[error("{path} changed while it was read")]
    Changed { path: PathBuf },
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("step {step} is already stored with other content")]
    StepTaken { step: u64 },
    #[error("the stored files of step {step} cannot be used: {source}")]
    Stored { step: u64, source: BadManifest },
    #[error("the checkpoint was not stored: {0}")]
    Store(#[from] BlobError),
    #[error("the checkpoint was not stored: {0}")]
    Failpoint(io::Error),
    #[error("the attempt has ended")]
    Over,
}

impl CommitError {
    /// Whether a retry may succeed without any intervention.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            // An object that existed a moment ago, in a list or before this upload, may exist in
            // the next attempt.
            Self::Store(error) => matches!(error.trouble(), Trouble::Unreachable | Trouble::Gone),
            Self::Failpoint(_) => true,
            _ => false,
        }
    }

    /// A stable error code for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Request(_) => "BAD_REQUEST",
            Self::NoAttempt(_) => "NO_ATTEMPT",
            Self::Outside { .. } | Self::BesideFolder { .. } => "OUTSIDE",
            Self::LinkOut { .. } => "LINK_OUT",
            Self::Absent { .. } => "NOT_FOUND",
            Self::Special { .. } => "SPECIAL_FILE",
            Self::Name { .. } => "BAD_NAME",
            Self::LongPath { .. } | Self::TooMany { .. } | Self::LargeManifest { .. } => "TOO_LARGE",
            Self::Changed { .. } => "CHANGED",
            Self::Read { .. } => "UNREADABLE",
            Self::StepTaken { .. } | Self::Stored { .. } => "STEP_TAKEN",
            Self::Store(error) => match error.trouble() {
                Trouble::Denied => "STORE_DENIED",
                Trouble::Full => "STORE_FULL",
                _ => "STORE",
            },
            Self::Failpoint(_) => "STORE",
            Self::Over => "OVER",
        }
    }

    /// The next step for the user. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Outside { .. } | Self::LinkOut { .. } => "write checkpoints below $MUSTER_CHECKPOINT_DIR",
            Self::BesideFolder { .. } => {
                "save in that folder, which is committed as a whole, or remove `checkpoint.dir`"
            }
            Self::Absent { .. } => {
                "write the checkpoint before the commit; a relative path starts at the current directory of \
                 the command"
            }
            Self::Special { .. } => {
                "put pipes, sockets and devices into another directory, such as $MUSTER_SCRATCH_DIR"
            }
            Self::TooMany { .. } | Self::LargeManifest { .. } => "pack small files into larger ones",
            Self::Changed { .. } => {
                "write to a temporary name and rename it, or commit after the write has finished"
            }
            Self::StepTaken { .. } | Self::Stored { .. } => "commit it with a higher step",
            Self::NoAttempt(_) => {
                "send $MUSTER_FENCING_TOKEN; a task of another worker or of an earlier attempt cannot commit here"
            }
            Self::Store(error) => match error.trouble() {
                Trouble::Denied => {
                    "the worker's credentials need to write and read below `checkpoints/` in the store"
                }
                Trouble::Full => "free space in the store, or keep fewer checkpoints with `checkpoint.keep`",
                _ => "check the store; the task can continue and commit again later",
            },
            _ => "",
        }
    }
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        let kind = match &error {
            _ if error.is_transient() => FailureKind::StoreAway,
            CommitError::Store(error) if matches!(error.trouble(), Trouble::Full | Trouble::Denied) => {
                FailureKind::StoreLocked
            }
            CommitError::Store(_) => FailureKind::StoreError,
            CommitError::Changed { .. } => FailureKind::Changed,
            CommitError::StepTaken { .. } => FailureKind::StepTaken,
            CommitError::LargeManifest { .. } | CommitError::TooMany { .. } => FailureKind::TooLarge,
            _ => FailureKind::Other,
        };
        Self { kind, code: error.code(), message: error.to_string(), hint: error.hint() }
    }
}
