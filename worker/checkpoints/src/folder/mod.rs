//! `checkpoint.dir`: the folder in which a program saves by itself. Each checkpoint is the whole folder after
//! a complete save, and the next attempt finds it in the same place.
//!
//! ```text
//! looks:    scan ──► tracker, writers, dividing (round) ──► judge (history) ──► hold
//!                                                                                │
//! commits:  rank 0: committing ──► saver        other ranks: gang (identity) ◄───┘
//! next attempt: restore ◄── notes (the parts of all ranks as one folder)
//! ```
//!
//! Looks go on during an upload, so the newest complete save is always held.

mod committing;
mod dividing;
mod gang;
mod guessed;
mod history;
mod hold;
mod identity;
mod judge;
mod looks;
#[cfg(test)]
mod looks_test;
mod naming;
pub(crate) mod notes;
mod place;
mod restore;
mod results;
mod round;
pub(crate) mod scan;
pub(crate) mod signs;
mod trace;
mod tracker;
mod untouched;
mod writers;

pub use place::{RECORDS, User, committed_files, stored};

use crate::saver::Saver;
use history::History;
use hold::{Hold, Holding};
use identity::SaveId;
use judge::Moment;
use looks::Looker;
use muster_host::running_stderr;
use muster_model::jobs::left_save::PLACE_FOLLOWS;
use muster_proto::supervise;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Time between two looks at the status while a stop waits for a save.
const AWAIT_EVERY: Duration = Duration::from_millis(50);
/// Maximum number of hints for one attempt.
const HINTS_MAX: usize = 4;

/// The watch of the folder of one attempt.
#[derive(Debug, Default)]
pub(crate) struct Folder {
    /// Locked during a look, which blocks. `None` before the first one.
    looker: Mutex<Option<Looker>>,
    status: Mutex<Status>,
    /// There is a new hold or a request of the gang, or the attempt has ended.
    news: Notify,
    /// A stop has begun to wait, so the next look is due.
    stops: Notify,
    /// Cancelled after the last commit.
    done: CancellationToken,
}

/// What looks and commits tell each other.
#[derive(Debug, Default)]
struct Status {
    /// The saves that wait for a commit, the oldest first, and since when one does.
    holds: VecDeque<Arc<Hold>>,
    waiting_since: Option<Instant>,
    holding: Holding,
    is_committing: bool,
    /// The last commit: when its hold was made, and the look that it is from.
    committed: Option<(Instant, u64)>,
    /// The commit of the last save has failed, so it has to be held again.
    wants_hold: bool,
    /// The number of ranks that store parts, and whether the folder is on a shared file system.
    ranks: u32,
    is_shared: bool,
    /// The last complete save, and what the saves look like.
    id: Option<SaveId>,
    history: History,
    /// The size of the save that the program is writing.
    bytes: u64,
    /// The program is in the middle of a save, which it can finish before a stop.
    is_saving: bool,
    /// The folder has a file of this attempt with a temporary name.
    has_temporary: bool,
    /// `None` if this rank has written to the folder.
    untouched: Option<untouched::UntouchedSpan>,
    /// Why the newest save is not committed, as the beginning of a line for the log of the task.
    unsaved: Option<String>,
    failure: Option<String>,
    /// Since when and until when a stop waits for a save.
    stop: Option<(Instant, Instant)>,
    /// How the last process has ended, after the last look.
    ended: Option<Moment>,
    /// The step for which the gang waits.
    awaited: Option<u64>,
    hints: Vec<String>,
    guessed: guessed::GuessedSaves,
}

impl Status {
    /// Until when a stop waits for a save. A notice can be withdrawn, and the task then runs on.
    fn stops_until(&self) -> Option<Instant> {
        self.stop.map(|(_, until)| until).filter(|until| *until > Instant::now())
    }
}

impl Folder {
    /// The other ranks have stored this step.
    pub fn awaits(&self, step: u64) {
        self.status.lock().awaited = Some(step);
        self.news.notify_one();
    }

    /// Why no save is committed, for the coordinators.
    pub fn obstacle(&self) -> Option<String> {
        let status = self.status.lock();
        status.hints.last().filter(|_| status.committed.is_none()).cloned()
    }
}

impl Saver {
    /// Starts the looks and the commits.
    pub(crate) fn watch_folder(self: &Arc<Self>) {
        if self.is_watched.swap(true, Ordering::Relaxed) {
            return;
        }
        supervise::spawn_restarting("checkpoint_folder", self.clone(), |saver| async move {
            let looking = async {
                loop {
                    let until = saver.folder.status.lock().stops_until();
                    let pause = saver.look_at_folder(Moment::Running { until }).await;
                    let pause = if until.is_some() { (pause / 4).max(AWAIT_EVERY) } else { pause };
                    let _ = tokio::time::timeout(pause, saver.folder.stops.notified()).await;
                }
            };
            // The first hold has to know which files the store has.
            saver.adopt_resumed().await;
            saver.unwatched.run_until_cancelled(looking).await;
        });
        supervise::spawn_restarting("checkpoint_folder_commits", self.clone(), |saver| async move {
            saver.over.run_until_cancelled(Box::pin(saver.commit_saves())).await;
            saver.folder.done.cancel();
        });
    }

    async fn adopt_resumed(&self) {
        let is_first = self.newest().await == self.whose.resumed;
        if let Some(base) = self.newest_files().await.filter(|_| is_first && !self.whose.spec.is_local) {
            self.folder.status.lock().holding.stored.get_or_insert((Arc::new(base), 0));
        }
    }

    /// Judges the last save of the ended task, and waits for its commit.
    pub(crate) async fn finish_folder(self: &Arc<Self>, is_complete: bool) {
        self.watch_folder();
        let was_stopped = self.stopped.lock().is_some();
        let moment = match (is_complete, was_stopped) {
            (true, false) => Moment::Done,
            (true, true) => Moment::Stopped,
            (false, _) => Moment::Cut { was_killed: self.was_killed.load(Ordering::Relaxed), was_stopped },
        };
        self.look_at_folder(moment).await;
        self.folder.status.lock().ended = Some(moment);
        self.folder.news.notify_one();
        self.folder.done.cancelled().await;
    }

    /// Removes the holds of the ended attempt.
    pub(crate) async fn release_folder(self: &Arc<Self>) {
        let saver = self.clone();
        let release = move || {
            let stored = saver.folder.status.lock().committed.map(|(_, look)| look);
            if let Some(looker) = saver.folder.looker.lock().as_mut() {
                looker.close(stored.or(saver.whose.resumed.map(|_| 0)));
            }
        };
        // A shared file system may not answer, and the worker has put nothing there.
        let is_shared = self.folder.status.lock().is_shared;
        if self.whose.spec.dir.is_some() && !is_shared {
            let _ = muster_proto::tasks::blocking(release).await;
        }
    }

    /// Waits until the save that the program is making or has just made is committed, at most until `end`.
    pub(crate) async fn await_folder(self: &Arc<Self>, end: Instant) {
        {
            let stop = &mut self.folder.status.lock().stop;
            // Another end is that of another stop.
            *stop = stop.filter(|(_, until)| *until == end).or(Some((Instant::now(), end)));
        }
        self.folder.news.notify_one();
        self.folder.stops.notify_one();
        let mut is_saving = self.is_folder_saving(end).await;
        while is_saving && Instant::now() < end && !self.unwatched.is_cancelled() {
            tokio::time::sleep(AWAIT_EVERY).await;
            is_saving = self.awaits_commit();
        }
    }

    /// Whether a signal would interrupt a save or its commit. The look records which files are open.
    pub(crate) async fn is_folder_saving(self: &Arc<Self>, end: Instant) -> bool {
        self.look_at_folder(Moment::Running { until: Some(end) }).await;
        self.awaits_commit()
    }

    fn awaits_commit(&self) -> bool {
        let status = self.folder.status.lock();
        // A program that saves all the time is never idle.
        let has_saved =
            status.committed.zip(status.stop).is_some_and(|((made, _), (since, _))| made >= since);
        let has_hold = self.whose.rank == 0 && !status.holds.is_empty();
        !has_saved && (status.is_saving || status.is_committing || has_hold)
    }

    /// Whether the attempt has other ranks, which may be saving.
    pub(crate) fn has_folder_peers(&self) -> bool {
        self.whose.spec.dir.is_some() && self.whose.root.join("hostfile").exists()
    }

    /// The size of the save in progress in `checkpoint.dir`, bytes. `None` without one.
    pub fn folder_bytes(&self) -> Option<u64> {
        self.whose.spec.dir.as_ref().map(|_| self.folder.status.lock().bytes)
    }

    /// Whether the task has written a part of a save in `checkpoint.dir` after this time. Blocks.
    pub fn has_saved_since(&self, since: std::time::SystemTime) -> bool {
        let mut looker = self.folder.looker.lock();
        looker.as_mut().is_some_and(|looker| looker.has_written_since(scan::ms_of(since)))
    }

    /// Tells the user once why saves are not committed. Blocks.
    fn hint(&self, hint: String) {
        let mut status = self.folder.status.lock();
        if status.hints.len() >= HINTS_MAX || status.hints.contains(&hint) {
            return;
        }
        status.hints.push(hint.clone());
        drop(status);
        tracing::warn!(token = %self.whose.token, hint, "a save in the folder of a task is not committed");
        let variable = format!("MUSTER_CHECKPOINT_DIR={}", self.whose.dir.display());
        // The log of the ended task has the reason too.
        let _ = running_stderr::write(&variable, &format!("[muster] {hint}"));
    }

    /// Why the last save of the ended attempt is not committed, or why it has no checkpoint.
    /// `grace`: what to say about a grace period that ended before the task.
    pub(crate) async fn why_folder_is_unsaved(&self, grace: Option<String>) -> Option<String> {
        let newest = self.newest().await;
        let status = self.folder.status.lock();
        let why = status.unsaved.as_ref().or(status.failure.as_ref())?;
        let why = grace.map_or_else(|| why.clone(), |grace| format!("{why}; {grace}"));
        let kept = newest.map_or_else(
            || "the task has no checkpoint".to_owned(),
            |step| format!("the newest one is checkpoint {step}"),
        );
        Some(match (why.starts_with(looks::NONE), status.is_shared) {
            (true, _) => why,
            (false, true) => format!("{why}; it stays on the shared file system"),
            (false, false) => format!("{why}; {kept}{PLACE_FOLLOWS}"),
        })
    }
}
