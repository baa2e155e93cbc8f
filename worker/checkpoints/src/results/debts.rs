//! What a resumed task owes before it may succeed: the results that did not come back, or came back unfinished.

use crate::known::sample;
use crate::manifest::{from_hex, to_hex};
use crate::snapshot::held::open_original;
use crate::snapshot::scan::{Node, Tree};
use muster_grading::names::is_temporary;
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::checkpoint::Sha256;
use muster_model::jobs::flaw::listed;
use muster_saving::results::is_written_whole;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

/// Identifies the first `size` bytes of a file by three pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Beginning {
    pub size: u64,
    #[serde(serialize_with = "to_hex", deserialize_with = "from_hex")]
    pub sample: Sha256,
}

/// What shows that a debt is paid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Proof {
    /// The task has written the file. It writes all of it, or nothing.
    Exists,
    /// The file has its lost bytes again. A table that got only its later rows does not.
    Begins(Beginning),
    /// Nothing does, because the lost bytes are not known.
    Impossible,
    /// The file is no longer the unfinished one that came back.
    Differs { size: u64, modified: Modified },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OwedFile {
    /// The attempt whose result it was.
    pub attempt: u32,
    pub proof: Proof,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Debts {
    pub files: BTreeMap<String, OwedFile>,
    /// An attempt that may have had results whose names are not known.
    pub unknown: Option<u32>,
}

impl Beginning {
    pub fn of(file: &File, size: u64) -> io::Result<Self> {
        Ok(Self { size, sample: sample(file, size)? })
    }

    /// A file that cannot be read is not known to have it.
    pub fn is_in(self, file: &File) -> bool {
        Self::of(file, self.size).is_ok_and(|found| found == self)
    }
}

impl Proof {
    /// For a file that does not come back. `was_rewritten`: its program was seen to replace its content.
    pub fn of_lost(path: &str, was_rewritten: bool, beginning: Option<Beginning>) -> Self {
        if was_rewritten || is_written_whole(path) {
            return Self::Exists;
        }
        beginning.map_or(Self::Impossible, Self::Begins)
    }
}

impl Debts {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.unknown.is_none()
    }

    /// An older debt to write the file again stays, because the newer one knows only what was written since.
    pub fn add(&mut self, path: &str, attempt: u32, proof: Proof) {
        let is_owed = self.files.get(path).is_some_and(|owed| !matches!(owed.proof, Proof::Differs { .. }));
        if !is_owed && !is_temporary(path) {
            self.files.insert(path.to_owned(), OwedFile { attempt, proof });
        }
    }

    pub fn merge(&mut self, newer: Self) {
        for (path, owed) in newer.files {
            self.add(&path, owed.attempt, owed.proof);
        }
        self.unknown = self.unknown.or(newer.unknown);
    }

    /// Drops the debts that the results in `tree` pay. `kept_size` tells how much of a file counts, and `None` if
    /// nothing does. It needs the rights of the task. Blocks.
    pub fn drop_paid(&mut self, root: &Path, tree: &Tree, kept_size: &dyn Fn(&str, &Node) -> Option<u64>) {
        self.files.retain(|path, owed| {
            let node = tree.get(path);
            let kept = node.and_then(|node| kept_size(path, node));
            let is_paid = match owed.proof {
                Proof::Exists => kept.is_some(),
                Proof::Begins(beginning) => {
                    kept.is_some_and(|size| size >= beginning.size)
                        && open_original(&root.join(path)).is_ok_and(|file| beginning.is_in(&file))
                }
                Proof::Impossible => false,
                Proof::Differs { size, modified } => {
                    node.is_none_or(|node| (node.size(), node.modified) != (size, modified))
                }
            };
            !is_paid
        });
    }

    /// The first attempt whose results are owed. `None` without debts.
    pub fn attempt(&self) -> Option<u32> {
        self.files.values().map(|owed| owed.attempt).chain(self.unknown).min()
    }

    /// The first names, as the user knows them.
    pub fn names(&self) -> String {
        let unknown = self.unknown.map(|_| "unknown files".to_owned());
        listed(unknown.into_iter().chain(self.files.keys().map(|path| shown(path))))
    }
}

fn shown(path: &str) -> String {
    match path.split_once('/') {
        Some((super::places::OUT, below)) => format!("$MUSTER_OUTPUT_DIR/{below}"),
        Some((_, below)) => below.to_owned(),
        None => path.to_owned(),
    }
}
