//! What a packed directory lacks, or has in another form than on the disk.

use crate::error::GIT_HINT;
use muster_model::artifacts::tree::LIMIT_TEXT;
use std::path::PathBuf;

/// Each message names the entry and what happens to it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    #[error("link {path} points outside the directory, to {to}; it is kept as a link, without its target")]
    LeadsOut { path: PathBuf, to: PathBuf },
    #[error(
        "link {path} points outside the directory, to {to}; only the link is shipped, so its target has to \
         exist on the worker"
    )]
    OnlyHere { path: PathBuf, to: PathBuf },
    #[error("link {path} is broken: there is no {to}")]
    Dead { path: PathBuf, to: PathBuf },
    #[error("link {path} points to {to}, which is left out")]
    LeftOut { path: PathBuf, to: PathBuf },
    #[error("link {path} has a target that cannot be stored; it is left out")]
    Target { path: PathBuf },
    #[error("output {path} points outside the output directory, to {to}; a copy of it is stored")]
    Followed { path: PathBuf, to: PathBuf },
    #[error("{path} is a socket, a pipe or a device; it is left out")]
    Special { path: PathBuf },
    #[error("{path:?} has a name that is not UTF-8; it is left out")]
    Name { path: PathBuf },
    #[error("cannot read {path}, so it is left out: {reason}")]
    Unreadable { path: PathBuf, reason: String },
    #[error("{path} is a data directory of Muster; it is left out")]
    OwnData { path: PathBuf },
    #[error(
        "{path} may have credentials, so it is not stored; to store it, name it as an output or with --keep"
    )]
    Credentials { path: PathBuf },
    #[error("ignore pattern {pattern:?} matches nothing")]
    Unmatched { pattern: String },
    #[error(
        "cannot ask git which files it tracks in {path}, so all that match its rules are left out: {reason}"
    )]
    Git { path: PathBuf, reason: String },
    #[error("{path} is sent, because git does not apply the line {pattern:?} of {file} to it")]
    NotIgnored { path: PathBuf, pattern: String, file: PathBuf },
    #[error("submodule {path} is not checked out, so tasks get an empty folder")]
    Submodule { path: PathBuf },
    #[error("tasks get pointers of Git LFS in place of the content of {first}{}", and_more(*count))]
    LfsPointers { first: PathBuf, count: usize },
    #[error(
        "the build takes its version from git, so {path} is sent: the commits and tags up to HEAD, without earlier \
         versions of files"
    )]
    History { path: PathBuf },
    /// `names` has the first ones as paths of the tree, and `paths` has all on the disk.
    #[error("files beyond the limit of {LIMIT_TEXT} are left out: {names}")]
    BeyondLimit { names: String, paths: Vec<PathBuf> },
}

fn and_more(count: usize) -> String {
    if count > 1 { format!(" and {} more", count - 1) } else { String::new() }
}

impl Warning {
    /// Whether a file is left out that may exist nowhere else.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        !self.lost().is_empty()
    }

    /// Those files and folders.
    #[must_use]
    pub fn lost(&self) -> &[PathBuf] {
        match self {
            Self::Name { path } | Self::Unreadable { path, .. } => std::slice::from_ref(path),
            Self::BeyondLimit { paths, .. } => paths,
            _ => &[],
        }
    }

    /// The next step for the user. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::OnlyHere { .. } => {
                "copy the target of the link into the directory, or use a path that all workers have"
            }
            Self::LeftOut { .. } => {
                "include the target of the link, and each excluded folder above it, with `!PATH` in `ignore`"
            }
            Self::Git { .. } => GIT_HINT,
            Self::NotIgnored { .. } => "add its path to `ignore` to leave it out, or with `!` to confirm it",
            Self::Submodule { .. } => {
                "run `git submodule update --init --recursive`, or add the folder to `ignore`"
            }
            Self::LfsPointers { .. } => "run `git lfs pull`, or add the files to `ignore`",
            _ => "",
        }
    }
}
