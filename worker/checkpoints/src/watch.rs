//! `checkpoint.watch`: commits checkpoints that have not changed for a while. This supports
//! frameworks whose code cannot be changed to commit them.
//!
//! A checkpoint is everything that changes between two quiet times, or what has the same number in its
//! names. While the task runs, it is complete as soon as none of its files is open for writing, and one of
//! these proves it: the program has begun the next save, the last save had the same files, or nothing has
//! changed for `settle`. If it changes later, it is committed again. A stop waits for this, if there is
//! time.
//!
//! After the last process has ended, nothing changes any more, so nothing has to settle. The last
//! checkpoint is then complete if the task did not end while it was writing a file, and if the
//! checkpoints before had no more files. Files that are recognized as torn are never committed.

mod awaited;
mod ending;
mod endless;
pub(crate) mod formats;
mod found;
mod full_disk;
pub(crate) mod group;
mod lacking;
#[cfg(test)]
mod layouts_test;
pub(crate) mod links;
pub(crate) mod looks;
pub(crate) mod names;
mod numbering;
mod pace;
pub(crate) mod pickle;
mod pointers;
pub(crate) mod reason;
pub(crate) mod remembered;
mod resumed;
mod rewrites;
pub(crate) mod roles;
#[cfg(test)]
mod saves_test;
mod seen;
#[cfg(test)]
mod seen_test;
mod silent_rank;
mod spare;
mod stalled;
mod torch;
pub(crate) mod torn;
mod torn_files;
pub(crate) mod uncommitted;
mod unfinished;
#[cfg(test)]
mod upload_test;
mod whole_copy;

use crate::protocol::{Commit, TIMEOUT, TIMEOUT_MAX};
use crate::saver::{Saver, Whose};
use crate::watch::names::STEP_MAX;
use crate::{CommitError, committed};
use links::{GROUP, Part, SPARE};
use muster_model::jobs::checkpoint::Sha256;
use muster_model::sort::Order;
use muster_proto::supervise;
use names::Pattern;
pub(crate) use numbering::{ends_of, number_in_folder};
use pace::Pace;
use seen::{Due, End, Seen};
use spare::Copied;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::task::JoinError;
use tokio::time::Instant;
use whole_copy::WHOLE_COPIES;

/// An upload is given up only if it is slower than this, bytes/s. Otherwise, a large file would be
/// uploaded again and again, and never be committed.
const SLOWEST: u64 = 10 << 20;

/// When a watch commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// The task runs.
    Running,
    /// All its processes have ended. `complete`: none of them died while it was saving.
    Ended { complete: bool },
}

/// The watch of one attempt.
#[derive(Debug)]
pub(crate) struct Watch {
    pattern: Pattern,
    settle: Duration,
    /// All ranks must commit the same step, so it can only come from the name.
    is_gang: bool,
    seen: Seen,
    rewrites: Arc<rewrites::Rewrites>,
    /// Checkpoints of an earlier agent may exist.
    is_first: bool,
    has_committed: bool,
    /// Whether anything has ever matched the pattern.
    has_found: bool,
    pace: Pace,
    /// The program has written into a file during its upload.
    is_overwritten: bool,
    /// A copy of the newest save, while an earlier one waits to be committed.
    spare: Option<Copied>,
    /// The hint in the log of the task that nothing can be committed.
    hint: Option<String>,
    /// The first step that this rank has tried to commit.
    first_tried: Option<u64>,
    /// When to look for files that the pattern does not match.
    search_at: Option<Instant>,
    /// Such a file, which the last search has found.
    unmatched: Option<String>,
    /// Texts with the file that each names, which the program has removed for good.
    given_up: BTreeSet<(String, String)>,
    /// A step that the store or the log has already.
    taken: Option<u64>,
    /// When the task was asked to stop, or was ended without that.
    stopped: Option<SystemTime>,
    /// When the last process had ended. What was not complete then does not become so while the end
    /// waits for another commit.
    ended: Option<Instant>,
    /// What is known about the end of the task.
    end: End,
    /// The files of the next checkpoint, and whether their formats show their ends.
    ends: Vec<(String, bool)>,
    /// A file that was torn at the end of the task.
    torn: Option<String>,
    /// The last save that could not be committed, and the reason.
    failure: Option<(String, String)>,
    lacking: Option<lacking::Lacking>,
    /// The program saves on request, see `checkpoint.every`.
    is_requested: bool,
    resuming: Arc<crate::Resuming>,
}

/// The files of a checkpoint, with what identifies their content.
pub(crate) type Parts = Vec<(String, Sha256)>;

/// The next checkpoint to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Next {
    due: Due,
    /// Its files are the copies in [`SPARE`], because the program has overwritten them.
    is_copied: bool,
}

impl Watch {
    fn new(pattern: &str, whose: &Whose) -> Result<Self, globset::Error> {
        let settle = Duration::from_millis(whose.spec.settle_ms);
        // Only gangs have one.
        let is_gang = whose.root.join("hostfile").exists() && !whose.spec.is_single;
        let mut seen = Seen::new(settle);
        seen.is_gang = is_gang;
        Ok(Self {
            pattern: Pattern::new(pattern)?,
            settle,
            is_gang,
            seen,
            rewrites: Arc::default(),
            is_first: true,
            has_committed: false,
            has_found: false,
            pace: Pace::default(),
            is_overwritten: false,
            spare: None,
            hint: None,
            first_tried: None,
            search_at: None,
            unmatched: None,
            given_up: BTreeSet::new(),
            taken: None,
            stopped: None,
            ended: None,
            end: End::default(),
            ends: Vec::new(),
            torn: None,
            failure: None,
            lacking: None,
            is_requested: whose.spec.every_ms.is_some(),
            resuming: Arc::default(),
        })
    }

    /// The time until which the program can have changed its files.
    fn now(&self) -> Instant {
        self.ended.unwrap_or_else(Instant::now)
    }

    /// Lists the files. After an error, the watch knows what it knew before.
    async fn look(&mut self, whose: &Whose, when: When) -> Result<(), JoinError> {
        let began = Instant::now();
        let is_first = self.is_first;
        let (dir, pattern) = (whose.dir.clone(), self.pattern.clone());
        let resumed = whose.resumed.filter(|_| is_first).map(|_| whose.root.join("resume"));
        let root = Some(whose.root.clone()).filter(|_| is_first);
        // A look that is cancelled must not forget the last one.
        let before = self.rewrites.clone();
        let resuming = self.resuming.clone();
        let look = move || {
            let resumed = resumed.map(|dir| {
                let files = resumed::names(&dir);
                let ends = resuming.ends(&dir);
                let written = resumed::written(&dir, &files);
                (files, ends, written)
            });
            let found = pattern.find(&dir);
            let rewrites = muster_isolation::with_rights_of(&dir, || before.find(&dir, &found));
            (found, rewrites, resumed, root.and_then(|root| remembered::read(&root)))
        };
        let (found, (rewrites, rewritten), resumed, remembered) = muster_proto::tasks::blocking(look).await?;
        self.is_first = false;
        if let Some((mut files, ends, written)) = resumed {
            self.seen.learn_ends(ends);
            // The new files of the next checkpoint do not include descriptions.
            files.retain(|(name, _)| !self.pattern.is_minor(name));
            self.seen.expect(&files, &written);
        }
        if let Some(remembered) = remembered {
            let (last, sizes, ends) = remembered.into_parts();
            self.seen.restore(last, sizes);
            self.seen.learn_ends(ends.into_iter().map(|name| (name, true)));
        }
        self.rewrites = Arc::new(rewrites);
        for (path, stamps) in rewritten {
            self.seen.outdate(&path, &stamps);
            // No content has this digest, so the path no longer counts as committed.
            committed::record(&whose.root, &path, Sha256::default(), 0);
        }
        self.pace.looked(began.elapsed());
        self.has_found |= !found.is_empty();
        self.seen.look(Instant::now(), names::since_1970(SystemTime::now()), found);
        // At the end, the last commit of the watch may have finished without it.
        if is_first || when != When::Running {
            self.seen.adopt(&committed::read(&whose.root), &committed::newest(&whose.root));
        }
        Ok(())
    }

    /// Records that a check could not run. The task's log has the reason at its end, unless a commit follows.
    fn on_failed_check(&mut self, whose: &Whose, error: &JoinError) {
        tracing::error!(token = %whose.token, %error,
            "cannot check the watched checkpoints; none is committed until a check succeeds");
        self.failure = Some(("the newest save".to_owned(), format!("its check could not run: {error}")));
    }

    /// The checkpoint to commit now. `newest`: the newest committed step.
    async fn next(&mut self, whose: &Whose, when: When, newest: Option<u64>) -> Option<Next> {
        let checked = self.next_checked(whose, when, newest).await;
        checked.inspect_err(|error| self.on_failed_check(whose, error)).ok().flatten()
    }

    /// Like [`Self::next`]. A check that cannot run is an error, because the files may be incomplete.
    async fn next_checked(
        &mut self,
        whose: &Whose,
        when: When,
        newest: Option<u64>,
    ) -> Result<Option<Next>, JoinError> {
        self.look_for_open(whose, when).await?;
        let now = self.now();
        let mut all = match when {
            When::Running if !self.is_gang => self.pace.ready(&self.seen, now, self.settle),
            // A committed step of a gang cannot be replaced if another file follows, so it has to settle.
            When::Running => {
                let mut all = self.seen.due(now, false);
                all.retain(|due| !self.is_being_written(due));
                all
            }
            When::Ended { complete } => self.seen.ended(now, complete, self.is_gang, &self.end),
        };
        self.hold_back_lacking(whose, when, &mut all).await?;
        if self.is_gang {
            // A name that had no step in two saves never has one.
            let is_nameless = |due: &&Due| due.number.is_none() && self.seen.endless(due).is_some();
            let unshared = all.iter().filter(is_nameless).find_map(|due| self.seen.unshared(due));
            let unshared = unshared.map(reason::of_unshared);
            all.retain(|due| self.seen.unshared(due).is_none());
            if let Some(hint) = unshared.filter(|_| when == When::Running) {
                self.give_hint(whose, hint).await;
            }
        }
        if self.is_gang && when != When::Running {
            // The steps that a rank reports can only grow, and the leader refuses a step that another
            // rank has passed. If each rank reports all its steps in this order, every step that all
            // have is committed, also if their newest ones differ.
            all.order_by_key(|due| due.number);
        }
        for due in all {
            if self.is_gang && due.number.is_some_and(|number| Some(number) <= newest) {
                continue;
            }
            if !self.has_committed && self.is_resumed(whose, &due).await? {
                self.seen.reject(&due);
                continue;
            }
            let Some(due) = self.with_named(whose, due, when).await else { continue };
            let next = Next { due, is_copied: false };
            if self.reject_if_cut(whose, &next, when).await? {
                continue;
            }
            let torn = self.torn_files(whose, &next, when).await?;
            if torn.is_empty() {
                return Ok(Some(next));
            }
            // The program may still be writing them.
            if when == When::Running {
                continue;
            }
            tracing::warn!(token = %whose.token, ?torn, "a watched checkpoint is torn and not committed");
            let rest = self.seen.without(&next.due, &torn).filter(|rest| self.seen.lacks(rest).is_none());
            self.torn = torn.into_iter().next();
            if let Some(due) = rest {
                return Ok(Some(Next { due, is_copied: false }));
            }
            self.seen.reject(&next.due);
        }
        if when == When::Running {
            self.report_obstacle(whose).await;
            return Ok(None);
        }
        let Some(spare) = &self.spare else { return Ok(None) };
        let next = Next { due: spare.due.clone(), is_copied: true };
        Ok(self.torn_files(whose, &next, when).await?.is_empty().then_some(next))
    }

    /// Whether the checkpoint has nothing but files of the one from which the attempt resumed.
    async fn is_resumed(&self, whose: &Whose, due: &Due) -> Result<bool, JoinError> {
        if whose.resumed.is_none() {
            return Ok(false);
        }
        let (resumed, files, dir) = (whose.root.join("resume"), self.seen.files(due), whose.dir.clone());
        let resuming = self.resuming.clone();
        muster_proto::tasks::blocking(move || {
            resuming.unobserved(|| resumed::has_all(&resumed, &dir, &files))
        })
        .await
    }

    /// The path to commit, relative to the checkpoint directory, and what to record about its
    /// files. `None` if the program has changed them since the last look. Usually, these are links,
    /// because an upload can take longer than the program keeps its files.
    async fn place(&self, whose: &Whose, next: &Next) -> Option<(String, Parts)> {
        if let Some(spare) = self.spare.as_ref().filter(|_| next.is_copied) {
            return Some((SPARE.to_owned(), spare.marks.clone()));
        }
        let marks = self.seen.marks(&next.due);
        let (dir, pattern) = (whose.dir.clone(), self.pattern.clone());
        // Links to files that the program overwrites would change during the upload.
        let overwritten = self.seen.overwritten(&next.due, self.is_overwritten);
        let pointers = self.pointers(whose, &next.due);
        let linked = move || -> io::Result<(String, Parts)> {
            let parts: Vec<Part> = marks.iter().map(Part::of).collect();
            let parts = spare::with_copies(&dir, parts, &overwritten);
            let is_linked = match &parts[..] {
                [only] if !dir.join(&only.path).is_file() => links::create_tree(&dir, GROUP, &only.path),
                _ => {
                    let aliases = links::aliases(&dir, &pattern, &parts);
                    links::create(&dir, GROUP, &parts, &aliases).map(|_| true)?
                }
            };
            // Files of two saves do not belong together.
            if !links::are_current(&dir, &marks) || !pointers.missing().is_empty() {
                return Err(io::Error::other("the program has saved again"));
            }
            let path = if is_linked { GROUP.to_owned() } else { parts[0].path.clone() };
            Ok((path, marks.into_iter().map(|(path, mark, _)| (path, mark)).collect()))
        };
        match muster_proto::tasks::blocking(linked).await.ok()? {
            Ok(placed) => Some(placed),
            Err(error) => {
                tracing::debug!(paths = ?next.due.paths, %error, "cannot link a watched checkpoint");
                links::remove(&whose.dir, GROUP);
                None
            }
        }
    }

    /// When the program finished this save.
    fn written(&self, next: &Next) -> Option<SystemTime> {
        let modified = crate::lag::time_of(next.due.saved.1);
        if next.is_copied {
            return modified;
        }
        let (unchanged_since, _) = self.seen.settles(&next.due)?;
        let seen = SystemTime::now().checked_sub(unchanged_since.elapsed())?;
        // A look comes a little later than the change. A much older time is that of a copied original.
        let is_own = |at: &SystemTime| seen.duration_since(*at).is_ok_and(|ago| ago <= self.settle);
        modified.filter(is_own).or(Some(seen))
    }

    fn committed(&mut self, whose: &Whose, next: &Next) {
        self.has_committed = true;
        self.pace.committed();
        self.failure = None;
        self.lacking = None;
        match self.spare.as_ref().filter(|_| next.is_copied) {
            Some(spare) => {
                self.seen.copied(&next.due, &spare.files);
                self.seen.omit(&spare.marks);
            }
            None => self.seen.committed(&next.due),
        }
        self.seen.learn_ends(std::mem::take(&mut self.ends));
        remembered::write(&whose.root, &self.seen);
        self.drop_spare(&whose.dir, &next.due);
    }

    fn failed(&mut self, next: &Next, why: String) {
        let path = self.seen.last_saved(&next.due).map(|(path, _)| path.to_owned());
        self.failure = path.map(|path| (path, why));
    }

    fn reject(&mut self, whose: &Whose, next: &Next) {
        if next.is_copied {
            self.drop_spare(&whose.dir, &next.due);
        } else {
            self.seen.reject(&next.due);
        }
    }
}

/// The timeout of a commit while the task runs, s. After that, [`Saver::finish`] decides how long
/// to wait.
fn timeout_of(bytes: u64) -> u64 {
    TIMEOUT.as_secs() + bytes / SLOWEST
}

/// The step of a new checkpoint: the number in its name, if that is greater than the `newest` step.
fn step_of(number: Option<u64>, newest: Option<u64>) -> Option<u64> {
    match number {
        Some(number) if Some(number) > newest && number <= STEP_MAX => Some(number),
        _ => newest.map_or(Some(0), |newest| newest.checked_add(1)),
    }
}

impl Saver {
    /// Starts to commit the checkpoints that match the attempt's pattern, until the attempt ends.
    /// Further calls have no effect.
    pub fn watch(self: &Arc<Self>) {
        if self.whose.spec.dir.is_some() {
            return self.watch_folder();
        }
        let Some(pattern) = self.whose.pattern() else { return };
        if self.is_watched.swap(true, Ordering::Relaxed) {
            return;
        }
        let watch = match Watch::new(pattern, &self.whose) {
            Ok(watch) => Watch { resuming: self.resuming.clone(), ..watch },
            Err(error) => {
                tracing::warn!(token = %self.whose.token, pattern, %error,
                    "cannot watch the pattern for checkpoints");
                return;
            }
        };
        // The lock is free, because this code runs only once.
        if let Ok(mut watched) = self.watched.try_lock() {
            *watched = Some(watch);
        }
        supervise::spawn_restarting("checkpoint_watch", self.clone(), |saver| async move {
            let unwatched = saver.unwatched.clone();
            let watching = async {
                let mut pause = pace::EVERY_MIN;
                loop {
                    tokio::time::sleep(pause).await;
                    saver.commit_watched(When::Running).await;
                    pause = saver.watched.lock().await.as_ref().map_or(pause, Watch::pause);
                }
            };
            tokio::select! {
                () = watching => {}
                () = unwatched.cancelled() => {}
            }
        });
    }

    /// Commits the newest checkpoint that is ready. If it cannot be committed, the next one is
    /// tried. At the end of a gang, commits all steps that all ranks have.
    pub(crate) async fn commit_watched(self: &Arc<Self>, when: When) {
        let ended = (when != When::Running).then(Instant::now);
        let mut watched = self.watched.lock().await;
        let Some(watch) = watched.as_mut() else { return };
        watch.ended = ended;
        if when != When::Running {
            self.tell_end(watch, when);
        }
        // Waits for a commit that the end of the watch has left alone.
        self.newest().await;
        if let Err(error) = watch.look(&self.whose, when).await {
            return watch.on_failed_check(&self.whose, &error);
        }
        if when == When::Running {
            watch.report_silence(&self.whose, self.awaited.get().copied()).await;
        }
        if when == (When::Ended { complete: false }) {
            watch.look_for_ends(&self.whose).await;
        }
        if watch.is_gang && self.has_failed.load(Ordering::Relaxed) {
            return;
        }
        loop {
            let newest = self.newest().await.max(watch.taken);
            let Some(next) = watch.next(&self.whose, when, newest).await else { return };
            watch.pace.tried(Instant::now());
            let Some(step) = step_of(next.due.number, newest) else { return };
            let Some((path, parts)) = watch.place(&self.whose, &next).await else {
                // While the task runs, the next check sees what has changed.
                if when == When::Running {
                    return;
                }
                watch.reject(&self.whose, &next);
                continue;
            };
            // The commit records them, even if this future ends before.
            *self.parts.lock() = parts;
            self.set_written(step, watch.written(&next));
            watch.first_tried.get_or_insert(step);
            self.resuming.note_save(numbering::number_of_save(&self.whose.dir, &next.due));
            let bytes: u64 = watch.seen.files(&next.due).iter().map(|(_, _, size)| size).sum();
            let timeout = Some(if when == When::Running { timeout_of(bytes) } else { TIMEOUT_MAX.as_secs() });
            let commit = Commit { path, step, single: false, timeout };
            let done = match when {
                When::Running => self.commit_and_copy(watch, &next, commit).await,
                When::Ended { .. } => self.commit(commit).await,
            };
            links::remove(&self.whose.dir, GROUP);
            let (token, paths) = (self.whose.token, &next.due.paths);
            match done {
                Ok(_) => {
                    let warnings = self.warnings(step);
                    *self.lacks.lock() = warnings.first().map(|first| match warnings.len() - 1 {
                        0 => format!("checkpoint {step} is not complete: {first}"),
                        more => format!("checkpoint {step} is not complete: {first} (and {more} more)"),
                    });
                    for warning in warnings {
                        tracing::warn!(%token, ?paths, step, warning, "a watched checkpoint is not complete");
                    }
                    watch.committed(&self.whose, &next);
                    if !watch.is_gang || when == When::Running {
                        return;
                    }
                }
                // The next check tries again.
                Err(error @ (CommitError::Over | CommitError::Late { .. } | CommitError::Changed { .. })) => {
                    if when != When::Running {
                        watch.failed(&next, self.why_over(&error));
                    }
                    watch.is_overwritten |= matches!(error, CommitError::Changed { .. });
                    return;
                }
                // An earlier try has stored other content, or the task has committed by itself.
                Err(CommitError::StepTaken { step: taken } | CommitError::StepBack { newest: taken, .. }) => {
                    watch.taken = watch.taken.max(Some(taken));
                }
                // Any other error remains until the checkpoint changes.
                Err(error) => {
                    if watch.is_gang && matches!(error, CommitError::Refused(_)) {
                        // The steps of a rank only grow in the log, so an older one is refused too. At
                        // the end, the older ones were tried before.
                        watch.taken = watch.taken.max(Some(step));
                    }
                    tracing::warn!(%token, ?paths, step, %error, "cannot commit a watched checkpoint");
                    watch.failed(&next, error.to_string());
                    watch.reject(&self.whose, &next);
                }
            }
        }
    }

    /// Removes the links that the watch has created.
    pub(crate) async fn release_held(&self) {
        if let Some(watch) = self.watched.lock().await.as_mut() {
            watch.spare = None;
            [GROUP, SPARE, spare::NEW, WHOLE_COPIES]
                .into_iter()
                .for_each(|name| links::remove(&self.whose.dir, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watched_checkpoint_never_has_an_earlier_step() {
        for (number, newest, step) in [
            (None, None, Some(0)),
            (Some(0), None, Some(0)),
            (Some(10), Some(4), Some(10)),
            (Some(1), Some(4), Some(5)),
            (Some(4), Some(4), Some(5)),
            (None, Some(4), Some(5)),
            // A time in nanoseconds.
            (Some(1_700_000_000_000_000_000), Some(4), Some(5)),
            (None, Some(u64::MAX), None),
        ] {
            assert_eq!(step_of(number, newest), step, "{number:?} {newest:?}");
        }
    }
}
