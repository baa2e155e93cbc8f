//! Commits one checkpoint at a time, in the order in which the program and the watch have submitted them.
//!
//! ```text
//! waiting ──► Uploading ──► Stored ──► Reported ──► verdict (`verdicts`)
//!               │   ▲       a revision waits        `Waits` repeats until all ranks have stored the step
//!               ▼   │       here for its results
//!              Pausing  the store does not answer
//! ```

use crate::limits::Retry;
use crate::numbering::{Address, Placement, Quality};
use crate::rank::Rank;
use crate::turn::{Now, Turn};
use crate::{Action, Committed, Failure, RequestId, Snapshot};
use muster_grading::pairing::Rotation;
use muster_grading::{CandidateKind, Weight};
use muster_model::jobs::checkpoint::{self, Saved};
use muster_model::jobs::flaw::listed;
use muster_model::training::grade::{DOUBTFUL_FILES_MAX, Doubt, Grade, StepSource};
use muster_model::training::last_save::UnsavedCause;
use muster_model::training::protection::Mark;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub struct UploadOrder {
    pub address: Address,
    pub content: Content,
}

#[derive(Debug, Clone)]
pub enum Content {
    /// A file or a directory in the checkpoint directory.
    Path(String),
    /// `doubt` is that of the manifest. `without`: the saves that rank 0 has removed.
    Snapshot { snapshot: Arc<Snapshot>, doubt: Option<Doubt>, without: Option<Rotation> },
}

/// A stored part.
#[derive(Debug, Clone, Default)]
pub struct Upload {
    pub part: checkpoint::Part,
    /// What it lacks.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    Watch,
    Program(RequestId),
}

/// A snapshot with its place among the checkpoints.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub snapshot: Arc<Snapshot>,
    pub placement: Placement,
    pub doubt: Option<Doubt>,
    pub without: Option<Rotation>,
}

#[derive(Debug, Clone)]
pub(crate) enum Source {
    Path { path: String, step: u64 },
    Snapshot(Part),
}

#[derive(Debug, Clone)]
pub(crate) struct Submission {
    pub owner: Owner,
    pub source: Source,
    is_single: bool,
    since_ms: u64,
    timeout_ms: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Commit {
    pub submission: Submission,
    pub grade: Grade,
    pub stage: Stage,
    /// Set from the first failed try on, until the upload ends.
    retry: Option<Retry>,
}

#[derive(Debug, Clone)]
pub(crate) enum Stage {
    Uploading {
        since_ms: u64,
    },
    Pausing(Retry),
    Stored {
        upload: Upload,
        took_ms: u64,
    },
    /// `asked_ms`: since when the coordinators have said nothing. `waits`: they wait for other ranks.
    Reported {
        warnings: Vec<String>,
        since_ms: u64,
        asked_ms: u64,
        waits: bool,
    },
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Commits {
    waiting: VecDeque<Submission>,
    pub current: Option<Commit>,
    /// Of the watch's commit, until the watch takes it.
    outcome: Option<Result<(), Failure>>,
    /// How long the last upload without a retry took.
    usual_ms: u64,
    /// The error of the last upload, if the store did not answer.
    pub store_trouble: Option<Failure>,
}

impl Part {
    pub fn whole(snapshot: Arc<Snapshot>, placement: Placement) -> Self {
        Self { doubt: snapshot.doubt.clone(), snapshot, placement, without: None }
    }

    /// It is a complete save, and so a sign of life. Logs and rows are not.
    pub fn is_save(&self) -> bool {
        self.snapshot.kind == CandidateKind::Save && self.doubt.is_none()
    }

    /// Whether the checkpoint that it replaces has all its work.
    pub fn adds_only_logs(&self) -> bool {
        self.placement.is_amendment && self.snapshot.weight == Weight::Log
    }
}

impl Submission {
    pub fn new(owner: Owner, source: Source, is_single: bool, timeout_ms: u64, now: Now) -> Self {
        Self { owner, source, is_single, since_ms: now.ms, timeout_ms }
    }

    pub fn address(&self) -> Address {
        match &self.source {
            Source::Path { step, .. } => Address { step: *step, revision: 0 },
            Source::Snapshot(part) => part.placement.address,
        }
    }

    pub fn part(&self) -> Option<&Part> {
        if let Source::Snapshot(part) = &self.source { Some(part) } else { None }
    }

    fn late_ms(&self) -> u64 {
        self.since_ms.saturating_add(self.timeout_ms)
    }

    fn order(&self) -> UploadOrder {
        let content = match self.source.clone() {
            Source::Path { path, .. } => Content::Path(path),
            Source::Snapshot(Part { snapshot, doubt, without, .. }) => {
                Content::Snapshot { snapshot, doubt, without }
            }
        };
        UploadOrder { address: self.address(), content }
    }
}

impl Commits {
    pub fn submit(&mut self, submission: Submission) {
        self.waiting.push_back(submission);
    }

    /// Waits for the outcome of the watch's commit.
    pub fn outcome(&mut self) -> Option<Result<(), Failure>> {
        self.outcome.take()
    }

    /// Drops the watch's commit, which has no outcome then. The log may still take a part that it has.
    pub fn withdraw(&mut self, turn: &mut Turn) {
        self.waiting.retain(|submission| submission.owner != Owner::Watch);
        if self.current.as_ref().is_some_and(|commit| commit.submission.owner == Owner::Watch) {
            self.abort(turn);
        }
    }

    fn abort(&mut self, turn: &mut Turn) -> Option<Submission> {
        let commit = self.current.take()?;
        if matches!(commit.stage, Stage::Uploading { .. }) {
            turn.act(Action::AbortUpload);
        }
        Some(commit.submission)
    }

    fn stage(&self) -> Option<&Stage> {
        self.current.as_ref().map(|commit| &commit.stage)
    }

    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty()
    }

    pub fn has_request(&self) -> bool {
        let current = self.current.iter().map(|commit| &commit.submission);
        current.chain(&self.waiting).any(|submission| submission.owner != Owner::Watch)
    }

    pub fn is_uploading(&self) -> bool {
        matches!(self.stage(), Some(Stage::Uploading { .. } | Stage::Pausing(_)))
    }

    /// Whether the files of a save are being stored. Logs, rows and the wait for other ranks do not count.
    pub fn is_storing_save(&self) -> bool {
        self.is_uploading()
            && self.current.as_ref().is_some_and(|it| it.submission.part().is_none_or(Part::is_save))
    }

    pub fn is_retrying(&self) -> bool {
        self.current.as_ref().is_some_and(|commit| commit.retry.is_some())
    }

    pub fn asked_ms(&self) -> Option<u64> {
        if let Some(Stage::Reported { asked_ms, .. }) = self.stage() { Some(*asked_ms) } else { None }
    }

    /// Since when the watch's part is reported.
    pub fn reported_ms(&self) -> Option<u64> {
        let commit = self.current.as_ref().filter(|commit| commit.submission.owner == Owner::Watch)?;
        if let Stage::Reported { since_ms, .. } = commit.stage { Some(since_ms) } else { None }
    }

    /// What the commit in progress waits for, as a kind and as a clause.
    pub fn obstacle(&self) -> Option<(UnsavedCause, String)> {
        let (cause, text) = match (self.stage()?, &self.store_trouble) {
            (Stage::Uploading { .. } | Stage::Pausing(_), Some(failure)) if self.is_retrying() => {
                return Some((failure.cause()?, failure.message.clone()));
            }
            (Stage::Uploading { .. } | Stage::Pausing(_), _) => {
                (UnsavedCause::SlowUpload, "the upload has not finished")
            }
            (Stage::Stored { .. }, _) => {
                (UnsavedCause::SlowUpload, "the upload of its results has not finished")
            }
            (Stage::Reported { waits: false, .. }, _) => {
                (UnsavedCause::CoordinatorsAway, "the coordinators have not answered yet")
            }
            (Stage::Reported { waits: true, .. }, _) => {
                (UnsavedCause::OtherRanks, "the other ranks of the gang have not stored this step")
            }
        };
        Some((cause, text.to_owned()))
    }
}

impl Rank {
    pub fn advance_commits(&mut self, turn: &mut Turn) -> Option<()> {
        // After the exit, no program could repeat its request, so only the patience of the attempt counts.
        if self.exited().is_none() && self.time_out(turn).is_some() {
            return Some(());
        }
        let Some(commit) = &mut self.commits.current else {
            let submission = self.commits.waiting.pop_front()?;
            self.begin_commit(submission, turn);
            return Some(());
        };
        match commit.stage {
            Stage::Pausing(retry) => {
                turn.until(retry.due_ms(self.limits.end_ms().min(commit.submission.late_ms())))?;
                commit.stage = Stage::Uploading { since_ms: turn.now.ms };
                turn.act(Action::Upload(commit.submission.order()));
                Some(())
            }
            Stage::Stored { .. } => self.report_commit(turn),
            Stage::Uploading { .. } | Stage::Reported { .. } => None,
        }
    }

    fn time_out(&mut self, turn: &mut Turn) -> Option<()> {
        let commits = &mut self.commits;
        let (submission, why) = match commits.waiting.iter().position(|it| turn.is_due(it.late_ms())) {
            Some(position) => {
                (commits.waiting.remove(position)?, "another commit of the task is running".to_owned())
            }
            None => {
                turn.until(commits.current.as_ref()?.submission.late_ms())?;
                let (_, why) = commits.obstacle()?;
                (commits.abort(turn)?, why)
            }
        };
        if commits.store_trouble.is_some() {
            turn.act(Action::NoteGivenUp);
        }
        self.conclude(submission.owner, Err(Failure::late(submission.timeout_ms, &why)), turn);
        Some(())
    }

    fn begin_commit(&mut self, mut submission: Submission, turn: &mut Turn) {
        // 1. Steps can only increase. A repeated commit of the newest own step is allowed.
        self.raise_declared_step(&mut submission);
        let address = submission.address();
        if let Some(newest) = self.steps.passed_by(address) {
            return self.conclude(submission.owner, Err(Failure::step_back(address.step, newest)), turn);
        }
        // 2. The results are captured beside the upload, so they are no earlier than the save.
        let part = submission.part();
        let grade = match part {
            Some(part) => self.grade_of(part),
            None => Grade { step_source: StepSource::Program, ..Grade::default() },
        };
        if self.records.has_peers || !part.is_some_and(Part::adds_only_logs) {
            let saved_ms = part.map_or(turn.now.wall_ms, |part| self.time_of_work(&part.snapshot, turn.now));
            self.want_results(address, saved_ms, turn);
        }
        if let Some(part) =
            part.filter(|it| it.placement.source != StepSource::Program && !it.placement.is_amendment)
        {
            Arc::make_mut(&mut self.account.guessed).add(address.step, part.snapshot.save.ended_ms);
        }
        turn.act(Action::Upload(submission.order()));
        let stage = Stage::Uploading { since_ms: turn.now.ms };
        self.commits.current = Some(Commit { submission, grade, stage, retry: None });
    }

    /// The watch may have committed the save of a request already, without knowing its step.
    fn raise_declared_step(&self, submission: &mut Submission) {
        let Source::Snapshot(Part { placement, .. }) = &mut submission.source else { return };
        let own = self.steps.committed_step().filter(|step| Some(*step) > self.setup.resumed);
        if let Some(step) = own.filter(|step| *step >= placement.address.step)
            && submission.owner != Owner::Watch
            && self.folder_ranks() == 1
        {
            placement.address.step = step.saturating_add(1);
            placement.source = StepSource::Counter;
        }
    }

    fn grade_of(&self, part: &Part) -> Grade {
        let Part { snapshot, placement, .. } = part;
        let adds_no_save = match snapshot.kind {
            CandidateKind::Save => false,
            // It may have taken the place of its save in the queue.
            CandidateKind::Amendment => self.steps.newest.is_some_and(|it| it.serial == snapshot.save.serial),
            CandidateKind::Progress => snapshot.doubt.is_some(),
        };
        Grade {
            doubt: part.doubt.clone(),
            doubtful_files: snapshot.doubtful_files.iter().take(DOUBTFUL_FILES_MAX).cloned().collect(),
            step_source: placement.source,
            is_amendment: placement.is_amendment,
            delay_ms: self.scans.paused_ms,
            save_name: listed(std::iter::once(snapshot.save.name.clone())),
            has_only_side_files: snapshot.save.has_only_side_files || adds_no_save,
            amends_work: placement.is_amendment && snapshot.weight > Weight::Log,
        }
    }

    pub fn on_uploaded(&mut self, result: Result<Upload, Failure>, turn: &mut Turn) {
        let is_cancelled = self.limits.is_cancelled;
        let commits = &mut self.commits;
        let Some(commit) = &mut commits.current else { return };
        let Stage::Uploading { since_ms } = commit.stage else { return };
        match result {
            Ok(upload) => {
                // An eviction skips a save that does not fit, so the time of an outage must not count. The tries before
                // this one may have uploaded most of the files, so it counts as at least the time of an earlier save.
                let mut took_ms = turn.now.ms - since_ms;
                match commit.retry.take() {
                    Some(_) => took_ms = took_ms.max(commits.usual_ms),
                    None => commits.usual_ms = took_ms,
                }
                commits.store_trouble = None;
                commit.stage = Stage::Stored { upload, took_ms };
            }
            Err(failure) if failure.is_outlasted(is_cancelled) => {
                commit.stage = Stage::Pausing(*commit.retry.insert(Retry::after(commit.retry, turn.now)));
                commits.store_trouble = Some(failure);
            }
            Err(failure) => {
                let owner = commit.submission.owner;
                commits.current = None;
                commits.store_trouble = None;
                self.conclude(owner, Err(failure), turn);
            }
        }
    }

    fn report_commit(&mut self, turn: &mut Turn) -> Option<()> {
        let commit = self.commits.current.as_ref()?;
        let Stage::Stored { upload, took_ms } = commit.stage.clone() else { return None };
        let submission = &commit.submission;
        // A revision replaces its checkpoint, so no resume could fall back to that if these results were lost.
        let replaces_save = submission.address().revision > 0
            && self.steps.newest.is_some_and(|newest| newest.quality > Quality::Doubtful)
            && !submission.part().is_some_and(Part::adds_only_logs);
        if replaces_save && self.are_results_on_their_way() {
            return None;
        }
        // A program that commits by itself waits for that, and so has done nothing since its save.
        let until_ms = self.exited().map_or(turn.now.wall_ms, |exited| exited.exit.wall_ms);
        let lag_ms =
            submission.part().map_or(0, |part| until_ms - self.time_of_work(&part.snapshot, turn.now));
        let address = submission.address();
        turn.act(Action::Report(Saved {
            step: address.step,
            part: upload.part,
            single: submission.is_single || self.setup.spec.is_single,
            took_ms,
            // The clock may have been set back.
            mark: Mark { lag_ms: u64::try_from(lag_ms).unwrap_or(0), ..Mark::default() },
            grade: commit.grade.clone(),
            scores: None,
            results: self.results.report_with(address, self.setup.token),
        }));
        let mut warnings = upload.warnings;
        // The warnings of a watched checkpoint are shown as what it lacks.
        let fallback = upload.part.copies.fallback.filter(|_| !self.setup.spec.is_watched());
        warnings.extend(fallback.map(|why| format!("the commit has waited for the store, because {why}")));
        let now_ms = turn.now.ms;
        self.commits.current.as_mut()?.stage =
            Stage::Reported { warnings, since_ms: now_ms, asked_ms: now_ms, waits: false };
        Some(())
    }

    /// Gives a commit's outcome to its owner.
    pub fn conclude(&mut self, owner: Owner, result: Result<Committed, Failure>, turn: &mut Turn) {
        match owner {
            Owner::Watch => self.commits.outcome = Some(result.map(drop)),
            Owner::Program(request) => {
                self.requests.answered_ms =
                    result.is_ok().then_some(turn.now.ms).or(self.requests.answered_ms);
                turn.act(Action::Reply { request, result });
            }
        }
    }

    /// Ends all commits. The end of the attempt is no reason by itself: the commit was waiting for something.
    pub fn end_commits(&mut self, turn: &mut Turn) {
        let obstacle = self.commits.obstacle();
        let is_past_deadline = self.limits.gone_ms.is_some_and(|gone_ms| gone_ms <= turn.now.ms);
        if self.commits.is_retrying() && is_past_deadline {
            turn.act(Action::NoteGivenUp);
        }
        let current = self.commits.abort(turn);
        let waiting = std::mem::take(&mut self.commits.waiting);
        for submission in current.into_iter().chain(waiting) {
            match (submission.owner, submission.part()) {
                (Owner::Watch, Some(part)) => {
                    let message = obstacle.clone().map_or(Failure::over().message, |(_, why)| why);
                    self.account.on_failure(&part.snapshot, &Failure { message, ..Failure::over() });
                }
                (owner, _) => self.conclude(owner, Err(Failure::over()), turn),
            }
        }
        self.account.cause = obstacle.map(|(cause, _)| cause).or(self.account.cause);
        self.end_requests(turn);
    }
}
