//! What a job records about its shipped files. No decision reads it.

use super::blob::BlobId;
use muster_format::Stored;

/// The path of an output that consists of the new and changed files of the working directory. No other output
/// can have it.
pub const CHANGED_FILES: &str = ".";

/// The variable with the ID of the commit. The leader adds it to a start order, so it is in no cache key.
pub const COMMIT_VARIABLE: &str = "MUSTER_GIT_COMMIT";

/// The identity of a job's files. Since cluster version 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Stored)]
pub struct ShippedCode {
    /// The digest of paths and contents, without times. The member computes it.
    pub hash: Option<BlobId>,
    pub commit: Option<GitCommit>,
    /// Whether the files that git ignores were left out, so that a rerun with other files does the same.
    pub uses_gitignore: bool,
    /// In a rerun with other files: those of the job whose submission has given it its settings.
    pub first_workdir: Option<BlobId>,
}

/// The commit that was checked out in a shipped folder, as the client states it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Stored)]
pub struct GitCommit {
    /// Its hexadecimal digits.
    pub id: String,
    /// Whether the folder differed from it.
    pub is_modified: bool,
}

impl GitCommit {
    /// `None` if the text is no ID of git, which has SHA-1 or SHA-256.
    #[must_use]
    pub fn new(id: &str, is_modified: bool) -> Option<Self> {
        let is_id = matches!(id.len(), 40 | 64) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then(|| Self { id: id.to_owned(), is_modified })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_commit_has_only_digits() {
        assert!(GitCommit::new(&"a1".repeat(20), false).is_some());
        for text in [String::new(), "HEAD".to_owned(), "<b>1".repeat(10)] {
            assert_eq!(GitCommit::new(&text, false), None);
        }
    }
}
