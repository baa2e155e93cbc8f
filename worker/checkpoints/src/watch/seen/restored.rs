//! What an agent takes over from an earlier one that has watched the same program.

use super::{Due, Seen};
use crate::committed;
use crate::watch::group::between;
use crate::watch::roles::{Roles, shape};
use muster_model::artifacts::tree::times::Modified;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// How an earlier agent has left the watch.
#[derive(Debug, Default, Clone)]
pub struct Restored {
    /// Its last committed saves are known, and none was added since.
    is_known: bool,
    /// The first look of this agent, which finds the saves since the end of the earlier one.
    first: Option<(Instant, Modified)>,
}

impl Restored {
    pub fn set_first_look(&mut self, at: Option<(Instant, Modified)>) {
        self.first = at.filter(|_| self.is_known);
    }

    /// When the program saved a checkpoint. For what the first look has found, only the time of its
    /// files tells that.
    pub fn saved_at(&self, due: &Due) -> Instant {
        let (seen, modified, _) = due.saved;
        let first = self.first.filter(|(first, _)| *first == seen);
        first.and_then(|(first, wall)| first.checked_sub(between(modified, wall))).unwrap_or(seen)
    }
}

impl Seen {
    /// What the committed saves have shown: the files of the last ones, their sizes, and which of them have
    /// an end.
    pub fn learned(&self) -> (&[Roles], &BTreeMap<String, u64>, &BTreeSet<String>) {
        (&self.last, &self.sizes, &self.ends)
    }

    /// Remembers for files that were committed, or from which the attempt resumed, whether their formats show
    /// their ends.
    pub fn learn_ends(&mut self, files: impl IntoIterator<Item = (String, bool)>) {
        for (name, has_end) in files {
            if has_end {
                self.ends.insert(shape(&name));
            } else {
                self.ends.remove(&shape(&name));
            }
        }
    }

    /// Whether the last complete file with this name, without numbers, showed its end.
    pub fn had_end(&self, name: &str) -> bool {
        self.ends.contains(&shape(name))
    }

    /// Sets what an earlier agent had learned, before the first look.
    pub fn restore(&mut self, last: Vec<Roles>, sizes: BTreeMap<String, u64>) {
        if !last.is_empty() {
            (self.last, self.restored.is_known) = (last, true);
        }
        self.sizes.extend(sizes);
    }

    /// Takes over the record of an earlier agent, or of a commit whose result was not awaited.
    /// `last`: the paths of the newest checkpoint.
    pub fn adopt(&mut self, recorded: &BTreeMap<String, String>, last: &BTreeSet<String>) {
        let is_known = std::mem::take(&mut self.restored.is_known);
        let is_same = |path: &str, look: &super::Look| {
            recorded.get(path).is_some_and(|digest| committed::mark(&look.entries).to_string() == *digest)
        };
        let same: Vec<_> = self.all.iter().filter(|(path, look)| is_same(path, look)).collect();
        let newest = same.iter().filter(|(_, look)| !look.is_minor).map(|(_, look)| look.saved).max();
        let paths = same.into_iter().map(|(path, _)| path.clone());
        let (paths, older): (Vec<String>, Vec<String>) = paths.partition(|path| last.contains(path));
        let Some(saved) = newest else { return };
        self.reject(&Due { paths: older, number: None, saved });
        let newest = Due { paths, number: None, saved };
        if is_known {
            // Its files are in `last` already.
            self.pass(&newest);
            self.reject(&newest);
        } else {
            self.committed(&newest);
        }
    }
}
