//! A folder that the ranks of a gang share. Each rank above 0 finds the files that it writes there, and rank 0 adds
//! them to its scans. Out of scope: which of them belong to a save. Everything here blocks.

use super::watcher::Watcher;
use crate::snapshot::held::open_original;
use crate::snapshot::scan::{Node, ms, now_ms};
use muster_grading::pairing::{FileVersion, OwnWrites, PeerWrites, WriteState};
use muster_saving::{Moment, SharedReports};
use std::collections::BTreeSet;

/// The kernel adds this to the path of an open file that has no name any more.
const DELETED: &str = " (deleted)";

/// What the watcher of rank 0 knows about the other ranks.
#[derive(Debug)]
pub(super) struct SharedFolder {
    pub peers: PeerWrites,
    /// Their reports were read for the last scan.
    is_informed: bool,
}

impl SharedFolder {
    pub fn new(settle_ms: i64) -> Self {
        Self { peers: PeerWrites::new(settle_ms), is_informed: false }
    }
}

fn version_of(node: &Node) -> FileVersion {
    FileVersion { size: node.size(), written_ms: ms(node.modified) }
}

impl Watcher {
    fn listed_version(&self, path: &str) -> Option<FileVersion> {
        self.listing.scan.tree.get(path).map(version_of)
    }

    pub(super) fn has_save_of_other_rank(&self) -> bool {
        let listed = |path: &str| self.listed_version(path);
        self.shared.as_ref().is_some_and(|shared| shared.peers.has_save_in_progress(&self.grader, &listed))
    }

    /// Whether a save that rank 0 finds complete may lack the part of another rank.
    pub(super) fn awaits_other_ranks(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| !shared.is_informed) || self.has_save_of_other_rank()
    }

    /// A client of NFS caches sizes and times for up to a minute, but asks the server when it opens a file.
    fn refresh_reported_files(&self, peers: &PeerWrites) {
        for file in peers.files() {
            let is_outdated = match file.state {
                WriteState::Closed(version) => version != self.listed_version(&file.path),
                WriteState::Writing => !self.grader.is_busy(&file.path),
                WriteState::Idle => false,
            };
            if is_outdated {
                // The scan tells whether the file is there.
                drop(self.place.with_rights(|| open_original(&self.place.path.join(&file.path))));
            }
        }
    }

    /// The files of the folder that this rank has open for writing, without logs and tables.
    fn open_files(&mut self) -> BTreeSet<String> {
        // Without the folder, no file in it is open.
        let Ok(top) = self.place.with_rights(|| self.place.path.canonicalize()) else {
            return BTreeSet::new();
        };
        let open = self.writers.open_below(&top);
        let paths = open.iter().filter_map(|file| file.strip_prefix(&top).ok()?.to_str());
        paths
            .filter(|path| !path.ends_with(DELETED) && !self.grader.is_busy(path))
            .map(str::to_owned)
            .collect()
    }

    /// Finds the files that a rank above 0 writes. `None` if it does not share its folder.
    pub(super) fn note_own_writes(&mut self, moment: Moment) -> Option<OwnWrites> {
        let mut own = self.own_writes.take()?;
        if let Moment::Ended { end, .. } = moment {
            own.on_end(end.manner);
        } else {
            let open = self.open_files();
            // A process that dies closes its files too. The news of the end follows.
            if !(own.has_closed(&open) && self.writers.search(std::iter::empty()).is_over) {
                let read = |path: &str| Node::at(&self.place.path.join(path)).as_ref().map(version_of);
                self.place.with_rights(|| own.observe(&open, &read, now_ms()));
            }
        }
        Some(self.own_writes.insert(own).clone())
    }

    /// Gives rank 0 the reports for its next scan.
    pub(super) fn on_reports(&mut self, reports: Option<&SharedReports>) {
        let Some(SharedReports { reports, are_new }) = reports else { return };
        let Some(mut shared) = self.shared.take() else { return };
        shared.is_informed = *are_new;
        shared.peers.on_reports(reports, now_ms());
        self.refresh_reported_files(&shared.peers);
        self.shared = Some(shared);
    }
}
