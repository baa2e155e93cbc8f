//! A folder that the ranks of a gang share. Each rank above 0 finds the files that it writes there, and rank 0 adds
//! them to its scans. Out of scope: which of them belong to a save.

use super::place::GangRecord;
use super::scans::Moment;
use super::watcher::Watcher;
use crate::saver::{Saver, Whose};
use crate::snapshot::held::open_original;
use crate::snapshot::scan::{Node, ms, now_ms};
use muster_grading::Manner;
use muster_grading::pairing::{FileVersion, OwnWrites, PeerWrites, WriteState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time between two reads of the reports while the ended rank 0 waits for the others.
const END_EVERY: Duration = Duration::from_millis(200);
/// The longest wait for a rank that has not begun the last save.
const LAG_MAX: Duration = Duration::from_secs(5);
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
    pub fn of(whose: &Whose, settle_ms: i64) -> Option<Self> {
        GangRecord::read(&whose.root).filter(|gang| gang.is_shared && whose.rank == 0)?;
        Some(Self { peers: PeerWrites::new(settle_ms), is_informed: false })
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
}

impl Saver {
    pub(super) fn judges_shared_folder(&self) -> bool {
        self.whose.rank == 0 && self.gang().is_some_and(|gang| gang.is_shared)
    }

    /// Finds the files that a rank above 0 writes. Returns whether it shares its folder. Blocks.
    pub(super) fn note_own_writes(&self, watcher: &mut Watcher, moment: Moment) -> bool {
        if !self.gang().is_some_and(|gang| gang.is_shared) {
            return false;
        }
        let known = self.folder.status.lock().gang.own_writes.clone();
        let mut own = known.unwrap_or_else(|| OwnWrites::new(watcher.settings.settle_ms));
        if let Moment::Ended { end, .. } = moment {
            own.on_end(end.manner);
        } else {
            let open = watcher.open_files();
            // A process that dies closes its files too. The news of the end follows.
            if own.has_closed(&open) && watcher.writers.search(std::iter::empty()).is_over {
                return true;
            }
            let place = &watcher.place;
            let read = |path: &str| Node::at(&place.path.join(path)).as_ref().map(version_of);
            place.with_rights(|| own.observe(&open, &read, now_ms()));
        }
        let gang = &mut self.folder.status.lock().gang;
        gang.own_writes = Some(own);
        gang.scanned_ms = now_ms();
        true
    }

    /// Reads the reports before a scan of rank 0, unless the folder rests and nothing depends on them.
    pub(super) async fn read_writes_of_others(&self, moment: Moment) {
        if !self.judges_shared_folder() {
            return;
        }
        let is_needed = {
            let status = self.folder.status.lock();
            let is_stopping = status.stop.is_some_and(|stop| stop.until_ms().is_some());
            let has_files = status.gang.reports.valid(now_ms()).any(|report| !report.files.is_empty());
            status.view.has_round || is_stopping || has_files
        };
        if is_needed || matches!(moment, Moment::Ended { .. }) {
            self.read_reports().await;
        }
    }

    /// Gives the watcher of rank 0 the reports for its next scan. Blocks.
    pub(super) fn pass_on_reports(&self, watcher: &mut Watcher) {
        let Some(mut shared) = watcher.shared.take() else { return };
        {
            let gang = &mut self.folder.status.lock().gang;
            shared.is_informed = std::mem::take(&mut gang.has_new_reports);
            shared.peers.on_reports(&gang.reports, now_ms());
        }
        watcher.refresh_reported_files(&shared.peers);
        watcher.shared = Some(shared);
    }

    /// Lets the other ranks finish the last save, after rank 0 has ended in order. One that has not begun it gets
    /// `settle`.
    pub(super) async fn await_writes_of_others(self: &Arc<Self>, manner: Manner) {
        if !self.judges_shared_folder() || !matches!(manner, Manner::Finished | Manner::Stopped) {
            return;
        }
        let lag_end = Instant::now() + Duration::from_millis(self.whose.spec.settle_ms).min(LAG_MAX);
        loop {
            self.read_reports().await;
            let is_awaited = {
                let status = self.folder.status.lock();
                let gang = &status.gang;
                let has_lag = Instant::now() < lag_end;
                gang.reports.has_writing_rank(&gang.lasting_roles, now_ms())
                    || (has_lag && gang.reports.has_running_rank(now_ms()))
            };
            if !is_awaited {
                return;
            }
            sleep(END_EVERY).await;
        }
    }
}
