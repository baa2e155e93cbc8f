//! What the texts of a program can name.

use super::{Due, Seen};
use std::collections::BTreeSet;

impl Seen {
    /// The names without numbers of the files that exist, and of those that were committed last or from which
    /// the attempt resumed.
    pub fn kinds(&self) -> BTreeSet<String> {
        let files = self.all.values().filter(|look| look.is_file).map(|look| look.kind.clone());
        files.chain(self.sizes.keys().cloned()).collect()
    }

    /// Whether the last look has found this file.
    pub fn has_file(&self, path: &str) -> bool {
        self.all.get(path).is_some_and(|look| look.is_file)
    }

    /// Whether a checkpoint has something that is not committed.
    pub fn has_new(&self, due: &Due) -> bool {
        self.looks(due).any(|look| !look.is_minor && !look.is_done)
    }
}
