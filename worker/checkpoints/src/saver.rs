//! Commits the checkpoints of one attempt, one at a time, in the order of the requests.
//!
//! A commit ends when the log has decided on it, even if the requesting connection ends earlier. A
//! restarted agent continues an interrupted commit: the uploaded files of the step are listed in
//! `attempts/TOKEN/sent`, and the manifest is in the store.

use crate::collect::Garbage;
use crate::folder::Folder;
use crate::folder::place::SavesRecord;
use crate::known::Base;
use crate::listing::Listing;
use crate::local::Shelf;
use crate::manifest::Of;
use crate::patience::Patience;
use crate::protocol::Commit;
use crate::rhythm::Rhythm;
use crate::sent::Sent;
use crate::uncommitted::Looks;
use crate::upload::{Have, Stored, What, store_checkpoint};
use crate::{CommitError, committed};
use muster_blobs::Store;
use muster_grading::{Habits, Manner};
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::clock::boot_ms;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Checkpoint, SaveAnswer, Saved};
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::grade::{Grade, StepSource};
use muster_model::training::protection::Mark;
use muster_model::values::backoff::Backoff;
use muster_model::workers::instruction::ResumeOrder;
use muster_store::Precedence;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// First and maximum delay before a retry if the store does not answer. The delay doubles.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(10);
/// Maximum number of verdicts that are kept until a commit reads them. The oldest are dropped.
const VERDICTS_MAX: usize = 16;
/// Time limit for removing unneeded objects after a commit. The next commit continues the removal.
const COLLECT_PATIENCE: Duration = Duration::from_secs(60);

/// Tells the agent that a rank has stored a checkpoint.
pub type Tell = Box<dyn Fn(Token, Saved) + Send + Sync>;

/// The attempt whose checkpoints are committed.
#[derive(Debug, Clone)]
pub struct Whose {
    pub at: IndexRef,
    /// The attempt's number.
    pub attempt: u32,
    pub token: Token,
    pub rank: u32,
    pub spec: CheckpointSpec,
    /// The step from which the attempt resumed.
    pub resumed: Option<u64>,
    /// The highest step of all kept checkpoints of the index at the start, also of skipped ones.
    pub highest_kept: Option<u64>,
    /// The attempt's directory, and its checkpoint directory.
    pub root: PathBuf,
    pub dir: PathBuf,
    pub processes: AttemptProcesses,
}

impl Whose {
    /// The pattern that this rank watches. With `checkpoint.single`, only rank 0 has one.
    pub(crate) fn pattern(&self) -> Option<&str> {
        self.spec.watch.as_deref().filter(|_| self.rank == 0 || !self.spec.is_single)
    }
}

/// A save that the worker has found by itself.
#[derive(Debug)]
pub(crate) struct FoundSave {
    pub listing: Arc<Listing>,
    pub revision: u32,
    pub grade: Grade,
    /// When the program finished it. The checkpoint lacks the work since then.
    pub written: SystemTime,
    /// It is a complete save, and so a sign of life. Logs and rows are not.
    pub is_save: bool,
}

/// The committer of one attempt.
pub struct Saver {
    pub whose: Whose,
    pub(crate) store: Store,
    tell: Arc<Tell>,
    pub(crate) copy_metrics: Option<fn(&std::path::Path)>,
    state: tokio::sync::Mutex<Option<State>>,
    /// The checkpoint from which the attempt resumed, until the first commit takes it.
    resumed: Mutex<Option<Base>>,
    /// The same for a folder, until the first look takes it.
    pub(crate) folder_base: Mutex<Option<Base>>,
    garbage: tokio::sync::Mutex<Garbage>,
    /// Objects were stored that will not be committed.
    pub(crate) has_left: AtomicBool,
    /// Verdicts by step and revision that no commit has read yet.
    verdicts: Mutex<BTreeMap<(u64, u32), SaveAnswer>>,
    answered: Notify,
    /// What the last stored checkpoint lacks, and its step.
    warnings: Mutex<(u64, Vec<String>)>,
    /// The same for the newest watched checkpoint, as a line for the log of the task.
    pub(crate) lacks: Mutex<Option<String>>,
    /// The current obstacle of the commit in progress, for its error message.
    pub(crate) waits_for: Mutex<String>,
    /// The last upload failed because the store cannot be used.
    pub(crate) lacks_store: AtomicBool,
    commits: TaskTracker,
    /// Held for reading while the files of a commit are stored.
    storing: tokio::sync::RwLock<()>,
    /// These are not those of a save.
    is_adding: AtomicBool,
    /// There was a request to commit. Without `checkpoint.watch`, the program made it.
    pub(crate) has_asked: AtomicBool,
    /// The looks for saves that nothing commits.
    pub(crate) looks: Mutex<Looks>,
    /// Cancelled when the attempt ends: no commit starts or waits any more.
    pub(crate) over: CancellationToken,
    /// The same for the threads that copy its files.
    pub(crate) is_over: Arc<AtomicBool>,
    /// The attempt has begun to take the files of its checkpoint.
    pub(crate) has_restored: AtomicBool,
    /// Cancelled when the stash has the files of the ended attempt, or will not get them.
    pub(crate) stashed: CancellationToken,
    /// Stops only the watch.
    pub(crate) unwatched: CancellationToken,
    pub(crate) is_watched: AtomicBool,
    /// The watch of `checkpoint.dir` or `checkpoint.watch`.
    pub(crate) folder: Folder,
    /// When the task was asked to stop.
    pub(crate) stopped: Mutex<Option<SystemTime>>,
    /// When its last process had ended.
    pub(crate) ended: Mutex<Option<SystemTime>>,
    /// See [`Saver::set_failed`].
    pub(crate) has_failed: AtomicBool,
    /// Boot time (ms) of the last commit. 0 before the first.
    saved_at: AtomicU64,
    pub(crate) rhythm: Mutex<Rhythm>,
    pub(crate) patience: Patience,
    /// Set while the machine has a notice.
    precedence: Precedence,
    /// What the log of the task still has to say about its resume.
    pub(crate) resume_note: Mutex<Option<String>>,
    pub(crate) has_tried_note: AtomicBool,
    /// What the program does with its checkpoint.
    pub resuming: Arc<crate::resuming::Resuming>,
    /// Set with `checkpoint.local`.
    pub(crate) shelf: Option<Arc<Shelf>>,
}

struct State {
    sent: Mutex<Sent>,
    /// The newest kept checkpoint, if known, and those without a verdict.
    bases: Vec<Base>,
    /// The newest step of the index, and the last revision of it that this agent has seen committed.
    newest: Option<u64>,
    revision: u32,
    /// How long the last save without a retry took, ms. 0 before the first.
    usual_ms: u64,
}

impl std::fmt::Debug for Saver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Saver").field(&self.whose).finish()
    }
}

impl Saver {
    pub(crate) fn new(whose: Whose, store: &Store, tell: Arc<Tell>) -> Self {
        let precedence = Precedence::default();
        Self {
            whose,
            store: store.with_precedence(precedence.clone()),
            tell,
            copy_metrics: None,
            state: tokio::sync::Mutex::default(),
            resumed: Mutex::default(),
            folder_base: Mutex::default(),
            garbage: tokio::sync::Mutex::default(),
            has_left: AtomicBool::new(false),
            verdicts: Mutex::default(),
            answered: Notify::new(),
            warnings: Mutex::default(),
            lacks: Mutex::default(),
            waits_for: Mutex::default(),
            lacks_store: AtomicBool::new(false),
            commits: TaskTracker::new(),
            storing: tokio::sync::RwLock::default(),
            is_adding: AtomicBool::new(false),
            has_asked: AtomicBool::new(false),
            looks: Mutex::default(),
            over: CancellationToken::new(),
            is_over: Arc::default(),
            has_restored: AtomicBool::new(false),
            stashed: CancellationToken::new(),
            unwatched: CancellationToken::new(),
            is_watched: AtomicBool::new(false),
            folder: Folder::default(),
            stopped: Mutex::default(),
            ended: Mutex::default(),
            has_failed: AtomicBool::new(false),
            saved_at: AtomicU64::new(0),
            rhythm: Mutex::default(),
            patience: Patience::new(),
            precedence,
            resume_note: Mutex::default(),
            has_tried_note: AtomicBool::new(false),
            resuming: Arc::default(),
            shelf: None,
        }
    }

    /// Records the checkpoint from which the attempt resumes.
    pub(crate) fn begins_from(&self, resume: &ResumeOrder, base: Base, habits: Option<&Habits>) {
        SavesRecord::begin(&self.whose.root, habits);
        // A manifest cannot name the files of another job.
        if resume.origin.is_some() {
            return;
        }
        if self.whose.spec.dir.is_some() {
            self.folder.resumes(resume.step, resume.doubt.as_ref());
            *self.folder_base.lock() = (!self.whose.spec.is_local).then(|| base.clone());
        }
        *self.resumed.lock() = Some(base);
    }

    /// Whether a checkpoint can be replaced by another one of the same step.
    pub(crate) fn has_revisions(&self) -> bool {
        !self.whose.spec.is_local
    }

    /// Handles the log's verdict on a step.
    pub fn answer(&self, step: u64, revision: u32, verdict: SaveAnswer) {
        if verdict == SaveAnswer::Waits {
            self.folder.awaits(step, revision);
        }
        if let SaveAnswer::Committed { kept } = &verdict {
            let own = kept.iter().find(|it| it.token == self.whose.token && it.step == step);
            if revision == 0 && own.is_none_or(|own| own.grade.doubt.is_none()) {
                self.on_saved(step);
            }
            if let Some(shelf) = &self.shelf {
                shelf.changed.notify_one();
            }
        }
        let mut verdicts = self.verdicts.lock();
        verdicts.insert((step, revision), verdict);
        // A rank gets the verdicts on all steps of its gang, even if it commits none itself.
        if verdicts.len() > VERDICTS_MAX {
            verdicts.pop_first();
        }
        drop(verdicts);
        self.answered.notify_one();
    }

    fn on_saved(&self, step: u64) {
        self.saved_at.store(boot_ms(), Ordering::Relaxed);
        self.rhythm.lock().committed(step, Instant::now());
        self.note_advance();
    }

    /// Boot time (ms) of the last commit of a complete save.
    pub fn saved_at(&self) -> Option<u64> {
        Some(self.saved_at.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// Whether the files of a save are being stored. The wait for other ranks does not count.
    pub fn is_storing(&self) -> bool {
        self.is_uploading() && !self.is_adding.load(Ordering::Relaxed)
    }

    /// The same for any commit.
    pub(crate) fn is_uploading(&self) -> bool {
        self.storing.try_write().is_err()
    }

    /// Ends all commits, because the attempt's checkpoints are no longer needed.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.over.cancel();
        self.unwatched.cancel();
    }

    /// Sets the boot time (ms) from which on the machine may be gone, or removes it. The commits of
    /// an ended attempt end then, and until then its uploads go first, and are tried more often.
    pub fn set_gone_at(&self, at: Option<u64>) {
        let left = at.map(|at| Duration::from_millis(at.saturating_sub(boot_ms())));
        self.precedence.set(at.is_some());
        self.patience.set_gone_at(left.and_then(|left| Instant::now().checked_add(left)));
    }

    /// The task is asked to stop. A file that it is writing at this moment may stay incomplete.
    pub fn set_stopped(&self, at: SystemTime) {
        *self.stopped.lock() = Some(at);
    }

    /// The last process of the attempt ended at this wall time, ms.
    pub fn set_ended(&self, wall_ms: u64) {
        *self.ended.lock() = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(wall_ms));
        // The worker itself reads the outputs now.
        self.resuming.conclude();
    }

    /// The task has failed by itself. The other ranks of a gang may wait for this one, so its end does
    /// not wait for their saves.
    pub fn set_failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Whether the end of the attempt must wait for a commit, or for a line in its log.
    pub fn is_busy(&self) -> bool {
        let commits = !self.commits.is_empty() || self.is_watched.load(Ordering::Relaxed);
        !self.over.is_cancelled() && (commits || self.resume_note.lock().is_some())
    }

    /// Handles the end of the attempt's last process: waits for the commits in progress, and
    /// stores the watched saves as the task has left them. This takes at most
    /// `within` while coordinators and store answer, and ends when the machine may be gone. Returns
    /// whether there was enough time.
    pub async fn finish(self: &Arc<Self>, manner: Manner, within: Duration) -> bool {
        self.unwatched.cancel();
        let work = async {
            Box::pin(self.finish_folder(manner)).await;
            self.commits.close();
            self.commits.wait().await;
            if self.whose.spec.watch.is_some() {
                committed::forget_older(&self.whose.root, self.whose.spec.keep);
            }
        };
        let is_over = tokio::select! {
            biased;
            () = work => true,
            () = self.patience.over(within) => {
                let why = self.waits_for.lock().clone();
                tracing::warn!(token = %self.whose.token, why,
                    "a checkpoint was not committed before the end of its attempt");
                self.note_given_up();
                false
            }
        };
        self.end();
        self.release_folder().await;
        is_over
    }

    /// Why the last commit of the ended attempt was given up, for the log of its task.
    pub fn why_late(&self) -> Option<String> {
        let why = self.waits_for.lock().clone();
        (!why.is_empty()).then(|| format!("the last checkpoint was not committed in time: {why}"))
    }

    /// Commits a checkpoint and returns when the log has recorded it. The commit continues if the
    /// caller stops waiting.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn commit(self: &Arc<Self>, ask: Commit) -> Result<u64, CommitError> {
        let has_folder = self.whose.spec.dir.is_some();
        self.has_asked.fetch_or(!has_folder, Ordering::Relaxed);
        let (answer, answered) = tokio::sync::oneshot::channel();
        let saver = self.clone();
        self.commits.spawn(async move {
            let done = if has_folder {
                Box::pin(saver.commit_folder(&ask)).await
            } else {
                saver.commit_in_time(&ask, None).await
            };
            if let Err(error) = &done {
                tracing::info!(token = %saver.whose.token, step = ask.step, %error, "no checkpoint");
            }
            let _ = answer.send(done);
        });
        answered.await.unwrap_or(Err(CommitError::Over))
    }

    /// Commits on the caller's own task, so that the commit ends with the caller.
    #[cfg(test)]
    pub(crate) async fn commit_here(self: &Arc<Self>, ask: Commit) -> Result<u64, CommitError> {
        self.commit_in_time(&ask, None).await
    }

    /// `found`: the files to commit in place of those at the path.
    pub(crate) async fn commit_in_time(
        self: &Arc<Self>,
        ask: &Commit,
        found: Option<&FoundSave>,
    ) -> Result<u64, CommitError> {
        let within = ask.within();
        tokio::select! {
            done = self.commit_now(ask, found, Instant::now() + within) => done,
            () = self.over.cancelled() => Err(CommitError::Over),
            () = self.patience.timeout(within) => {
                self.note_given_up();
                let why = std::mem::take(&mut *self.waits_for.lock());
                let why = if why.is_empty() { "another commit of the task is running".to_owned() } else { why };
                Err(CommitError::Late { seconds: within.as_secs(), why })
            }
        }
    }

    /// `end`: when the commit times out.
    async fn commit_now(
        self: &Arc<Self>,
        ask: &Commit,
        found: Option<&FoundSave>,
        end: Instant,
    ) -> Result<u64, CommitError> {
        let mut guard = self.state.lock().await;
        let state = guard.get_or_insert_with(|| self.begin());
        // 1. Handle verdicts that arrived after their commit had ended.
        let late = std::mem::take(&mut *self.verdicts.lock());
        for ((step, revision), verdict) in late {
            drop(self.settle(state, step, revision, verdict));
        }
        // 2. Steps can only increase. A repeated commit of the newest own step is allowed.
        let step = ask.step;
        let revision = found.map_or(0, |found| found.revision);
        let is_own = revision > 0 || state.sent.lock().committed() == Some(step);
        if let Some(newest) = state.newest.filter(|newest| step < *newest || (step == *newest && !is_own)) {
            return Err(CommitError::StepBack { step, newest });
        }
        // 3. Store the checkpoint, however long that takes.
        self.patience.answered();
        self.is_adding.store(found.is_some_and(|found| !found.is_save), Ordering::Relaxed);
        let uploading = self.patience.uploading();
        let stored = self.store(state, ask, found, end).await;
        drop(uploading);
        let (stored, took_ms) = stored?;
        let mark = stored.mark;
        *self.warnings.lock() = (step, stored.warnings);
        // The warnings of a watched checkpoint are shown as what it lacks.
        if let Some(why) = stored.part.copies.fallback.filter(|_| !self.whose.spec.is_watched()) {
            self.warnings.lock().1.push(format!("the commit has waited for the store, because {why}"));
        }
        // 4. Report the checkpoint to the log. From here on, it may be the newest kept one.
        if state.bases.iter().all(|base| !self.is_own(base, step, revision)) {
            state.bases.push(stored.base);
        }
        self.wait_for("the coordinators have not answered yet");
        let single = ask.single || self.whose.spec.is_single;
        let stated = Grade { step_source: StepSource::Program, ..Grade::default() };
        let saved = Saved {
            step,
            part: stored.part,
            single,
            took_ms,
            mark: Mark { lag_ms: found.map_or(0, |found| self.lag_ms(found)), ..Mark::default() },
            grade: found.map_or(stated, |found| found.grade.clone()),
            scores: None,
            results: Default::default(),
        };
        (self.tell)(self.whose.token, saved);
        loop {
            self.patience.asked();
            let verdict = self.verdicts.lock().remove(&(step, revision));
            if verdict.is_some() {
                self.patience.answered();
            }
            match verdict {
                None => self.answered.notified().await,
                Some(SaveAnswer::Waits) => {
                    self.wait_for("the other ranks of the gang have not stored this step")
                }
                Some(verdict) => {
                    if let SaveAnswer::Committed { kept } = &verdict
                        && let [.., before, new] = &kept[..]
                        && new.parts.iter().all(|part| part.files == 0)
                        && before.size() > 0
                    {
                        let text = format!(
                            "step {step} has no files, unlike step {}; the next attempt resumes without them",
                            before.step
                        );
                        self.warnings.lock().1.push(text);
                    }
                    self.settle(state, step, revision, verdict)?;
                    match found {
                        Some(found) if found.is_save && revision > 0 => self.on_saved(step),
                        Some(_) => {}
                        None => committed::record(&self.whose.root, &ask.path, mark, step),
                    }
                    return Ok(step);
                }
            }
        }
    }

    /// The run time of the program since a save. A program that commits by itself waits for that, and has none.
    fn lag_ms(&self, found: &FoundSave) -> u64 {
        let until = self.ended.lock().unwrap_or_else(SystemTime::now);
        // The clock may have been set back.
        let lag = until.duration_since(found.written).unwrap_or_default();
        u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)
    }

    fn is_own(&self, base: &Base, step: u64, revision: u32) -> bool {
        base.token == self.whose.token && base.step == step && base.revision == revision
    }

    /// Retries until the checkpoint is stored, or until an error is not temporary. Also returns how
    /// long a save takes, ms. An eviction skips a save that does not fit, so the time of an outage
    /// must not count. After a retry, only the last try counts, but at least the time of an earlier
    /// save, because the tries before may have uploaded most of the files.
    async fn store(
        &self,
        state: &mut State,
        ask: &Commit,
        found: Option<&FoundSave>,
        end: Instant,
    ) -> Result<(Stored, u64), CommitError> {
        let Whose { at, attempt, token, rank, dir, .. } = &self.whose;
        let of = Of {
            at: *at,
            token: *token,
            rank: *rank,
            step: ask.step,
            revision: found.map_or(0, |it| it.revision),
        };
        let held = found.map(|found| &found.listing);
        let what = What { of, attempt: *attempt, dir, path: Path::new(&ask.path), held };
        let _storing = self.storing.read().await;
        state.sent.lock().begin(ask.step);
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
        let mut is_retry = false;
        self.wait_for("the upload has not finished");
        loop {
            let started = Instant::now();
            // The store may never get the files of an earlier local checkpoint.
            let bases = if self.whose.spec.is_local { &[][..] } else { &state.bases[..] };
            let stored = match &self.shelf {
                Some(shelf) => Box::pin(shelf.save(what, &state.sent)).await,
                None => store_checkpoint(&self.store, what, Have { sent: &state.sent, bases }).await,
            };
            match stored {
                Err(error) if self.outlasts(&error) => {
                    tracing::warn!(%token, step = ask.step, %error,
                        "cannot upload a checkpoint to the store; retrying");
                    self.wait_for(&error.to_string());
                    self.lacks_store.store(true, Ordering::Relaxed);
                    self.patience.set_lacks_store(true);
                    self.patience.pause(backoff.next_pause(), end).await;
                    is_retry = true;
                }
                Err(error) => {
                    self.has_left.store(true, Ordering::Relaxed);
                    return Err(error);
                }
                Ok(stored) => {
                    self.lacks_store.store(false, Ordering::Relaxed);
                    let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                    if is_retry {
                        return Ok((stored, took_ms.max(state.usual_ms)));
                    }
                    state.usual_ms = took_ms;
                    return Ok((stored, took_ms));
                }
            }
        }
    }

    /// Applies the log's verdict on a step.
    fn settle(
        self: &Arc<Self>,
        state: &mut State,
        step: u64,
        revision: u32,
        verdict: SaveAnswer,
    ) -> Result<(), CommitError> {
        match verdict {
            SaveAnswer::Waits => Ok(()),
            // An answer can be repeated after a later one.
            SaveAnswer::Committed { .. } if (Some(step), revision) < (state.newest, state.revision) => Ok(()),
            SaveAnswer::Refused(why) => {
                let is_newest = (Some(step), revision) == (state.newest, state.revision);
                state.bases.retain(|base| is_newest || !self.is_own(base, step, revision));
                Err(CommitError::Refused(why))
            }
            SaveAnswer::Committed { kept } => {
                let is_new = (Some(step), revision) > (state.newest, state.revision);
                state.bases.retain(|base| self.is_own(base, step, revision));
                state.newest = Some(step);
                state.revision = revision;
                let mut sent = state.sent.lock();
                if is_new || sent.committed() < Some(step) {
                    sent.commit(step);
                }
                self.collect(kept);
                Ok(())
            }
        }
    }

    /// Removes old checkpoints in parallel to the commits. It never removes an object that a commit
    /// needs.
    fn collect(self: &Arc<Self>, kept: Vec<Checkpoint>) {
        // Rank 0 does this for all ranks. After a local commit, the upload does.
        if self.whose.rank > 0 || kept.last().is_some_and(|newest| !newest.is_stored()) {
            return;
        }
        let saver = self.clone();
        muster_proto::tasks::spawn(async move {
            let mut garbage = saver.garbage.lock().await;
            if saver.has_left.swap(false, Ordering::Relaxed) || saver.whose.spec.is_local {
                garbage.left();
            }
            let collecting = garbage.collect(&saver.store, saver.whose.at, &kept);
            let (token, collected) =
                (saver.whose.token, tokio::time::timeout(COLLECT_PATIENCE, collecting).await);
            match collected {
                Ok(Ok(objects)) => tracing::debug!(%token, objects, "old checkpoints removed"),
                Ok(Err(error)) => tracing::warn!(%token, %error,
                    "cannot remove old checkpoints yet; retrying later"),
                Err(_) => tracing::warn!(%token, "some old checkpoints are not removed yet; retrying later"),
            }
        });
    }

    fn begin(&self) -> State {
        let sent = Sent::load(&self.whose.root);
        State {
            newest: self.whose.resumed.max(sent.committed()),
            revision: 0,
            bases: self.resumed.lock().take().into_iter().collect(),
            sent: Mutex::new(sent),
            usual_ms: 0,
        }
    }

    /// What the newest watched checkpoint lacks. No command has printed that for the user.
    pub fn lacks(&self) -> Option<String> {
        self.lacks.lock().clone()
    }

    /// Takes the warnings about the checkpoint of a step.
    pub(crate) fn warnings(&self, step: u64) -> Vec<String> {
        let mut warnings = self.warnings.lock();
        if warnings.0 == step { std::mem::take(&mut warnings.1) } else { Vec::new() }
    }

    /// A commit was given up. The coordinators only list those that the store prevented.
    fn note_given_up(&self) {
        if self.lacks_store.load(Ordering::Relaxed) {
            self.store.given_up().add(format!("a checkpoint of job {}", self.whose.at.job));
        }
    }

    /// Why a commit ended with this error. The end of the attempt is no reason by itself: the
    /// commit was waiting for something.
    pub(crate) fn why_over(&self, error: &CommitError) -> String {
        let why = self.waits_for.lock().clone();
        if matches!(error, CommitError::Over) && !why.is_empty() { why } else { error.to_string() }
    }

    fn wait_for(&self, what: &str) {
        what.clone_into(&mut self.waits_for.lock());
    }

    /// The files of the newest committed step, if this agent has stored or downloaded them.
    pub(crate) async fn newest_files(&self) -> Option<Base> {
        let state = self.state.lock().await;
        let state = state.as_ref()?;
        state.bases.iter().rev().find(|base| Some(base.step) == state.newest).cloned()
    }

    /// The same as [`Self::newest`], if no commit is in progress.
    pub(crate) fn committed_step(&self) -> Option<u64> {
        self.state.try_lock().ok()?.as_ref()?.newest
    }

    /// The newest step that is known to be committed.
    pub(crate) async fn newest(&self) -> Option<u64> {
        self.state.lock().await.get_or_insert_with(|| self.begin()).newest
    }
}
