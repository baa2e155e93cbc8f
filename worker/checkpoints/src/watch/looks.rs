//! What earlier looks found in the directory of a task that commits nothing.

use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;

/// The looks at the checkpoint directory of a running task.
#[derive(Debug, Default)]
pub struct Looks {
    /// Boot time (ms) of the next one.
    pub(crate) next: u64,
    /// Boot time (ms) of the first one that has found a save.
    pub(crate) since: Option<u64>,
    /// What the last one has found.
    pub(crate) files: Files,
}

/// Files that may be saves, by path.
pub(super) type Files = BTreeMap<String, Saved>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Saved {
    pub(crate) ino: u64,
    pub(crate) size: u64,
    pub(crate) created: Modified,
    pub(crate) modified: Modified,
}
