//! What a resumed task owes before it may succeed: the results that did not come back, or came back unfinished.

use crate::saves::timeline::{File, Folder};
use muster_grading::names::is_temporary;
use muster_saving::results::is_written_whole;
use std::collections::BTreeMap;

/// What shows that a debt is paid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    Exists,
    /// The file has this many lost bytes again.
    Begins(u64),
    /// The file is no longer the unfinished one that was written at this time.
    Differs(i64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Debts {
    pub files: BTreeMap<String, Proof>,
    /// An attempt may have had results whose names are not known.
    pub has_unknown: bool,
}

impl Debts {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && !self.has_unknown
    }

    /// An older debt to write the file again stays.
    pub fn add(&mut self, path: &str, proof: Proof) {
        let is_owed = self.files.get(path).is_some_and(|owed| !matches!(owed, Proof::Differs(_)));
        if !is_owed && !is_temporary(path) {
            self.files.insert(path.to_owned(), proof);
        }
    }

    /// A file cannot come back.
    pub fn lose(&mut self, path: &str, file: &File) {
        self.add(path, if is_written_whole(path) { Proof::Exists } else { Proof::Begins(file.size) });
    }

    pub fn drop_paid(&mut self, files: &Folder) {
        self.files.retain(|path, proof| {
            let file = files.get(path);
            let is_paid = match *proof {
                Proof::Exists => file.is_some(),
                // A table that lacks its first rows has other bytes.
                Proof::Begins(size) => file.is_some_and(|file| file.is_whole && file.size >= size),
                Proof::Differs(written_ms) => file.is_none_or(|file| file.written_ms != written_ms),
            };
            !is_paid
        });
    }
}
