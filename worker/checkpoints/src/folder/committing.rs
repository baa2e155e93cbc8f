//! Commits the held saves of a single rank, or of rank 0 of a gang.

use super::hold::Hold;
use super::place::{Committed, Start};
use crate::CommitError;
use crate::protocol::{Commit, TIMEOUT_MAX};
use crate::saver::Saver;
use crate::watch::group::PAUSE;
use crate::watch::names::STEP_MAX;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Maximum time for which a save waits for what the program adds to it or removes after it.
const GATHER_MAX: Duration = Duration::from_secs(2);

/// The step of a new checkpoint: the first of the program's numbers that is greater than the `newest` step.
fn step_of(numbers: [Option<u64>; 3], newest: Option<u64>) -> u64 {
    let own = numbers.into_iter().flatten().find(|number| Some(*number) > newest && *number <= STEP_MAX);
    own.unwrap_or_else(|| newest.map_or(0, |newest| newest.saturating_add(1)))
}

/// The step of the metrics, or the `number` in the name if they only lag behind it: event files are written
/// late. They have then come at least half of the way from the `newest` step.
fn caught_up(reported: u64, number: Option<u64>, newest: Option<u64>) -> u64 {
    let come = reported.saturating_sub(newest.unwrap_or(0));
    number.filter(|number| number.checked_sub(reported).is_some_and(|lag| lag <= come)).unwrap_or(reported)
}

impl Saver {
    /// Commits saves until the last one of the ended task.
    pub(super) async fn commit_saves(self: &Arc<Self>) {
        if self.whose.rank > 0 {
            return self.follow().await;
        }
        // A step that the store has, although it is not committed.
        let mut taken = None;
        let mut is_alone = false;
        while let Some(hold) = self.next_hold().await {
            let is_gang = self.folder.status.lock().ranks > 1;
            let likely = hold.id.told.or(hold.id.number);
            self.resuming.note_save(crate::watch::number_in_folder(&hold.name, likely));
            let (step, done) = loop {
                let newest = self.newest().await.max(taken);
                // The metrics and the numbers of an addition are not those of a new save.
                let is_addition = hold.id.told.is_some() && hold.id.told <= newest;
                let reported = hold.reported.map(|reported| caught_up(reported, hold.id.number, newest));
                let numbers = [hold.id.told, reported.filter(|_| !is_addition), hold.id.number];
                let step = step_of(numbers, newest);
                taken = Some(step);
                if likely != Some(step) {
                    self.folder.status.lock().guessed.add(step, hold.ended_ms);
                }
                let done = if is_gang {
                    Box::pin(self.lead(&hold, step, &mut is_alone)).await
                } else {
                    self.commit_hold(&hold, step, true).await
                };
                if !matches!(done, Err(CommitError::StepTaken { .. } | CommitError::StepBack { .. })) {
                    break (step, done);
                }
            };
            self.on_commit(&hold, step, done).await;
        }
        self.end_lead().await;
    }

    /// Waits for the next save to commit. `None` after the last one.
    async fn next_hold(&self) -> Option<Arc<Hold>> {
        let settle = Duration::from_millis(self.whose.spec.settle_ms);
        loop {
            let due = {
                let mut status = self.folder.status.lock();
                let gathered = status.holds.back().zip(status.waiting_since);
                let due =
                    gathered.map(|(newest, since)| (newest.made + PAUSE).min(since + settle.min(GATHER_MAX)));
                let hold = if status.ended.is_some() {
                    // The other ranks may have an older save, and not the newest.
                    Some(status.holds.pop_front()?)
                } else if due.is_some_and(|due| due <= Instant::now() || status.stops_until().is_some()) {
                    status.holds.drain(..).next_back()
                } else {
                    None
                };
                if hold.is_some() {
                    status.waiting_since = None;
                    status.is_committing = true;
                    return hold;
                }
                due
            };
            let news = self.folder.news.notified();
            match due {
                Some(due) => drop(tokio::time::timeout_at(due.into(), news).await),
                None => news.await,
            }
        }
    }

    /// `is_single`: the part is the checkpoint of all ranks.
    pub(super) async fn commit_hold(
        self: &Arc<Self>,
        hold: &Hold,
        step: u64,
        is_single: bool,
    ) -> Result<(), CommitError> {
        let single = is_single && self.has_folder_peers();
        let ask = Commit { path: String::new(), step, single, timeout: Some(TIMEOUT_MAX.as_secs()) };
        self.set_written(step, Some(hold.written));
        self.commit_in_time(&ask, Some(&hold.listing)).await.map(drop)
    }

    /// Records the result of a commit.
    pub(super) async fn on_commit(
        self: &Arc<Self>,
        hold: &Arc<Hold>,
        step: u64,
        done: Result<(), CommitError>,
    ) {
        let error = match done {
            Ok(()) => return self.on_committed(hold, step).await,
            Err(error) => error,
        };
        self.has_left.store(true, Ordering::Relaxed);
        tracing::warn!(token = %self.whose.token, step, %error, "cannot commit the folder of a task");
        let hint = Some(error.hint())
            .filter(|_| matches!(error, CommitError::Store(_) | CommitError::LargeManifest { .. }));
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        let why = format!("{} was not committed: {error}{hint}", hold.name.escape_debug());
        let is_lasting = {
            let mut status = self.folder.status.lock();
            status.is_committing = false;
            status.failure = Some(why.clone());
            let is_changed = matches!(error, CommitError::Changed { .. });
            let was_copied = status.holding.copies_all;
            if is_changed {
                status.holding.stored = None;
                status.holding.copies_all = true;
                status.wants_hold = !was_copied;
            }
            // A gang skips a save now and then.
            status.ended.is_none()
                && if is_changed { was_copied } else { !matches!(error, CommitError::Refused(_)) }
        };
        if is_lasting {
            self.give_folder_hint(why).await;
        }
    }

    pub(super) async fn give_folder_hint(self: &Arc<Self>, hint: String) {
        let saver = self.clone();
        let _ = muster_proto::tasks::blocking(move || saver.hint(hint)).await;
    }

    async fn on_committed(&self, hold: &Arc<Hold>, step: u64) {
        let base = self.newest_files().await.filter(|base| base.step == step && !self.whose.spec.is_local);
        *self.lacks.lock() =
            hold.listing.warnings.first().map(|first| format!("checkpoint {step} is not complete: {first}"));
        let history = hold.listing.notes().map(|notes| notes.history.clone()).unwrap_or_default();
        let record = Committed { ended_ms: hold.ended_ms, history, files: hold.originals.clone() };
        let root = self.whose.root.clone();
        let _ = muster_proto::tasks::blocking(move || record.write(&root)).await;
        let mut status = self.folder.status.lock();
        status.holding.stored = base.map(|base| (Arc::new(base), hold.look));
        status.committed = Some((hold.made, hold.look));
        status.is_committing = false;
        status.failure = None;
    }

    /// `muster checkpoint commit` of a task with a folder: the program says that its save is complete.
    pub(crate) async fn commit_folder(self: &Arc<Self>, ask: &Commit) -> Result<u64, CommitError> {
        let root = self.whose.root.clone();
        let unreadable = |source: io::Error| CommitError::Read { path: ask.path.clone().into(), source };
        let start = muster_proto::tasks::blocking(move || Start::read(&root)).await;
        let place = start.map_err(|_| CommitError::Over)?.map_err(unreadable)?.place;
        let dir = self.whose.spec.dir.as_deref().unwrap_or_default();
        if !Path::new(&ask.path).starts_with(&place.path) && Path::new(&ask.path).is_absolute() {
            return Err(CommitError::BesideFolder { path: ask.path.clone().into(), dir: dir.to_owned() });
        }
        self.has_asked.store(true, Ordering::Relaxed);
        self.folder.status.lock().holds.clear();
        if self.whose.rank >= place.ranks {
            // Rank 0 commits for all.
            return Ok(ask.step);
        }
        let hold = self.hold_folder(true).await.map_err(|source| match source.kind() {
            io::ErrorKind::Interrupted | io::ErrorKind::NotFound => CommitError::Changed { path: dir.into() },
            _ => unreadable(source),
        })?;
        let mut ask =
            Commit { single: ask.single || (place.ranks == 1 && self.has_folder_peers()), ..ask.clone() };
        // The watch may have committed this save already, without knowing the step.
        let newest = self.newest().await;
        if newest > self.whose.resumed && place.ranks == 1 {
            ask.step = step_of([Some(ask.step), None, None], newest);
        }
        let step = self.commit_in_time(&ask, Some(&hold.listing)).await?;
        self.on_committed(&hold, step).await;
        Ok(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_step_is_the_number_in_the_name_if_the_metrics_lag_behind_it() {
        assert_eq!(caught_up(4, Some(5), None), 5);
        assert_eq!(caught_up(8, Some(10), Some(5)), 10);
        assert_eq!(caught_up(4, Some(2024), None), 4);
        assert_eq!(caught_up(400, Some(2), Some(200)), 400);
    }

    #[test]
    fn folder_step_is_the_first_number_of_the_program_that_has_grown() {
        assert_eq!(step_of([Some(20), Some(23), None], Some(10)), 20);
        assert_eq!(step_of([None, Some(23), Some(42)], Some(10)), 23);
        assert_eq!(step_of([None, Some(10), Some(7)], Some(10)), 11);
        assert_eq!(step_of([None; 3], None), 0);
    }
}
