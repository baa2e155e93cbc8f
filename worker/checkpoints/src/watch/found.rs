//! A checkpoint that one look has found by its name.

use crate::listing::Entry;
use muster_model::artifacts::tree::times::Modified;

/// A directory or file that exists now.
#[derive(Debug)]
pub struct Found {
    /// Relative to the checkpoint directory.
    pub path: String,
    /// The number in the name.
    pub number: Option<u64>,
    /// Empty if a directory cannot be listed now.
    pub entries: Vec<Entry>,
    /// When its newest file was written.
    pub modified: Modified,
    /// `None` for a directory, which is a checkpoint by itself.
    pub file: Option<FoundFile>,
}

/// What is known about a file only.
#[derive(Debug, Clone, Copy)]
pub struct FoundFile {
    /// When it was created. `None` if the file system does not know.
    pub created: Option<Modified>,
    /// It describes checkpoints, and is none by itself.
    pub is_minor: bool,
}
