//! The directory `.git`: where its parts are, which of them have credentials, and whether a build needs them.

use crate::BlobError;
use crate::control_file::{self, PATTERN_FILE_MAX, PROJECT_FILE_MAX};
use muster_model::values::text_file;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Files that describe a build, and words in them which show that it asks git for the version.
pub(super) const BUILD_FILES: [&str; 3] = ["pyproject.toml", "setup.py", "setup.cfg"];
const VERSION_TOOLS: [&str; 12] = [
    "setuptools-scm",
    "scm-version",
    "hatch-vcs",
    "flit-scm",
    "versioneer",
    "versioningit",
    "dynamic-versioning",
    "git-versioning",
    "dunamai",
    "pbr",
    "\"scm\"",
    "git describe",
];
/// The parts that git produces for a job, and that are never copied.
const PRODUCED: [&str; 7] = ["HEAD", "index", "info", "objects", "refs", "packed-refs", "shallow"];
/// The parts that are known to have addresses with passwords.
const PRIVATE: [&str; 5] = ["config", "config.worktree", "FETCH_HEAD", "logs", "hooks"];

/// The data of a repository. In a worktree and a submodule, `.git` is a file that names its place.
#[derive(Debug)]
pub(crate) struct GitDir {
    /// Has `HEAD` and the index.
    own: PathBuf,
    /// Has what all worktrees share.
    pub common: PathBuf,
}

impl GitDir {
    /// `None` if the folder is not the top of a repository.
    pub fn of(folder: &Path) -> Result<Option<Self>, BlobError> {
        let entry = folder.join(".git");
        let own =
            if entry.is_dir() { Some(entry) } else { path_in(&entry, "gitdir: ")?.map(|to| folder.join(to)) };
        let Some(own) = own.filter(|own| own.join("HEAD").symlink_metadata().is_ok()) else {
            return Ok(None);
        };
        let common = path_in(&own.join("commondir"), "")?.map_or_else(|| own.clone(), |to| own.join(to));
        Ok(Some(Self { own, common }))
    }

    pub fn index(&self) -> PathBuf {
        self.own.join("index")
    }

    /// The entries of a `.git` that stands alone, by their names.
    pub fn parts(&self) -> Result<BTreeMap<OsString, PathBuf>, BlobError> {
        let mut parts = BTreeMap::new();
        for dir in [&self.common, &self.own] {
            for entry in dir.read_dir().map_err(BlobError::file("read", dir))? {
                let entry = entry.map_err(BlobError::file("read", dir))?;
                parts.insert(entry.file_name(), entry.path());
            }
        }
        Ok(parts)
    }
}

/// The path that a file of one line has after `prefix`.
fn path_in(file: &Path, prefix: &str) -> Result<Option<PathBuf>, BlobError> {
    let bytes = control_file::read(file, PATTERN_FILE_MAX)?.unwrap_or_default();
    let path = bytes.trim_ascii_end().strip_prefix(prefix.as_bytes()).filter(|path| !path.is_empty());
    Ok(path.map(|path| OsStr::from_bytes(path).into()))
}

/// Whether git produces this entry of a `.git` for a job.
pub(super) fn is_produced(name: &OsStr) -> bool {
    PRODUCED.iter().any(|part| name == *part)
}

/// Whether this is a private part of a bare repository, or of a `.git` with another name.
pub(super) fn is_private_part(path: &Path) -> bool {
    path.file_name().is_some_and(|name| PRIVATE.iter().any(|part| name == *part))
        && ["HEAD", "objects", "refs"].iter().all(|part| path.with_file_name(part).exists())
}

/// Whether this file of [`BUILD_FILES`] asks git for the version.
pub(super) fn names_version_tool(file: &Path) -> Result<bool, BlobError> {
    let bytes = control_file::read(file, PROJECT_FILE_MAX)?.unwrap_or_default();
    let text = text_file::searchable(&bytes).to_ascii_lowercase().replace('_', "-").replace('\'', "\"");
    Ok(VERSION_TOOLS.iter().any(|tool| text.contains(tool)))
}

/// Whether the build of the project in this folder asks git for the version. The selection reports a file that cannot
/// be read.
#[must_use]
pub fn has_version_from_git(dir: &Path) -> bool {
    BUILD_FILES.iter().any(|name| names_version_tool(&dir.join(name)).unwrap_or(false))
}
