//! The results of one rank at one moment, as the worker holds them. Snapshots share their unchanged files, so the
//! upload of one frees the copy for all.

use super::manifest::{FileFacts, Layout, StoredObject};
use crate::listing::Stamp;
use crate::snapshot::held::HeldFile;
use crate::snapshot::scan::Node;
use muster_model::artifacts::tree::times::Modified;
use muster_model::training::results::ResultsId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type CapturedFiles = BTreeMap<String, Arc<CapturedFile>>;

#[derive(Debug)]
pub(crate) struct ResultsSnapshot {
    pub id: ResultsId,
    pub(super) files: CapturedFiles,
    pub(super) layout: Layout,
    /// Those of all snapshots of its capturer so far. The store may have their lists.
    pub(super) serials: Vec<u64>,
}

/// Identifies the content of a file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileVersion {
    pub stamp: Stamp,
    /// A program cannot set this time back.
    pub changed: Modified,
}

#[derive(Debug)]
pub(super) struct CapturedFile {
    /// They name no object, because `content` does.
    pub facts: FileFacts,
    pub version: FileVersion,
    /// Each later write gives the file another version. That does not hold for a map, or within a tick of the clock.
    pub is_trusted: bool,
    /// It ends with its last whole line.
    pub is_cut: bool,
    pub content: Mutex<Content>,
}

#[derive(Debug, Clone)]
pub(super) enum Content {
    Held(Arc<HeldFile>),
    Stored(StoredObject),
    /// The next capture has to read the file.
    Absent,
}

/// A file as the attempt has got it. It names an object only if this rank may use that again.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RestoredFile {
    pub facts: FileFacts,
    pub version: FileVersion,
}

impl FileVersion {
    /// `None` if it is no file.
    pub fn of(node: &Node) -> Option<Self> {
        Some(Self { stamp: *node.stamp()?, changed: node.changed })
    }
}

impl CapturedFile {
    pub fn restored(RestoredFile { mut facts, version }: RestoredFile) -> Self {
        let content = Mutex::new(facts.object.take().map_or(Content::Absent, Content::Stored));
        Self { facts, version, is_trusted: true, is_cut: false, content }
    }

    /// Whether it can stand for the file `node`.
    pub fn is_current(&self, node: &Node) -> bool {
        self.is_trusted
            && FileVersion::of(node) == Some(self.version)
            && !matches!(*self.content.lock(), Content::Absent)
    }

    /// Whether the program's own file is held open.
    pub fn is_original(&self) -> bool {
        matches!(&*self.content.lock(), Content::Held(held) if !held.is_copy())
    }
}

impl ResultsSnapshot {
    /// Whether a restore would give the same results.
    pub(super) fn has(&self, files: &CapturedFiles, layout: &Layout) -> bool {
        self.files.len() == files.len()
            && self.files.values().zip(files.values()).all(|(own, other)| Arc::ptr_eq(own, other))
            && self.layout.is_like(layout)
    }
}
