//! Commits the snapshots of a single rank, of rank 0 of a gang with `dir`, or of each rank of a gang with `watch`.

use super::capture::Snapshot;
use super::holding::StoredFile;
use super::lead::Leader;
use super::numbering::{Address, NewestCommit, Placement, SnapshotFacts, UsedSteps, place};
use super::place::{SavesRecord, Start};
use super::reason::UnsavedWork;
use super::scans::Demand;
use crate::listing::{Held, Listing};
use crate::protocol::{Commit, TIMEOUT_MAX};
use crate::saver::{FoundSave, Saver};
use crate::snapshot::held::is_changed;
use crate::{CommitError, committed};
use muster_grading::names::{save_number, step_in_name};
use muster_grading::pairing::{Decision, LogRules, Refusal, Request, pair};
use muster_grading::{CandidateKind, Weight};
use muster_model::jobs::flaw::listed;
use muster_model::training::grade::{Grade, StepSource};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A program that saves all the time gets a commit after half of `settle`, but at least this often.
const BETWEEN_MAX: Duration = Duration::from_secs(1);
/// Maximum number of doubtful files that a report names.
const NAMED_MAX: usize = 4;
/// How often the commit command tries to find the folder at rest.
const DECLARED_TRIES: usize = 3;
/// The time until a snapshot that the store has rejected is tried again. An operator has to free space or renew
/// credentials first.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(60);

/// A snapshot that the store has rejected. The grader does not offer its state again.
struct RejectedSnapshot {
    snapshot: Arc<Snapshot>,
    due: Instant,
    /// What the [`Committer`] had before it, so that a retry gets the same step.
    tried: Option<Address>,
    number: Option<u64>,
}

/// What the commits of one attempt remember.
#[derive(Default)]
struct Committer {
    tried: Option<Address>,
    began: Option<Instant>,
    /// The number in the names of the last save.
    number: Option<u64>,
    leader: Leader,
    rejected: Option<RejectedSnapshot>,
}

impl Committer {
    fn take_rejected(&mut self) -> Option<Arc<Snapshot>> {
        let rejected = self.rejected.take()?;
        self.tried = rejected.tried;
        self.number = rejected.number;
        Some(rejected.snapshot)
    }
}

impl Saver {
    /// Commits snapshots until the last one of the ended task.
    pub(super) async fn commit_saves(self: &Arc<Self>) {
        if self.whose.rank > 0 && self.whose.spec.dir.is_some() {
            return self.follow().await;
        }
        let mut committer = Committer { number: self.whose.resumed, ..Committer::default() };
        loop {
            let Some(snapshot) = self.next_snapshot(&mut committer).await else {
                if self.has_last_news(&mut committer.leader).await {
                    continue;
                }
                break;
            };
            committer.began = Some(Instant::now());
            // A complete snapshot makes a rejected one useless, and a doubtful one has to follow it.
            committer.rejected.take_if(|it| snapshot.doubt.is_none() || it.snapshot.doubt.is_some());
            if let Some(rejected) = committer.take_rejected() {
                let done = self.commit_or_keep(&rejected, &mut committer).await;
                self.report_failure(&rejected, done).await;
            }
            let mut done = self.commit_or_keep(&snapshot, &mut committer).await;
            // A file has changed during its upload, or the last checkpoint lacks one. The folder may still have it.
            if matches!(done, Err(CommitError::Changed { .. })) && self.folder.status.lock().queue.is_empty()
            {
                let demand = if snapshot.doubt.is_none() { Demand::Complete } else { Demand::Any };
                if let Ok(Some(again)) = self.snapshot_now(demand).await {
                    done = self.commit_or_keep(&again, &mut committer).await;
                }
            }
            self.report_failure(&snapshot, done).await;
            self.folder.status.lock().is_committing = false;
        }
        if self.has_other_parts()
            && let Some(part) = self.last_part(committer.tried).await
        {
            Box::pin(self.leave_part(&part, part.snapshot.content.clone(), false)).await;
        }
        self.end_lead().await;
    }

    fn is_watched_gang(&self) -> bool {
        self.whose.spec.dir.is_none() && self.has_peers() && !self.whose.spec.is_single
    }

    /// Whether a checkpoint needs the parts of other ranks.
    fn has_other_parts(&self) -> bool {
        self.is_watched_gang() || self.folder.status.lock().ranks > 1
    }

    /// Waits for the next snapshot to commit. `None` after the last one.
    async fn next_snapshot(self: &Arc<Self>, committer: &mut Committer) -> Option<Arc<Snapshot>> {
        let between = (Duration::from_millis(self.whose.spec.settle_ms) / 2).min(BETWEEN_MAX);
        loop {
            let due = committer.began.map_or_else(Instant::now, |began| began + between);
            let wake = {
                let mut status = self.folder.status.lock();
                let has_ended = status.ended.is_some();
                // The program's own commit may be newer.
                committer.rejected.take_if(|_| self.has_asked.load(Ordering::Relaxed));
                let retry = committer.rejected.as_ref().map(|rejected| rejected.due);
                if status.queue.is_empty() && retry.is_some_and(|retry| has_ended || retry <= Instant::now())
                {
                    status.is_committing = true;
                    return committer.take_rejected();
                }
                if has_ended || (!status.queue.is_empty() && (due <= Instant::now() || status.stop.is_some()))
                {
                    let complete = status.queue.iter().rposition(|it| it.doubt.is_none());
                    // At the end, the other ranks may have an older save, and not the newest.
                    status.queue.drain(..complete.filter(|_| !self.unwatched.is_cancelled()).unwrap_or(0));
                    status.is_committing = !status.queue.is_empty();
                    return status.queue.pop_front();
                }
                (!status.queue.is_empty()).then_some(due).or(retry)
            };
            let news = self.folder.news.notified();
            match wake {
                Some(due) => drop(tokio::time::timeout_at(due.into(), news).await),
                None => self.await_news(news, &mut committer.leader).await,
            }
        }
    }

    /// Commits a snapshot, and keeps it for a retry if the store rejects it.
    async fn commit_or_keep(
        self: &Arc<Self>,
        snapshot: &Arc<Snapshot>,
        committer: &mut Committer,
    ) -> Result<(), CommitError> {
        let tried = committer.tried;
        let number = committer.number;
        let done = Box::pin(self.commit_next(snapshot, committer)).await;
        match &done {
            Ok(()) => committer.rejected = None,
            Err(CommitError::Store(_)) if committer.rejected.is_none() && self.can_retry() => {
                let due = Instant::now() + RETRY_AFTER;
                committer.rejected =
                    Some(RejectedSnapshot { snapshot: snapshot.clone(), due, tried, number });
            }
            // The other ranks have gone on to this snapshot, and do not return to an earlier one.
            Err(_) => drop(committer.rejected.take_if(|_| self.has_other_parts())),
        }
        done
    }

    /// The try after the end is the last one. The other ranks of a gang wait for it with their parts.
    fn can_retry(&self) -> bool {
        self.folder.status.lock().ended.is_none()
    }

    async fn commit_next(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        committer: &mut Committer,
    ) -> Result<(), CommitError> {
        let is_folder = self.whose.spec.dir.is_some();
        let is_gang = self.is_watched_gang();
        let number_before = std::mem::replace(&mut committer.number, snapshot.save.number);
        let facts = self.facts_of(snapshot, number_before);
        if is_gang {
            let rank = self.rank_view(committer.tried).await;
            let save = self.folder.status.lock().held_save(snapshot);
            if let Decision::Decline(refusal) =
                pair(&rank.facts, Request::Named { save: &save, number_before })
            {
                return Err(self.explain_refusal(snapshot, refusal).await);
            }
        }
        if snapshot.kind == CandidateKind::Save {
            self.resuming.note_save(save_number(&snapshot.save.name));
        }
        let mut has_revisions = self.has_revisions() && !is_gang;
        loop {
            let committed = self.newest().await.map(|step| Address { step, revision: 0 });
            let newest = self.folder.status.lock().newest;
            let tried = committer.tried.max(committed).max(newest.map(|newest| newest.address));
            let placement = place(
                facts,
                UsedSteps { newest, tried, highest_kept: self.whose.highest_kept, has_revisions },
            );
            committer.tried = Some(placement.address);
            let is_folder_gang = self.folder.status.lock().ranks > 1;
            let done = if is_folder_gang {
                Box::pin(self.lead(snapshot, placement, &mut committer.leader)).await
            } else if is_gang && self.log_rules() == LogRules::KeepsParts {
                Box::pin(self.commit_watched_part(snapshot, placement)).await
            } else {
                self.commit_snapshot(snapshot, snapshot.content.clone(), placement, is_folder).await
            };
            match done {
                // An earlier try has stored other content, or the task has committed by itself.
                Err(CommitError::StepTaken { .. } | CommitError::StepBack { .. }) if !is_gang => {}
                // Another job continues from the checkpoint, which therefore stays as it is.
                Err(CommitError::Refused(_)) if placement.address.revision > 0 && !is_folder_gang => {
                    if snapshot.weight < Weight::Rows {
                        return Ok(());
                    }
                    has_revisions = false;
                }
                done => return done,
            }
        }
    }

    /// `before`: the number in the names of the last save.
    fn facts_of(&self, snapshot: &Snapshot, before: Option<u64>) -> SnapshotFacts {
        let save = &snapshot.save;
        let is_folder = self.whose.spec.dir.is_some();
        // The 50 in `resnet50.pt` is no step. With `watch` alone, each number in a name counts.
        let is_glued = step_in_name(&save.name).is_none() && is_glued_to_word(&save.name, save.number);
        let has_risen = before.is_some() && save.number > before;
        SnapshotFacts {
            kind: snapshot.kind,
            quality: SnapshotFacts::quality_of(snapshot),
            serial: save.serial,
            step_in_name: save
                .step_in_name
                .or(save.number.filter(|_| !is_folder && self.has_peers() && has_risen)),
            reported: save.reported.filter(|_| is_folder),
            number: save.number.filter(|_| !is_folder || !is_glued || has_risen),
        }
    }

    /// The error for a save that a rank of a gang with `watch` does not store. The user hears of a lasting obstacle.
    async fn explain_refusal(self: &Arc<Self>, snapshot: &Snapshot, refusal: Refusal) -> CommitError {
        let why = match refusal {
            Refusal::OtherSave => "another rank of the gang has not made the same save",
            Refusal::Failed => "this rank has failed",
            Refusal::StepPassed => "the gang has passed its step",
            Refusal::FirstNumber => {
                "a first save does not show yet that the number in its name is a step; a later save with a greater \
                 number is committed, and names like `step-1.pt` count from the first save"
            }
            Refusal::NoStep => {
                "its name does not tell the ranks of the gang that their files are from the same step; put the step \
                 number in the name, as in `step-500.pt`"
            }
        };
        if refusal == Refusal::NoStep {
            let line = format!("{} was not committed: {why}", snapshot.save.name.escape_debug());
            self.tell_user(Self::report_obstacle, line).await;
        }
        CommitError::Refused(why.to_owned())
    }

    /// Commits `content`, which is that of the snapshot or a part of it. `is_single`: it stands for all ranks.
    pub(super) async fn commit_snapshot(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        content: Held,
        placement: Placement,
        is_single: bool,
    ) -> Result<(), CommitError> {
        let single = is_single && self.has_peers();
        let ask = Commit {
            path: String::new(),
            step: placement.address.step,
            single,
            timeout: Some(TIMEOUT_MAX.as_secs()),
        };
        self.commit_as(&ask, snapshot, content, placement).await
    }

    async fn commit_as(
        self: &Arc<Self>,
        ask: &Commit,
        snapshot: &Snapshot,
        content: Held,
        placement: Placement,
    ) -> Result<(), CommitError> {
        let Placement { address, source, is_amendment } = placement;
        let delay = self.folder.status.lock().delay;
        let grade = Grade {
            doubt: content.doubt.clone(),
            doubtful_files: snapshot.doubtful_files.iter().take(NAMED_MAX).cloned().collect(),
            step_source: source,
            is_amendment,
            delay_ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
            save_name: listed(std::iter::once(snapshot.save.name.clone())),
            has_only_side_files: self.adds_only_side_files(snapshot),
            amends_work: is_amendment && snapshot.weight > Weight::Log,
        };
        let shown = Path::new(self.whose.spec.dir.as_deref().unwrap_or_default());
        let listing = Listing::held(&self.whose.root, shown, content);
        let listing = Arc::new(listing.map_err(|source| CommitError::Read { path: shown.into(), source })?);
        let is_save = snapshot.kind == CandidateKind::Save && grade.doubt.is_none();
        if source != StepSource::Program && !is_amendment {
            self.folder.status.lock().guessed.add(address.step, snapshot.save.ended_ms);
        }
        let written = self.time_of_work(snapshot);
        let found = FoundSave { listing, revision: address.revision, grade: grade.clone(), written, is_save };
        let done = self.commit_in_time(ask, Some(&found)).await;
        match &done {
            Ok(_) => self.on_committed(snapshot, placement, &grade).await,
            Err(error) => {
                self.has_left.store(true, Ordering::Relaxed);
                let mut status = self.folder.status.lock();
                if matches!(error, CommitError::Changed { .. }) {
                    status.stored = None;
                    status.copies_all = true;
                }
            }
        }
        done.map(drop)
    }

    fn adds_only_side_files(&self, snapshot: &Snapshot) -> bool {
        let newest = self.folder.status.lock().newest;
        snapshot.save.has_only_side_files
            || match snapshot.kind {
                CandidateKind::Save => false,
                // It may have taken the place of its save in the queue.
                CandidateKind::Amendment => newest.is_some_and(|it| it.serial == snapshot.save.serial),
                CandidateKind::Progress => snapshot.doubt.is_some(),
            }
    }

    async fn on_committed(self: &Arc<Self>, snapshot: &Snapshot, placement: Placement, grade: &Grade) {
        let step = placement.address.step;
        let base = self.newest_files().await.filter(|base| base.step == step && !self.whose.spec.is_local);
        let stored = base.map(|base| {
            let files = snapshot.sources.iter().filter_map(|(path, (name, node))| {
                Some((
                    path.clone(),
                    StoredFile { name: name.clone(), node: node.clone(), digest: base.file(name)?.digest() },
                ))
            });
            Arc::new(files.collect())
        });
        *self.lacks.lock() = snapshot
            .content
            .warnings
            .first()
            .map(|first| format!("checkpoint {step} is not complete: {first}"));
        let is_complete = grade.doubt.is_none();
        let newest = {
            let mut status = self.folder.status.lock();
            let is_resumed = placement.is_amendment && status.newest.is_some_and(|newest| newest.is_resumed);
            let newest = NewestCommit::of(snapshot, grade, placement.address, is_resumed);
            status.newest = Some(newest);
            status.stored = stored;
            status.delay = status.delay.saturating_sub(Duration::from_millis(grade.delay_ms));
            status.unsaved = grade.doubt.clone().map(|doubt| UnsavedWork::Doubtful { step, doubt });
            status.stored_scan = Some(snapshot.scan);
            status.risk.failed_commit = None;
            if is_complete && (!placement.is_amendment || snapshot.weight > Weight::Log) {
                status.risk.on_advance();
            }
            if is_complete {
                status.complete_step = Some(step);
                status.saved = (!placement.is_amendment).then_some(snapshot.made).or(status.saved);
            }
            newest
        };
        let files =
            snapshot.sources.iter().filter_map(|(path, (_, node))| Some((path.clone(), *node.stamp()?)));
        let files = is_complete.then(|| files.collect());
        let habits = snapshot.content.habits.clone().unwrap_or_default();
        let (root, marks) = (self.whose.root.clone(), snapshot.marks.clone());
        let record = move || {
            let files = files.unwrap_or_else(|| SavesRecord::read(&root).files);
            SavesRecord { habits, files, newest: Some(newest) }.write(&root);
            if !marks.is_empty() {
                committed::record_all(&root, &marks, step);
            }
        };
        // Without the record, a restarted agent commits the save again.
        let _ = muster_proto::tasks::blocking(record).await;
        self.tell_doubt(step, grade).await;
    }

    /// Tells the user why a snapshot is no checkpoint.
    pub(super) async fn report_failure(self: &Arc<Self>, snapshot: &Snapshot, done: Result<(), CommitError>) {
        let Err(error) = done else { return };
        tracing::warn!(token = %self.whose.token, name = snapshot.save.name, %error, "cannot commit a save");
        let has_hint = matches!(
            error,
            CommitError::Store(_) | CommitError::LargeManifest { .. } | CommitError::TooMany { .. }
        );
        let hint = if has_hint { format!("; {}", error.hint()) } else { String::new() };
        let failure = UnsavedWork::Failed {
            name: snapshot.save.name.clone(),
            why: format!("{}{hint}", self.why_over(&error)),
        };
        let line = failure.line();
        self.note_failed_commit(&error, &snapshot.save.name, &line);
        let has_ended = {
            let mut status = self.folder.status.lock();
            // The reason for a save is not replaced by that for its logs.
            if snapshot.weight > Weight::Log {
                status.unsaved = Some(failure);
            }
            status.ended.is_some()
        };
        // A gang skips a save now and then, and the next one follows a file that has changed.
        if !has_ended && !matches!(error, CommitError::Refused(_) | CommitError::Changed { .. }) {
            self.tell_user(Self::report_obstacle, line).await;
        }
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
        self.folder.status.lock().queue.clear();
        if self.whose.rank >= place.ranks {
            // Rank 0 commits for all.
            return Ok(ask.step);
        }
        let mut taken = Ok(None);
        for _ in 0..DECLARED_TRIES {
            taken = self.snapshot_now(Demand::Declared).await;
            if !taken.as_ref().is_err_and(is_changed) {
                break;
            }
        }
        let snapshot = match taken {
            Ok(Some(snapshot)) => snapshot,
            Err(error) if !is_changed(&error) => return Err(unreadable(error)),
            _ => return Err(CommitError::Changed { path: dir.into() }),
        };
        let mut ask = Commit { single: ask.single || (place.ranks == 1 && self.has_peers()), ..ask.clone() };
        let mut source = StepSource::Program;
        // The watch may have committed this save already, without knowing the step.
        let newest = self.newest().await;
        if let Some(newest) =
            newest.filter(|it| Some(*it) > self.whose.resumed && *it >= ask.step && place.ranks == 1)
        {
            ask.step = newest.saturating_add(1);
            source = StepSource::Counter;
        }
        let placement =
            Placement { address: Address { step: ask.step, revision: 0 }, source, is_amendment: false };
        self.commit_as(&ask, &snapshot, snapshot.content.clone(), placement).await.map(|()| ask.step)
    }
}

/// Whether the number directly follows a word that does not count saves.
fn is_glued_to_word(path: &str, number: Option<u64>) -> bool {
    const COUNTERS: [&str; 10] =
        ["e", "ep", "it", "ckpt", "chk", "checkpoint", "save", "snapshot", "gen", "round"];
    let is_count = |word: &str| {
        let digits = word.trim_start_matches(char::is_alphabetic);
        let letters = word[..word.len() - digits.len()].to_ascii_lowercase();
        digits.parse().ok() == number
            && (letters.is_empty() || COUNTERS.contains(&letters.as_str()) || number <= Some(1))
    };
    !path.split(|c: char| !c.is_alphanumeric()).any(is_count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_test::Rig;
    use muster_grading::{End, Manner};

    #[tokio::test]
    async fn rejected_snapshot_is_retried_under_its_step_when_due_and_at_the_end() {
        let killed = End { manner: Manner::Killed, signalled_ms: None };
        for (wait, ended) in [(Duration::from_millis(10), None), (RETRY_AFTER * 60, Some(killed))] {
            let rig = Rig::watching("*.pt");
            rig.write("step-5.pt", "weights");
            let snapshot = rig.saver.snapshot_now(Demand::Declared).await.unwrap().unwrap();
            let rejected =
                RejectedSnapshot { snapshot, due: Instant::now() + wait, tried: None, number: None };
            let tried = Some(Address { step: 5, revision: 0 });
            let mut committer = Committer { tried, rejected: Some(rejected), ..Committer::default() };
            rig.saver.folder.status.lock().ended = ended;

            let again = rig.saver.next_snapshot(&mut committer).await.unwrap();
            rig.saver.commit_or_keep(&again, &mut committer).await.unwrap();

            assert_eq!(rig.resume().await.unwrap().0, 5);
        }
    }

    #[tokio::test]
    async fn rank_of_a_gang_retries_a_rejected_snapshot() {
        let rig = Rig::watching("*.pt");
        rig.saver.folder.status.lock().ranks = 2;
        assert!(rig.saver.can_retry());
    }
}
