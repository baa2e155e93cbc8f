//! What the parts of the machine share, and the questions about it that several of them ask.

use crate::account::Account;
use crate::commits::Commits;
use crate::gang::notes::Notes;
use crate::gang::reports::Reports;
use crate::gang::rhythm::Rhythm;
use crate::limits::Limits;
use crate::machine::{Exited, Phase, Stop, StopWait};
use crate::requests::Requests;
use crate::results::Results;
use crate::risk::Risk;
use crate::scans::Scans;
use crate::snapshots::Queue;
use crate::turn::{Now, Turn};
use crate::verdicts::Steps;
use crate::{Action, Event, Failure, Records, Setup};
use muster_grading::End;
use muster_grading::pairing::{
    self, Address, FolderState, LogRules, OwnSaves, RankFacts, RankHistory, StepFacts,
};

/// The state of one rank. Each part owns one field.
#[derive(Debug, Clone)]
pub(crate) struct Rank {
    pub setup: Setup,
    pub records: Records,
    pub phase: Phase,
    /// See [`Event::Abandoned`].
    pub is_abandoned: bool,
    pub limits: Limits,
    pub scans: Scans,
    pub queue: Queue,
    pub requests: Requests,
    pub commits: Commits,
    pub steps: Steps,
    pub results: Results,
    pub notes: Notes,
    pub reports: Reports,
    pub rhythm: Rhythm,
    pub risk: Risk,
    pub account: Account,
}

impl Rank {
    pub fn new(setup: Setup) -> Self {
        Self {
            records: Records::default(),
            phase: Phase::Preparing,
            is_abandoned: false,
            limits: Limits::default(),
            scans: Scans::default(),
            queue: Queue::default(),
            requests: Requests::default(),
            commits: Commits::default(),
            steps: Steps::after(setup.resumed),
            results: Results::default(),
            notes: Notes::default(),
            reports: Reports::default(),
            rhythm: Rhythm::default(),
            risk: Risk::default(),
            account: Account::default(),
            setup,
        }
    }

    /// Continues from the records.
    pub fn begin(&mut self, records: Records, turn: &mut Turn) {
        self.steps.on_records(&records);
        self.limits.is_cancelled |= records.is_cancelled;
        self.scans.hurry(turn.now.ms);
        self.records = records;
        self.adopt_results(turn);
    }

    /// Answers what has an answer, after the attempt is over.
    pub fn on_event_too_late(&self, event: &Event, turn: &mut Turn) {
        match event {
            Event::Requested(request) => {
                turn.act(Action::Reply { request: request.id, result: Err(Failure::over()) })
            }
            Event::StopWanted { .. } | Event::StopStillWanted => {
                turn.act(Action::MaySignal { has_waited: false })
            }
            Event::Grace { .. } => turn.act(Action::EndGrace),
            _ => {}
        }
    }

    /// The last scan has ended.
    pub fn on_storing(&mut self, exited: Exited, turn: &mut Turn) {
        if !self.is_abandoned {
            self.report_end(turn);
            self.want_last_results(exited, turn);
        }
    }

    /// The stop that waits or has waited for a save, while its time lasts. A new one counts only once the reports of
    /// the other ranks are read, because the report of rank 0 then speaks for them.
    pub fn stop(&self, now: Now) -> Option<Stop> {
        let stop = match self.phase {
            Phase::Stopping { stop, wait: StopWait::Reports(since_ms) } if since_ms == stop.since_ms => None,
            Phase::Stopping { stop, .. } => Some(stop),
            Phase::Signalled { stop, .. } => stop,
            _ => None,
        };
        stop.filter(|stop| now.ms < stop.until_ms)
    }

    /// The wall time of the signal of a stop.
    pub fn signalled_ms(&self) -> Option<i64> {
        match self.phase {
            Phase::Signalled { wall_ms, .. } => Some(wall_ms),
            _ => self.exited()?.end.signalled_ms,
        }
    }

    pub fn exited(&self) -> Option<Exited> {
        match self.phase {
            Phase::Exited { exited, .. } | Phase::Storing(exited) | Phase::Over(exited) => Some(exited),
            _ => None,
        }
    }

    /// How the program has ended, once the last scan has seen what it has left.
    pub fn end(&self) -> Option<End> {
        if let Phase::Storing(exited) | Phase::Over(exited) = self.phase { Some(exited.end) } else { None }
    }

    /// Since when the program has failed by itself.
    pub fn failed_ms(&self) -> Option<u64> {
        self.exited().filter(|exited| exited.exit.has_failed).map(|exited| exited.since_ms)
    }

    pub fn has_dir(&self) -> bool {
        self.setup.spec.dir.is_some()
    }

    /// The number of ranks that store a part of `checkpoint.dir`.
    pub fn folder_ranks(&self) -> u32 {
        self.records.folder.map_or(0, |folder| folder.ranks)
    }

    pub fn has_shared_folder(&self) -> bool {
        self.records.folder.is_some_and(|folder| folder.is_shared)
    }

    /// Whether this is rank 0 of a gang that saves in one folder.
    pub fn judges_shared_folder(&self) -> bool {
        self.setup.rank == 0 && self.records.gang.is_some_and(|gang| gang.is_shared)
    }

    /// Whether each rank commits what matches `checkpoint.watch`.
    pub fn is_watched_gang(&self) -> bool {
        !self.has_dir() && self.records.has_peers && !self.setup.spec.is_single
    }

    /// Whether the next checkpoint of a gang may need a save of this rank.
    pub fn saves_in_parts(&self) -> bool {
        let is_watched =
            self.setup.spec.watch.is_some() && self.is_watched_gang() && self.obstacle().is_none();
        self.records.has_peers && (self.has_dir() || is_watched)
    }

    /// Whether a checkpoint can be replaced by another one of the same step.
    pub fn has_revisions(&self) -> bool {
        !self.setup.spec.is_local
    }

    pub fn own_saves(&self, now: Now) -> OwnSaves {
        let commits_itself = self.setup.rank == 0 || !self.has_dir();
        OwnSaves {
            is_in_save: self.scans.view.is_saving,
            is_committing: self.queue.is_committing || (commits_itself && !self.queue.is_empty()),
            has_committed: self
                .steps
                .saved_ms
                .zip(self.stop(now))
                .is_some_and(|(made_ms, stop)| made_ms >= stop.since_ms),
            is_shared: self.has_shared_folder(),
        }
    }

    pub fn log_rules(&self) -> LogRules {
        if self.setup.spec.is_local || self.requests.has_asked {
            LogRules::NeedsAttempt
        } else {
            LogRules::KeepsParts
        }
    }

    /// What decides how the saves of this rank go with those of the others. `tried`: see [`StepFacts::tried`].
    pub fn facts(&self, tried: Option<Address>, now: Now) -> RankFacts {
        let view = &self.scans.view;
        RankFacts {
            settle_ms: self.setup.spec.settle_ms,
            rules: self.log_rules(),
            phase: match (self.end(), self.stop(now)) {
                (Some(end), _) => pairing::Phase::Ended(end),
                (None, Some(_)) => pairing::Phase::Stopping,
                (None, None) => pairing::Phase::Running,
            },
            has_failed: self.failed_ms().is_some(),
            folder: if view.has_round { FolderState::InSave } else { FolderState::AtRest },
            held: self.queue.iter().map(|snapshot| self.queue.held(snapshot, now)).collect(),
            newest_save: view.newest_save.clone(),
            is_save_continued: view.is_save_continued,
            has_recurring_data: view.has_recurring_data,
            has_new_work: view.has_new_work,
            steps: StepFacts {
                resumed: self.setup.resumed,
                committed: self.steps.committed_step(),
                highest_kept: self.setup.highest_kept,
                newest: self.steps.newest.map(|newest| newest.address),
                complete: self.steps.complete,
                tried,
            },
            history: RankHistory::default(),
        }
    }

    /// The last scan that a checkpoint has all of. A resumed one has what the folder had before the first.
    pub fn stored_scan(&self) -> Option<u64> {
        let stored = self.steps.stored_scan.or(self.setup.resumed.map(|_| 0));
        stored.filter(|_| self.scans.has_ended())
    }
}
