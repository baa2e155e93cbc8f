//! What the log has decided. A rank gets the verdicts on all steps of its gang, also late, twice, and for steps in
//! which it has no part.

use crate::commits::{Commit, Part, Source, Stage};
use crate::numbering::{Address, NewestCommit};
use crate::rank::Rank;
use crate::turn::Turn;
use crate::{Action, Committed, Failure, Records};
use muster_grading::{CandidateKind, Weight};
use muster_model::jobs::checkpoint::{Checkpoint, SaveAnswer};
use muster_model::training::grade::{Doubt, Grade};

#[derive(Debug, Clone, Default)]
pub(crate) struct Steps {
    /// The newest checkpoint of the index that is known to be committed, and the step of the newest of this attempt.
    committed: Option<Address>,
    own: Option<u64>,
    /// When the log has last taken a complete save.
    pub committed_ms: Option<u64>,
    /// The newest snapshot that is committed or resumed, and the last scan that it has all of.
    pub newest: Option<NewestCommit>,
    pub stored_scan: Option<u64>,
    /// The step of the newest complete snapshot that is committed, and when that of its save was made.
    pub complete: Option<u64>,
    pub saved_ms: Option<u64>,
    pub awaited: Option<Awaited>,
}

/// The step that other ranks have stored, and since when they have waited for any.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Awaited {
    pub address: Address,
    pub since_ms: u64,
}

impl Steps {
    pub fn after(resumed: Option<u64>) -> Self {
        Self { committed: resumed.map(|step| Address { step, revision: 0 }), ..Self::default() }
    }

    pub fn on_restored(&mut self, step: u64, doubt: Option<&Doubt>) {
        self.newest = Some(NewestCommit::resumed(step, doubt));
    }

    pub fn on_records(&mut self, records: &Records) {
        self.own = self.own.max(records.committed);
        self.committed = self.committed.max(records.committed.map(|step| Address { step, revision: 0 }));
        self.newest = records.newest.or(self.newest);
    }

    pub fn committed_step(&self) -> Option<u64> {
        self.committed.map(|address| address.step)
    }

    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// The newest step, if no checkpoint can have this address any more.
    pub fn passed_by(&self, address: Address) -> Option<u64> {
        let is_own = address.revision > 0 || self.own == Some(address.step);
        self.committed_step().filter(|newest| address.step < *newest || (address.step == *newest && !is_own))
    }
}

impl Rank {
    pub fn on_verdict(&mut self, address: Address, answer: SaveAnswer, turn: &mut Turn) {
        let is_awaited = |commit: &mut Commit| {
            commit.submission.address() == address && matches!(commit.stage, Stage::Reported { .. })
        };
        match answer {
            SaveAnswer::Waits => self.on_waits(address, turn),
            SaveAnswer::Refused(why) => {
                let is_unreported = self
                    .commits
                    .current
                    .as_mut()
                    .is_some_and(|commit| commit.submission.address() == address && !is_awaited(commit));
                if Some(address) != self.steps.committed && !is_unreported {
                    turn.act(Action::Forget(address));
                }
                if let Some(commit) = self.commits.current.take_if(is_awaited) {
                    self.conclude(commit.submission.owner, Err(Failure::refused(why)), turn);
                }
            }
            SaveAnswer::Committed { kept } => {
                let commit = self.commits.current.take_if(is_awaited);
                let warning = emptiness(&kept);
                self.settle(address, kept, commit.is_some(), turn);
                if let Some(commit) = commit {
                    self.on_committed(commit, warning, turn);
                }
            }
        }
    }

    fn on_waits(&mut self, address: Address, turn: &Turn) {
        let since_ms = self.steps.awaited.map_or(turn.now.ms, |awaited| awaited.since_ms);
        self.steps.awaited = Some(Awaited { address, since_ms });
        self.scans.news += 1;
        let commit = self.commits.current.as_mut().filter(|commit| commit.submission.address() == address);
        if let Some(Stage::Reported { asked_ms, waits, .. }) = commit.map(|commit| &mut commit.stage) {
            *asked_ms = turn.now.ms;
            *waits = true;
        }
    }

    /// The log has a checkpoint. `has_reported`: this rank has waited for that.
    fn settle(&mut self, address: Address, kept: Vec<Checkpoint>, has_reported: bool, turn: &mut Turn) {
        let own = kept.iter().find(|it| it.token == self.setup.token && it.step == address.step);
        if address.revision == 0 && own.is_none_or(|own| own.grade.doubt.is_none()) {
            self.on_saved(address.step, turn);
        }
        // An answer can be repeated after a later one.
        if Some(address) < self.steps.committed {
            return;
        }
        let is_new = Some(address) > self.steps.committed || self.steps.own < Some(address.step);
        let has_part = has_reported && own.is_some_and(|own| own.parts.len() > self.setup.rank as usize);
        let adds_only_logs =
            own.is_some_and(|own| address.revision > 0 && own.grade.is_amendment && !own.grade.amends_work);
        if is_new && self.records.has_peers && !has_part && !adds_only_logs {
            self.owe_results(address, turn);
        }
        self.steps.committed = Some(address);
        self.steps.own = Some(address.step);
        turn.act(Action::Settle { address, is_new, kept });
    }

    fn on_saved(&mut self, step: u64, turn: &Turn) {
        self.steps.committed_ms = Some(turn.now.ms);
        self.rhythm.on_committed(step, turn.now.ms);
        self.risk.on_advance();
    }

    fn on_committed(&mut self, commit: Commit, warning: Option<String>, turn: &mut Turn) {
        let Commit { submission, grade, stage, .. } = commit;
        let step = submission.address().step;
        match submission.source {
            Source::Path { path, .. } => turn.act(Action::RecordPath { path, step }),
            Source::Snapshot(part) => self.on_snapshot_committed(part, &grade, turn),
        }
        let mut warnings = if let Stage::Reported { warnings, .. } = stage { warnings } else { Vec::new() };
        warnings.extend(warning);
        self.conclude(submission.owner, Ok(Committed { step, warnings }), turn);
    }

    fn on_snapshot_committed(&mut self, part: Part, grade: &Grade, turn: &mut Turn) {
        let Part { snapshot, placement, .. } = &part;
        let address = placement.address;
        if part.is_save() && address.revision > 0 {
            self.on_saved(address.step, turn);
        }
        let is_complete = grade.doubt.is_none();
        let is_resumed = placement.is_amendment && self.steps.newest.is_some_and(|newest| newest.is_resumed);
        let newest = NewestCommit::of(snapshot, grade, address, is_resumed);
        self.steps.newest = Some(newest);
        self.steps.stored_scan = Some(snapshot.scan);
        self.scans.paused_ms = self.scans.paused_ms.saturating_sub(grade.delay_ms);
        self.risk.failed_commit = None;
        if is_complete {
            self.steps.complete = Some(address.step);
            // The beginning of a slow first save passes for progress.
            let has_open_file =
                snapshot.kind == CandidateKind::Progress && !snapshot.doubtful_files.is_empty();
            self.steps.saved_ms = (!placement.is_amendment && !has_open_file)
                .then_some(snapshot.made_ms)
                .or(self.steps.saved_ms);
            if !placement.is_amendment || snapshot.weight > Weight::Log {
                self.risk.on_advance();
            }
        }
        self.account_for_commit(snapshot, address.step, grade, turn);
        turn.act(Action::RecordSnapshot { snapshot: part.snapshot, newest, is_complete });
    }
}

/// The warning about a checkpoint without files that follows one with files.
fn emptiness(kept: &[Checkpoint]) -> Option<String> {
    let [.., before, new] = kept else { return None };
    (new.parts.iter().all(|part| part.files == 0) && before.size() > 0).then(|| {
        format!(
            "step {} has no files, unlike step {}; the next attempt resumes without them",
            new.step, before.step
        )
    })
}
