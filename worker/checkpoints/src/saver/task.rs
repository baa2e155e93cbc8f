//! The task that owns the machine of one attempt. It turns messages and finished jobs into events, and actions into
//! jobs. It decides nothing.

use super::notes::GangNotes;
use super::results::{self, ResultFiles};
use super::uploads::Uploads;
use super::whose::Beginning;
use super::{Report, Tell, Whose};
use crate::folder::{Scanned, Scanner};
use crate::known::Base;
use crate::local::Shelf;
use crate::protocol::Commit;
use crate::results::Captured;
use crate::resuming::Resuming;
use crate::snapshot::PauseGate;
use crate::snapshot::scan::now_ms;
use crate::upload::Stored;
use crate::{CommitError, committed, uncommitted};
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use muster_blobs::Store;
use muster_grading::names::save_number;
use muster_host::clock::boot_ms;
use muster_host::running_stderr;
use muster_model::jobs::checkpoint::SaveAnswer;
use muster_proto::tasks::{blocking, spawn};
use muster_saving::{
    Action, Committed, Event, Failure, Now, Records, Request, RequestId, ScanOrder, Summary, UploadOrder,
};
use muster_store::Precedence;
use muster_store::stoppable::with_flag;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

/// The time between two glances at the folder, while the machine wants them.
const GLANCE_EVERY: Duration = Duration::from_millis(50);

type Reply = oneshot::Sender<Result<Committed, Failure>>;

/// What the handle sends.
#[allow(clippy::large_enum_variant, reason = "a message lives for one step")]
pub(super) enum Message {
    Event(Event),
    /// The files of the checkpoint from which the attempt resumes.
    Resumed(Base),
    Start,
    Commit(Commit, Reply),
    /// These wait for [`Action::MaySignal`] and [`Action::EndGrace`].
    Stop(Event, oneshot::Sender<bool>),
    Grace(Event, oneshot::Sender<()>),
}

/// What the task is started with.
pub(super) struct Equipment {
    pub whose: Arc<Whose>,
    pub resuming: Arc<Resuming>,
    pub store: Store,
    pub tell: Arc<Tell>,
    /// Set with `checkpoint.local`.
    pub shelf: Option<Arc<Shelf>>,
    pub copy_metrics: Option<fn(&Path)>,
    pub is_over: Arc<AtomicBool>,
    pub inbox: mpsc::UnboundedReceiver<Message>,
    pub publisher: watch::Sender<Summary>,
}

/// The end of a job.
#[allow(clippy::large_enum_variant, reason = "it lives for one step")]
enum Done {
    Event(Event),
    Scanned(Scanned),
    Glanced { has_changed: bool },
    Uploaded(Result<Stored, CommitError>),
    Captured(io::Result<Captured>),
}

/// The work in progress.
#[derive(Default)]
struct Jobs {
    running: FuturesUnordered<BoxFuture<'static, Option<Done>>>,
    upload: Option<AbortHandle>,
    results_upload: Option<AbortHandle>,
    is_glancing: bool,
    /// The last of the writes to the local disk, which keep their order.
    chore: Option<JoinHandle<()>>,
}

/// Those who wait for an action.
#[derive(Default)]
struct Callers {
    commits: BTreeMap<RequestId, Reply>,
    requests: u64,
    stop: Option<oneshot::Sender<bool>>,
    grace: Option<oneshot::Sender<()>>,
}

struct Task {
    machine: muster_saving::Saver,
    with: Equipment,
    /// Until [`Message::Start`].
    records: Option<Records>,
    /// Where the program saves, and whether that is on a shared file system.
    folder: io::Result<PathBuf>,
    is_shared: bool,
    /// Set while the machine has a notice.
    precedence: Precedence,
    /// A thread has it during a scan.
    scanner: Arc<Mutex<Scanner>>,
    uploads: Uploads,
    results: ResultFiles,
    notes: GangNotes,
    jobs: Jobs,
    callers: Callers,
}

/// Runs until the handle is dropped.
pub(super) async fn run(with: Equipment) {
    let whose = with.whose.clone();
    let Ok(beginning) = blocking(move || whose.beginning()).await else { return };
    let mut task = Box::new(Task::new(with, beginning));
    loop {
        task.glance_if_wanted();
        let pause = task.machine.wake_ms().map(|at| Duration::from_millis(at.saturating_sub(boot_ms())));
        let event = tokio::select! {
            biased;
            message = task.with.inbox.recv() => match message {
                Some(message) => task.on_message(message),
                None => return,
            },
            Some(done) = task.jobs.running.next() => done.and_then(|done| task.on_done(done)),
            () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => Some(Event::Tick),
        };
        if let Some(event) = event {
            task.step(event).await;
        }
    }
}

impl Jobs {
    fn start(&mut self, job: impl Future<Output = Done> + Send + 'static) {
        self.running.push(Box::pin(job.map(Some)));
    }

    /// Starts an upload on its own task, because it needs the processor. After an abort, it has no answer.
    fn start_upload<T: Send + 'static>(
        &mut self,
        upload: impl Future<Output = Result<T, CommitError>> + Send + 'static,
        done: fn(Result<T, CommitError>) -> Done,
    ) -> AbortHandle {
        let (upload, handle) = abortable(AbortOnDropHandle::new(spawn(upload)));
        let answer = async move { Some(done(upload.await.ok()?.unwrap_or(Err(CommitError::Over)))) };
        self.running.push(Box::pin(answer));
        handle
    }

    fn add_chore(&mut self, chore: impl FnOnce() + Send + 'static) {
        let before = self.chore.take();
        self.chore = Some(spawn(async move {
            futures::future::OptionFuture::from(before).await;
            // A panic is in the log.
            let _ = blocking(chore).await;
        }));
    }
}

impl Task {
    fn new(mut with: Equipment, Beginning { setup, records, sent, folder }: Beginning) -> Self {
        let precedence = Precedence::default();
        with.store = with.store.with_precedence(precedence.clone());
        let pauses = PauseGate::default();
        let scanner =
            Scanner::new(with.whose.clone(), with.resuming.clone(), with.copy_metrics, pauses.clone());
        Self {
            machine: muster_saving::Saver::new(setup),
            folder,
            is_shared: records.folder.is_some_and(|folder| folder.is_shared),
            records: Some(records),
            precedence,
            scanner: Arc::new(Mutex::new(scanner)),
            uploads: Uploads::new(&with, sent),
            results: ResultFiles::new(&with, pauses),
            notes: GangNotes::new(&with),
            jobs: Jobs::default(),
            callers: Callers::default(),
            with,
        }
    }

    fn on_message(&mut self, message: Message) -> Option<Event> {
        match message {
            Message::Event(event) => {
                self.note(&event);
                Some(event)
            }
            Message::Resumed(base) => {
                if self.with.whose.spec.dir.is_some() && !self.with.whose.spec.is_local {
                    self.scanner.lock().restored = Some(base.clone());
                }
                self.uploads.begin_from(base);
                None
            }
            Message::Start => self.records.take().map(Event::Started),
            Message::Commit(commit, reply) => self.on_commit(commit, reply),
            Message::Stop(event, reply) => {
                self.callers.stop = Some(reply);
                Some(event)
            }
            Message::Grace(event, reply) => {
                self.callers.grace = Some(reply);
                Some(event)
            }
        }
    }

    /// Passes on what work in progress has to know.
    fn note(&self, event: &Event) {
        match event {
            Event::Deadline(at_ms) => self.precedence.set(at_ms.is_some()),
            Event::Exited(_) | Event::Abandoned => self.uploads.facts.exited.cancel(),
            Event::Verdict { answer: SaveAnswer::Committed { .. }, .. } => {
                self.with.shelf.iter().for_each(|shelf| shelf.changed.notify_one());
            }
            _ => {}
        }
    }

    fn on_commit(&mut self, commit: Commit, reply: Reply) -> Option<Event> {
        if let Err(error) = self.check_path(Path::new(&commit.path)) {
            let _ = reply.send(Err(error.into()));
            return None;
        }
        self.callers.requests += 1;
        let id = RequestId(self.callers.requests);
        self.callers.commits.insert(id, reply);
        let timeout_ms = u64::try_from(commit.within().as_millis()).unwrap_or(u64::MAX);
        let Commit { path, step, single, .. } = commit;
        Some(Event::Requested(Request { id, path, step, is_single: single, timeout_ms }))
    }

    /// With `checkpoint.dir`, the whole folder is committed, so the path must be in it.
    fn check_path(&self, path: &Path) -> Result<(), CommitError> {
        let Some(dir) = &self.with.whose.spec.dir else { return Ok(()) };
        match &self.folder {
            Err(error) => {
                Err(CommitError::Read { path: path.into(), source: io::Error::other(error.to_string()) })
            }
            Ok(folder) if path.is_absolute() && !path.starts_with(folder) => {
                Err(CommitError::BesideFolder { path: path.into(), dir: dir.to_string() })
            }
            Ok(_) => Ok(()),
        }
    }

    fn on_done(&mut self, done: Done) -> Option<Event> {
        Some(match done {
            Done::Glanced { has_changed } => {
                self.jobs.is_glancing = false;
                return has_changed.then_some(Event::FolderChanged);
            }
            Done::Event(event) => event,
            Done::Scanned(scanned) => Event::Scanned(self.uploads.on_scanned(scanned)),
            Done::Uploaded(stored) => Event::Uploaded(self.uploads.on_uploaded(stored)),
            Done::Captured(captured) => Event::Captured(self.results.on_captured(captured)),
        })
    }

    async fn step(&mut self, event: Event) {
        let actions = self.machine.step(Now { ms: boot_ms(), wall_ms: now_ms() }, event);
        // A caller that gets an answer finds the summary up to date, but the end is announced only after the clean-up.
        let mut summary = self.machine.summary();
        let is_closing = actions.iter().any(|action| matches!(action, Action::Close { .. }));
        let ending = summary.ending.take_if(|_| is_closing);
        self.with.publisher.send_replace(summary);
        actions.into_iter().for_each(|action| self.perform(action));
        self.uploads.release_unused();
        if ending.is_some() {
            futures::future::OptionFuture::from(self.jobs.chore.take()).await;
            self.with.publisher.send_modify(|summary| summary.ending = ending);
        }
    }

    fn perform(&mut self, action: Action) {
        let whose = self.with.whose.clone();
        let Self { jobs, uploads, results, notes, callers, with, .. } = self;
        // A caller may have stopped waiting for its answer.
        match action {
            Action::Scan(order) => self.scan(order),
            Action::Look => jobs.start(async move {
                let written = blocking(move || uncommitted::last_write_ms(&whose.dir)).await;
                Done::Event(Event::Looked(written.ok().flatten()))
            }),
            Action::Upload(order) => self.upload(order),
            Action::AbortUpload => jobs.upload.take().iter().for_each(AbortHandle::abort),
            Action::Report(saved) => (with.tell)(whose.token, Report::Saved(saved)),
            Action::Settle { address, is_new, kept } => uploads.settle(address, is_new, kept),
            Action::Forget(address) => uploads.forget(address),
            Action::RecordPath { path, step } => committed::record(&whose.root, &path, uploads.mark, step),
            Action::RecordSnapshot { snapshot, newest, is_complete } => {
                jobs.add_chore(uploads.record(&snapshot, newest, is_complete));
            }
            Action::RecordCancel => record_cancel(&whose),
            Action::NoteSave(name) => with.resuming.note_save(save_number(&name)),
            Action::Reply { request, result } => {
                if let Err(error) = &result {
                    tracing::info!(token = %whose.token, %error, "no checkpoint");
                }
                let _ = callers.commits.remove(&request).map(|reply| reply.send(result));
            }
            Action::NoteGivenUp => with.store.given_up().add(format!("a checkpoint of job {}", whose.at.job)),
            Action::Capture { order, is_spoiled } => {
                jobs.start(results.capture(order, is_spoiled).map(Done::Captured));
            }
            Action::UploadResults(serial) => {
                let done = |stored: Result<_, CommitError>| {
                    Done::Event(Event::ResultsUploaded(stored.map_err(results::failure_of)))
                };
                jobs.results_upload = Some(jobs.start_upload(results.upload(serial), done));
            }
            Action::AbortResultsUpload => jobs.results_upload.take().iter().for_each(AbortHandle::abort),
            Action::ReportResults(report) => (with.tell)(whose.token, Report::Results(report)),
            Action::CollectResults { reported, kept } => results.collect(reported, kept),
            Action::ReadNotes { topic, ranks } => {
                jobs.start(notes.clone().read(topic, ranks).map(Done::Event))
            }
            Action::WriteNote(note) => jobs.start(notes.clone().write(note).map(Done::Event)),
            Action::Hint(hint) => self.hint(hint),
            Action::MaySignal { has_waited } => drop(callers.stop.take().map(|reply| reply.send(has_waited))),
            Action::EndGrace => drop(callers.grace.take().map(|reply| reply.send(()))),
            Action::Close { stored_scan } => self.close(stored_scan),
        }
    }

    fn scan(&mut self, order: ScanOrder) {
        let scanner = self.scanner.clone();
        let facts = self.uploads.facts.clone();
        let is_over = self.with.is_over.clone();
        let scanning = blocking(move || with_flag(is_over, || scanner.lock().scan(&order, facts)));
        self.jobs
            .start(async { Done::Scanned(scanning.await.unwrap_or_else(|error| Scanned::failed(&error))) });
    }

    fn glance_if_wanted(&mut self) {
        if self.jobs.is_glancing || !self.machine.wants_glances() {
            return;
        }
        self.jobs.is_glancing = true;
        let scanner = self.scanner.clone();
        self.jobs.start(async move {
            tokio::time::sleep(GLANCE_EVERY).await;
            // A scan may have begun meanwhile.
            let glanced =
                blocking(move || scanner.try_lock().is_some_and(|mut scanner| scanner.glance())).await;
            Done::Glanced { has_changed: glanced.unwrap_or(false) }
        });
    }

    fn upload(&mut self, order: UploadOrder) {
        if let Some(hint) = self.uploads.warning_of_old_saves(&order) {
            self.hint(hint);
        }
        self.jobs.upload = Some(self.jobs.start_upload(self.uploads.upload(order), Done::Uploaded));
    }

    fn hint(&mut self, hint: String) {
        let whose = self.with.whose.clone();
        tracing::warn!(token = %whose.token, hint, "a task gets a hint about its saves");
        // The log of the ended task has the reason for its last save.
        tokio::task::spawn_blocking(move || {
            drop(running_stderr::write(&whose.processes, &format!("[muster] {hint}")))
        });
    }

    /// Removes all copies, once the threads that make them have stopped.
    fn close(&mut self, stored_scan: Option<u64>) {
        self.with.is_over.store(true, Ordering::Relaxed);
        let whose = self.with.whose.clone();
        // A shared file system may not answer, and the worker has put nothing there.
        let scanner = (!self.is_shared).then(|| self.scanner.clone());
        let release_results = self.results.close();
        self.jobs.add_chore(move || {
            if whose.spec.watch.is_some() {
                committed::forget_older(&whose.root, whose.spec.keep);
            }
            scanner.iter().for_each(|scanner| scanner.lock().close(stored_scan));
            release_results();
        });
    }
}

fn record_cancel(whose: &Whose) {
    if let Err(error) = std::fs::File::create_new(whose.cancel_mark())
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        tracing::debug!(token = %whose.token, %error, "cannot record the cancel of an attempt");
    }
}
