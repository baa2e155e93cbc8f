//! The saves of one attempt. [`muster_saving::Saver`] decides, and one task owns it and does its I/O. [`Saver`] is the
//! handle of that task: it sends events, and reads the last summary.
//!
//! ```text
//! Saver ── events ──► task ── actions ──► folder (scans), uploads, results, notes
//!   ▲                 │  ▲                              │
//!   └──── summary ────┘  └─────────── answers ──────────┘
//! ```

mod notes;
mod results;
mod task;
mod uploads;
mod whose;

pub(crate) use results::CaptureNamer;
pub use whose::Whose;

use crate::Savers;
use crate::folder::place::SavesRecord;
use crate::known::Base;
use crate::protocol::Commit;
use crate::resume_all::ResumeNote;
use crate::resuming::Resuming;
use crate::sent::Sent;
use crate::snapshot::scan::ms_of;
use crate::uncommitted::Looks;
use muster_grading::Habits;
use muster_grading::pairing::Address;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::{SaveAnswer, Saved};
use muster_model::training::last_save::UnsavedCause;
use muster_model::training::results::ResultsReport;
use muster_model::workers::instruction::ResumeOrder;
use muster_proto::supervise;
use muster_saving::{Committed, Ending, Event, Exit, Failure, Summary};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;
use task::{Equipment, Message};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// What a rank has stored.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "it is passed on at once")]
pub enum Report {
    Saved(Saved),
    Results(ResultsReport),
}

/// Passes a report to the agent.
pub type Tell = Box<dyn Fn(Token, Report) + Send + Sync>;

/// How long a stop can wait before its signal. See [`Event::StopWanted`]; the times are of the boot-time clock, ms.
#[derive(Debug, Clone, Copy)]
pub struct StopWait {
    pub until: u64,
    pub latest: u64,
    pub is_fatal: bool,
}

/// The handle of the task that commits the saves of one attempt.
pub struct Saver {
    pub whose: Arc<Whose>,
    /// What the program does with its checkpoint.
    pub resuming: Arc<Resuming>,
    messages: mpsc::UnboundedSender<Message>,
    summary: watch::Receiver<Summary>,
    /// `None` once the task runs. Most attempts never save, and need none.
    unstarted: Mutex<Option<Box<Equipment>>>,
    /// No commit starts any more, and the threads that copy files stop.
    is_over: Arc<AtomicBool>,
    /// The attempt has begun to take the files of its checkpoint.
    pub(crate) has_restored: AtomicBool,
    /// Cancelled when the stash has the files of the ended attempt, or will not get them.
    pub(crate) stashed: CancellationToken,
    pub(crate) looks: Mutex<Looks>,
    pub(crate) resume_note: Mutex<ResumeNote>,
}

impl std::fmt::Debug for Saver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Saver").field(&self.whose).finish()
    }
}

impl Saver {
    pub(crate) fn new(whose: Whose, savers: &Savers) -> Self {
        let (messages, inbox) = mpsc::unbounded_channel();
        let (publisher, summary) = watch::channel(Summary::default());
        let equipment = Equipment {
            shelf: savers.shelf.get().filter(|_| whose.spec.is_local).cloned(),
            whose: Arc::new(whose),
            resuming: Arc::default(),
            store: savers.store.clone(),
            tell: savers.tell.clone(),
            copy_metrics: savers.copy_metrics,
            is_over: Arc::default(),
            inbox,
            publisher,
        };
        Self {
            whose: equipment.whose.clone(),
            resuming: equipment.resuming.clone(),
            messages,
            summary,
            is_over: equipment.is_over.clone(),
            unstarted: Mutex::new(Some(Box::new(equipment))),
            has_restored: AtomicBool::new(false),
            stashed: CancellationToken::new(),
            looks: Mutex::default(),
            resume_note: Mutex::default(),
        }
    }

    fn send(&self, message: Message) {
        // The task lives as long as this handle, unless the runtime ends.
        let _ = self.messages.send(message);
    }

    /// An event waits for the task if that does not run yet.
    pub(crate) fn tell(&self, event: Event) {
        self.send(Message::Event(event));
    }

    /// Starts the task, once the attempt has started.
    fn start(&self) {
        // Under the lock, no other message that needs the start can overtake it.
        if let Some(equipment) = self.unstarted.lock().take() {
            self.send(Message::Start);
            supervise::spawn_vital("checkpoint_saver", task::run(*equipment));
        }
    }

    async fn ask<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> Message) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.start();
        self.send(message(reply));
        answer.await.ok()
    }

    pub(crate) fn summary(&self) -> watch::Ref<'_, Summary> {
        self.summary.borrow()
    }

    /// Records the checkpoint from which the attempt resumes.
    pub(crate) fn begins_from(&self, resume: &ResumeOrder, base: Base, habits: Option<&Habits>) {
        SavesRecord::begin(&self.whose.root, habits);
        // A manifest cannot name the files of another job.
        if resume.origin.is_some() {
            return;
        }
        if self.whose.spec.dir.is_some() {
            self.tell(Event::Restored { step: resume.step, doubt: resume.doubt.clone() });
        }
        self.send(Message::Resumed(base));
    }

    /// The attempt runs. Its saves are committed from now on, and so is what an earlier agent has left.
    pub fn watch(&self) {
        if self.whose.spec.is_watched() || Sent::exists(&self.whose.root) {
            self.start();
        }
    }

    /// Commits a checkpoint and returns when the log has recorded it. The commit continues if the caller stops
    /// waiting.
    ///
    /// # Errors
    /// Why there is no checkpoint.
    pub async fn commit(&self, commit: Commit) -> Result<Committed, Failure> {
        self.ask(|reply| Message::Commit(commit, reply)).await.unwrap_or_else(|| Err(Failure::over()))
    }

    /// Handles the log's verdict on a step.
    pub fn answer(&self, step: u64, revision: u32, answer: SaveAnswer) {
        self.start();
        self.tell(Event::Verdict { address: Address { step, revision }, answer });
    }

    /// Sets the boot time (ms) from which on the machine may be gone, or removes it.
    pub fn set_gone_at(&self, at: Option<u64>) {
        self.tell(Event::Deadline(at));
    }

    /// See [`Event::Cancelled`].
    pub fn set_cancelled(&self) {
        self.watch();
        self.tell(Event::Cancelled);
    }

    /// Waits for the commit of the save that the program is making or has just made. A commit that has begun continues
    /// after the time.
    pub async fn await_save(&self, StopWait { until, latest, is_fatal }: StopWait) {
        let event = Event::StopWanted { until_ms: until, latest_ms: latest, is_fatal };
        self.ask(|reply| Message::Stop(event, reply)).await;
    }

    /// The same once more, just before the signal. Returns whether it has waited.
    pub async fn await_next_save(&self) -> bool {
        self.ask(|reply| Message::Stop(Event::StopStillWanted, reply)).await == Some(true)
    }

    /// The task gets the signal of a stop. A file that it is writing at this moment may stay incomplete.
    pub fn set_stopped(&self, at: SystemTime) {
        self.tell(Event::Signalled { wall_ms: ms_of(at) });
    }

    /// Waits until the boot time `until`, or for a save in progress until `latest`, ms.
    pub async fn await_grace(&self, until: u64, latest: u64) {
        self.ask(|reply| Message::Grace(Event::Grace { until_ms: until, latest_ms: latest }, reply)).await;
    }

    /// Handles the end of the attempt's last process, and waits until the log has all that it has left.
    pub async fn finish(&self, exit: Exit) -> Ending {
        self.start();
        self.tell(Event::Exited(exit));
        let mut summary = self.summary.clone();
        let over = summary.wait_for(|summary| summary.ending.is_some()).await;
        // Only the end of the runtime ends the task before that.
        over.ok().and_then(|summary| summary.ending.clone()).unwrap_or_default()
    }

    /// Ends all commits, because the attempt's checkpoints are no longer needed.
    pub fn end(&self) {
        self.tell(Event::Abandoned);
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Whether the end of the attempt needs [`Self::finish`], for a commit, a report or a line in its log.
    pub fn is_busy(&self) -> bool {
        let owes_results = self.whose.rank > 0 && self.whose.results.is_some();
        let has_task = self.unstarted.lock().is_none();
        !self.is_over() && (has_task || owes_results || self.resume_note.lock().text.is_some())
    }

    /// Boot time (ms) of the last commit of a complete save.
    pub fn saved_at(&self) -> Option<u64> {
        self.summary().committed_ms
    }

    /// Whether the files of a save are being stored. The wait for other ranks does not count.
    pub fn is_storing(&self) -> bool {
        self.summary().is_storing
    }

    /// The size of the save in progress in `checkpoint.dir`, bytes. `None` without one.
    pub fn folder_bytes(&self) -> Option<u64> {
        self.whose.spec.dir.as_ref().map(|_| self.summary().bytes)
    }

    /// The first step that the worker has guessed for a save from this time on, ms since 1970.
    pub fn first_guessed_since(&self, since_ms: i64) -> Option<u64> {
        self.summary().guessed.first_since(since_ms)
    }

    /// The limit or the error that has kept the last save of the ended task out of a checkpoint.
    pub fn commit_failure(&self) -> Option<String> {
        self.summary().ending.as_ref()?.failure()
    }

    /// Why the last save of the ended task is in no complete checkpoint.
    pub fn unsaved_cause(&self) -> Option<UnsavedCause> {
        self.summary().ending.as_ref()?.cause
    }
}
