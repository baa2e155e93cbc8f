//! Files that the program has open for writing. A save can pause for longer than `settle`, for
//! example because the storage is slow, so a checkpoint with such a file has not settled.
//!
//! Programs also keep files open without saving. So they count only for a limited time.

use super::{Due, PATIENCE, Seen};
use crate::watch::names::is_log;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// A file that is open for this many times `settle` is kept open all the time, like a database.
const KEPT_OPEN: u32 = 60;

/// The files that were open for writing at the last check.
#[derive(Debug, Default, Clone)]
pub struct Open {
    /// When that was.
    at: Modified,
    /// By path relative to the checkpoint directory: since when each check has found it open.
    since: BTreeMap<String, Instant>,
    /// Those whose writers a signal has killed. They count as open until the task writes them again.
    interrupted: Vec<String>,
}

impl Open {
    /// Whether the last check has found this file open.
    pub fn has(&self, path: &str) -> bool {
        self.since.contains_key(path)
    }
}

impl Seen {
    /// Records the files that were open for writing `at` this time.
    pub fn set_open(&mut self, open: Vec<String>, at: Modified, now: Instant) {
        let mut since = BTreeMap::new();
        for path in open {
            let first = self.open.since.get(&path).copied().unwrap_or(now);
            since.insert(path, first);
        }
        self.open = Open { at, since, interrupted: std::mem::take(&mut self.open.interrupted) };
        self.learn_turns();
        if !self.newest().is_some_and(|newest| self.all_open(now).any(|open| self.has(&newest, open))) {
            self.learn_round(at);
        }
    }

    /// Records which of the open files have lost their writers.
    pub fn set_interrupted(&mut self, interrupted: Vec<String>) {
        self.open.interrupted = interrupted;
    }

    /// Whether the program was writing a file, or one in a directory, at the last check.
    pub fn is_open(&self, path: &str, now: Instant) -> bool {
        self.all_open(now).any(|open| match open.strip_prefix(path) {
            Some("") => true,
            Some(rest) => rest.starts_with('/') && !is_log(open),
            None => false,
        })
    }

    /// Whether the program is still writing a save, or was doing so when it ended. `is_gang`: the
    /// save cannot be replaced when it is complete, so it does not settle while it is open.
    pub fn is_being_written(&self, due: &Due, now: Instant, is_gang: bool, has_ended: bool) -> bool {
        let patience = self.settle.saturating_mul(PATIENCE);
        let is_idle = !is_gang && self.settles(due).is_some_and(|(since, _)| now - since >= patience);
        // The program has gone on since the last check.
        let is_later = has_ended && due.saved.1 > self.open.at;
        let counts =
            |open: &str| (!is_idle && !is_later) || self.open.interrupted.iter().any(|path| path == open);
        self.all_open(now).any(|open| counts(open) && self.has(due, open))
    }

    /// When the last check has found no file of the save open for writing, and whether it has found
    /// another one. `None` if it has found one of the save.
    pub(super) fn closed_at(&self, due: &Due) -> Option<(Modified, bool)> {
        let open = &self.open.since;
        (!open.keys().any(|open| self.has(due, open))).then_some((self.open.at, !open.is_empty()))
    }

    fn all_open(&self, now: Instant) -> impl Iterator<Item = &str> {
        let most = self.settle.saturating_mul(KEPT_OPEN);
        let open = self.open.since.iter().filter(move |(_, since)| now - **since < most);
        open.map(|(path, _)| path.as_str())
    }
}
