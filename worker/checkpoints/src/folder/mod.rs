//! Commits the saves that a program makes by itself: the whole folder of `checkpoint.dir`, or the newest save in the
//! checkpoint directory that matches `checkpoint.watch`.
//!
//! ```text
//! scans:    watcher (selection) ──► grading ──► capture ──► queue
//!                                                             │
//! commits:  committing (numbering) ──► saver     other ranks: follower ◄── lead (rank_facts)
//! stops:    stopping ◄── reporting (the saves of the other ranks) ◄── sharing (their writes in a shared folder)
//! next attempt: restore ◄── notes (the parts of all ranks as one folder)
//! ```
//!
//! Scans go on during an upload, so the newest complete save is always held.

mod capture;
pub(crate) mod change_order;
mod committing;
mod copied;
mod filling;
mod follower;
mod guessed;
mod holding;
mod lead;
mod metrics;
mod misplaced;
pub(crate) mod notes;
mod numbering;
pub(crate) mod place;
mod rank_facts;
mod reason;
mod reporting;
pub(crate) mod restore;
mod risk;
mod scans;
mod selection;
mod sharing;
mod stopping;
mod unpaired;
mod watcher;

pub use place::{
    ForeignFiles, RECORDS, User, committed_files, foreign_files, own_path_of, path_of, restored_files, stored,
};

use crate::saver::Saver;
use crate::snapshot::scan::{ms_of, now_ms};
use capture::Snapshot;
use holding::StoredFiles;
use muster_grading::{CandidateKind, End, Manner};
use muster_host::file_clock::KERNEL_TICK_MS;
use muster_host::running_stderr;
use muster_model::training::grade::Doubt;
use muster_proto::supervise;
use numbering::{Address, NewestCommit};
use parking_lot::Mutex;
use scans::Moment;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use watcher::Watcher;

/// Maximum number of hints for one attempt.
const HINTS_MAX: usize = 6;
/// Maximum number of snapshots that wait for the other ranks of a gang, and the size of their copies beyond two.
const QUEUE_MAX: usize = 16;
const COPIED_MAX: u64 = 1 << 30;

/// The watch of the folder of one attempt.
#[derive(Debug, Default)]
pub(crate) struct Folder {
    /// Locked during a scan, which blocks. `None` before the first one.
    watcher: Mutex<Option<Watcher>>,
    status: Mutex<Status>,
    /// There is a new snapshot or a request of the gang, or the attempt has ended.
    news: Notify,
    /// A stop has begun to wait, so the next scan is due.
    stops: Notify,
    /// Cancelled after the last commit.
    done: CancellationToken,
}

/// What scans and commits tell each other.
#[derive(Debug, Default)]
struct Status {
    /// The snapshots that wait for a commit, the oldest first.
    queue: VecDeque<Arc<Snapshot>>,
    is_committing: bool,
    newest: Option<NewestCommit>,
    /// When the newest committed save was found complete, and the last scan that a checkpoint has all of.
    saved: Option<Instant>,
    stored_scan: Option<u64>,
    stored: Option<Arc<StoredFiles>>,
    /// A file has changed during its upload, so each one needs a copy.
    copies_all: bool,
    /// The pauses that no report has had yet.
    delay: Duration,
    /// The number of ranks that store parts, and whether the folder is on a shared file system.
    ranks: u32,
    is_shared: bool,
    view: watcher::FolderView,
    /// The step of the newest complete checkpoint of this attempt.
    complete_step: Option<u64>,
    /// Why the last commit is no complete checkpoint, what the ended task has left, and why it has made no save.
    unsaved: Option<reason::UnsavedWork>,
    last_state: Option<reason::UnsavedWork>,
    no_save: Option<reason::UnsavedWork>,
    /// What the last save lacks, if only the exit code has made it complete.
    gap_at_exit: Option<Doubt>,
    stop: Option<stopping::PendingStop>,
    gang: reporting::GangStatus,
    /// How the last process has ended, after the last scan.
    ended: Option<End>,
    /// The step for which the gang waits, and since when it has waited for any.
    awaited: Option<(Address, Instant)>,
    hints: Vec<String>,
    /// The last of them that says why there is no checkpoint.
    obstacle: Option<String>,
    guessed: guessed::GuessedSaves,
    risk: risk::RiskStatus,
}

impl Status {
    /// When a later save had overwritten that of a snapshot, ms since 1970.
    fn replaced_ms(&self, snapshot: &Snapshot) -> Option<i64> {
        let own = &snapshot.save;
        let mut saves = self.queue.iter().filter(|it| it.kind == CandidateKind::Save).map(|it| &it.save);
        saves.find(|it| it.serial > own.serial && it.name == own.name).map(|it| it.ended_ms)
    }

    /// Adds a snapshot in place of those that it makes useless. The ranks of a gang need older ones too, because
    /// they may not all have the newest.
    fn add(&mut self, snapshot: Snapshot, is_gang: bool) {
        let is_complete = snapshot.doubt.is_none();
        self.queue.retain(|older| {
            let is_same = older.save.serial == snapshot.save.serial;
            if is_complete {
                is_gang && !is_same && older.doubt.is_none()
            } else {
                older.doubt.is_none() || !is_same
            }
        });
        self.queue.push_back(Arc::new(snapshot));
        while self.queue.len() > QUEUE_MAX
            || (self.queue.len() > 2 && self.queue.iter().map(|it| it.copied).sum::<u64>() > COPIED_MAX)
        {
            // The newest complete one always stays.
            let complete = self.queue.iter().rposition(|it| it.doubt.is_none());
            self.queue.remove(usize::from(complete == Some(0)));
        }
    }
}

impl Folder {
    /// The other ranks have stored this step.
    pub fn awaits(&self, step: u64, revision: u32) {
        let mut status = self.status.lock();
        let since = status.awaited.map_or_else(Instant::now, |(_, since)| since);
        status.awaited = Some((Address { step, revision }, since));
        self.news.notify_one();
    }

    /// The attempt has resumed from a checkpoint of its own job.
    pub fn resumes(&self, step: u64, doubt: Option<&Doubt>) {
        self.status.lock().newest = Some(NewestCommit::resumed(step, doubt));
    }

    /// Why no save is committed, for the coordinators.
    pub fn obstacle(&self) -> Option<String> {
        let status = self.status.lock();
        status.obstacle.clone().filter(|_| status.saved.is_none())
    }
}

impl Saver {
    /// Starts to commit the saves of the program, until the attempt ends. Further calls have no effect.
    pub fn watch(self: &Arc<Self>) {
        self.join_gang();
        let has_saves = self.whose.spec.dir.is_some() || self.whose.pattern().is_some();
        if !has_saves || place::is_stashed(&self.whose.root) || self.is_watched.swap(true, Ordering::Relaxed)
        {
            return;
        }
        supervise::spawn_restarting("checkpoint_folder", self.clone(), |saver| async move {
            let scanning = async {
                loop {
                    let pause = saver.scan_folder(Moment::Running).await;
                    let _ = tokio::time::timeout(pause, saver.folder.stops.notified()).await;
                }
            };
            saver.unwatched.run_until_cancelled(scanning).await;
        });
        self.start_reports();
        supervise::spawn_restarting("checkpoint_folder_commits", self.clone(), |saver| async move {
            saver.over.run_until_cancelled(Box::pin(saver.commit_saves())).await;
            saver.folder.done.cancel();
        });
    }

    /// Stores the folder as the ended task has left it.
    pub(crate) async fn finish_folder(self: &Arc<Self>, manner: Manner) {
        self.watch();
        if !self.is_watched.load(Ordering::Relaxed) {
            return;
        }
        // The times of files lag by a tick of the kernel.
        let end = End { manner, signalled_ms: self.stopped.lock().map(|at| ms_of(at) - KERNEL_TICK_MS) };
        let at_ms = self.ended.lock().map_or_else(now_ms, ms_of);
        self.await_writes_of_others(manner).await;
        self.scan_folder(Moment::Ended { end, at_ms }).await;
        self.folder.status.lock().ended = Some(end);
        self.folder.news.notify_one();
        tokio::join!(self.report_end(), self.folder.done.cancelled());
    }

    /// Removes the copies of the ended attempt.
    pub(crate) async fn release_folder(self: &Arc<Self>) {
        let saver = self.clone();
        let release = move || {
            let mut status = saver.folder.status.lock();
            let queue = std::mem::take(&mut status.queue);
            let stored = status.stored_scan.or(saver.whose.resumed.map(|_| 0));
            drop((status, queue));
            if let Some(watcher) = saver.folder.watcher.lock().as_mut() {
                watcher.close(stored);
            }
        };
        // A shared file system may not answer, and the worker has put nothing there.
        if self.is_watched.load(Ordering::Relaxed) && !self.folder.status.lock().is_shared {
            // The directory of the attempt is removed later in any case.
            let _ = muster_proto::tasks::blocking(release).await;
        }
    }

    /// Whether the attempt has other ranks.
    fn has_peers(&self) -> bool {
        self.whose.root.join("hostfile").exists()
    }

    /// The size of the save in progress in `checkpoint.dir`, bytes. `None` without one.
    pub fn folder_bytes(&self) -> Option<u64> {
        self.whose.spec.dir.as_ref().map(|_| self.folder.status.lock().view.bytes)
    }

    /// Tells the user once why saves are not committed. Blocks.
    fn report_obstacle(&self, why: String) {
        self.folder.status.lock().obstacle = Some(why.clone());
        self.hint(why);
    }

    /// Writes a line to the stderr of the running task, once. Blocks.
    fn hint(&self, hint: String) {
        let mut status = self.folder.status.lock();
        if status.hints.len() >= HINTS_MAX || status.hints.contains(&hint) {
            return;
        }
        status.hints.push(hint.clone());
        drop(status);
        tracing::warn!(token = %self.whose.token, hint, "a task gets a hint about its saves");
        // The log of the ended task has the reason for its last save.
        let _ = running_stderr::write(&self.whose.processes, &format!("[muster] {hint}"));
    }

    /// Runs [`Self::hint`] or [`Self::report_obstacle`] on a thread that may block.
    async fn tell_user(self: &Arc<Self>, tell: fn(&Self, String), text: String) {
        let saver = self.clone();
        if let Err(error) = muster_proto::tasks::blocking(move || tell(&saver, text)).await {
            tracing::warn!(token = %self.whose.token, %error, "cannot give a hint to a task");
        }
    }
}
