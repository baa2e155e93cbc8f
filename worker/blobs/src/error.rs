//! Errors of packing, storing and downloading files.

use muster_model::artifacts::tree::{BadTree, LIMIT_TEXT};
use muster_model::values::figures;
use muster_store::StoreError;
use std::io;
use std::path::PathBuf;

/// The next step if git has no answer.
pub(crate) const GIT_HINT: &str = "install git, or run `git status` in that directory to see what git needs";

/// Each message names the file, link or blob.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    #[error("{path} does not exist")]
    Absent { path: PathBuf },
    #[error("{path} is not a directory")]
    NotADirectory { path: PathBuf },
    #[error("cannot {what} {path}: {source}")]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{path} changed while it was read")]
    Changed { path: PathBuf },
    #[error("{path} is neither a file, a directory nor a link")]
    Special { path: PathBuf },
    #[error("link {path} points outside the directory, to {to}")]
    Link { path: PathBuf, to: PathBuf },
    #[error("invalid ignore pattern {pattern:?}: {reason}")]
    Pattern { pattern: String, reason: String },
    #[error("cannot use the patterns of {path}: {reason}")]
    PatternFile { path: PathBuf, reason: String },
    #[error("{path} is not a regular file of at most {} MiB", max >> 20)]
    ControlFile { path: PathBuf, max: u64 },
    #[error("cannot ask git which files it ignores in {path}: {reason}")]
    Git { path: PathBuf, reason: String },
    #[error("git cannot copy the history of {path}: {reason}")]
    History { path: PathBuf, reason: String },
    #[error("link {path} points outside the directory, to {to}, which {fault}; no worker would have it")]
    LinkOut { path: PathBuf, to: PathBuf, fault: LinkFault },
    #[error(transparent)]
    Tree(#[from] BadTree),
    #[error("{name} ({}) exceeds the limit of {LIMIT_TEXT} for all files together", figures::size(*bytes))]
    Limit { path: PathBuf, name: String, bytes: u64 },
    #[error("the store has no {key}")]
    Missing { key: String },
    #[error(transparent)]
    Store(StoreError),
    #[error("needs {} MiB that other tasks have reserved; set `resources.disk`", bytes.div_ceil(1 << 20))]
    Reserved { bytes: u64 },
    #[error("stopped")]
    Stopped,
}

/// Why a job cannot get the target of a relative link out of its working directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("does not exist")]
    Broken,
    #[error("contains the directory")]
    Above,
    #[error("is not in the same git repository")]
    Foreign,
    #[error("is ignored or private")]
    LeftOut,
}

/// The category of an error, from which the caller decides what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// The object is not in the store.
    Gone,
    /// The object is in the store, but its content is wrong.
    Damaged,
    /// The store denies access.
    Denied,
    /// The store is full.
    Full,
    /// An error of this machine's own files.
    Local,
    /// Any other error of the store. It may be temporary.
    Unreachable,
}

impl From<StoreError> for BlobError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Missing { key } => Self::Missing { key },
            error => Self::Store(error),
        }
    }
}

impl BlobError {
    pub(crate) fn file(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::NotFound => Self::Absent { path },
            _ => match StoreError::of_open_files(&path, &source) {
                Some(error) => Self::Store(error),
                None => Self::File { what, path, source },
            },
        }
    }

    /// Whether a file changed or was removed after it was packed, so that packing again helps.
    #[must_use]
    pub fn is_change(&self) -> bool {
        matches!(self, Self::Changed { .. } | Self::Absent { .. })
    }

    /// The category of the error.
    #[must_use]
    pub fn trouble(&self) -> Trouble {
        match self {
            Self::Missing { .. } => Trouble::Gone,
            Self::Tree(_) => Trouble::Damaged,
            Self::Store(error) => match error {
                StoreError::Missing { .. } => Trouble::Gone,
                StoreError::Damaged { .. } => Trouble::Damaged,
                StoreError::Denied { .. } | StoreError::Foreign { .. } | StoreError::InUse { .. } => {
                    Trouble::Denied
                }
                StoreError::Full { .. } => Trouble::Full,
                StoreError::Unreachable { .. }
                | StoreError::Overloaded { .. }
                | StoreError::NoRanges { .. }
                | StoreError::OpenFiles { .. }
                | StoreError::Unmounted { .. }
                | StoreError::Probe { .. } => Trouble::Unreachable,
                StoreError::Changed { .. }
                | StoreError::Local { .. }
                | StoreError::BadUrl { .. }
                | StoreError::NoClient { .. }
                | StoreError::Unusable { .. } => Trouble::Local,
            },
            _ => Trouble::Local,
        }
    }

    /// The next step for the user. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::File { .. } => "leave it out with `ignore:` in the job file, or `muster run --ignore`",
            Self::Tree(BadTree::TooLarge { .. }) | Self::Limit { .. } => {
                "leave directories out with `ignore:` in the job file, or `muster run --ignore`"
            }
            Self::Pattern { .. } | Self::PatternFile { .. } => "patterns have the syntax of .gitignore",
            Self::ControlFile { .. } => "replace or remove it",
            Self::Git { .. } => GIT_HINT,
            Self::History { .. } => {
                "run `git status` in that directory to see what git needs, or leave `.git` out with `ignore:` in the \
                 job file, or `muster run --ignore`"
            }
            Self::LinkOut { fault: LinkFault::LeftOut, .. } => {
                "leave the link out with `ignore:` in the job file, or `muster run --ignore`; a pattern with `!` for \
                 the link sends a target that git ignores"
            }
            Self::LinkOut { .. } => {
                "leave the link out with `ignore:` in the job file, or `muster run --ignore`; or replace it by its \
                 target, or by a link to an absolute path that all workers have"
            }
            Self::Changed { .. } => "submit again when no process writes to this directory",
            Self::Store(error) => error.hint(),
            _ => "",
        }
    }
}
