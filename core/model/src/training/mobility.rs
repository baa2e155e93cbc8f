//! Whether a running task may move, how it saves for that, and what the move costs. The scheduler, apply and
//! `explain` all ask here. Out of scope: the steps of a move (`moves`).

use super::lineage::newest_complete;
use super::moves::{MoveFacts, MovePurpose, SaveWay};
use crate::jobs::attempt::Attempt;
use crate::jobs::checkpoint::Checkpoint;
use crate::jobs::job_spec::{JobSpec, StopSpec, TaskCommon};
use crate::queues::Specs;
use crate::time::Tick;

/// Between two moves, a task runs for this many times the duration of its last start.
pub const PAUSE_STARTS: u64 = 10;
/// No start counts as shorter, ms. The log does not see a program load unless it reports steps.
const START_MIN_MS: u64 = 1_000;
/// What a move waits for a save beyond twice the expected time, ms.
const SAVE_SLACK_MS: u64 = 20_000;

/// Why a task does not move. Lasting reasons come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveObstacle {
    /// Its queue has no `--moves on`, or its gang no `grow`.
    NotAllowed,
    Group,
    Replica,
    Deadline,
    StartedOver,
    Held,
    NotRunning,
    Moving,
    NoCheckpoint,
    MissedSave,
    /// Until this tick.
    MinRun(Tick),
    Pause(Tick),
}

impl MoveObstacle {
    /// When it ends, if only time has to pass.
    #[must_use]
    pub fn ends(self) -> Option<Tick> {
        match self {
            Self::MinRun(until) | Self::Pause(until) => Some(until),
            _ => None,
        }
    }

    /// The reason for users. It names no job.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::NotAllowed => "the queue of a task allows no moves",
            Self::Group => "a task is in a group",
            Self::Replica => "a task is a replica of a service",
            Self::Deadline => "a task has a deadline",
            Self::StartedOver => "a task has started over after a resume",
            Self::Held => "the job of a task is held",
            Self::NotRunning => "a task is starting or stopping",
            Self::Moving => "a task is already moving",
            Self::NoCheckpoint => "a task has not committed a checkpoint yet",
            Self::MissedSave => "a task has not saved since a move waited for it",
            Self::MinRun(_) => "a task has not had the minimum run time of its queue yet",
            Self::Pause(_) => "the last move of a task was too recent",
        }
    }
}

/// What a move that begins now is expected to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveEstimate {
    /// Until the old seats are free, ms. The task works for most of that time.
    pub free_in_ms: u64,
    /// The time in which the task makes no progress, ms. Multiply it by its GPUs to compare tasks.
    pub cost_ms: u64,
}

/// A live attempt, with all that decides about its move.
#[derive(Debug, Clone, Copy)]
pub struct Mover<'a> {
    pub attempt: &'a Attempt,
    pub job: &'a JobSpec,
    pub common: &'a TaskCommon,
    pub is_held: bool,
    /// The checkpoints of its index.
    pub kept: &'a [Checkpoint],
    pub queues: &'a Specs,
}

impl Mover<'_> {
    fn facts(&self) -> Option<&MoveFacts> {
        self.attempt.verdicts.moves.as_deref()
    }

    /// Why no move can begin now. `None` if one can.
    #[must_use]
    pub fn obstacle(&self, purpose: MovePurpose, now: Tick) -> Option<MoveObstacle> {
        let facts = self.facts();
        let pause = facts.and_then(|it| it.last_ended).map(|at| at.plus(PAUSE_STARTS * self.start_ms()));
        let obstacles = [
            self.veto(purpose),
            self.restart_obstacle(now),
            self.attempt.current_move().map(|_| MoveObstacle::Moving),
            facts.filter(|it| it.missed_saves > 0).map(|_| MoveObstacle::MissedSave),
            pause.filter(|until| now < *until).map(MoveObstacle::Pause),
        ];
        obstacles.into_iter().flatten().min()
    }

    /// The obstacles that also end a move that waits for its save.
    #[must_use]
    pub fn veto(&self, purpose: MovePurpose) -> Option<MoveObstacle> {
        let is_allowed = match purpose {
            MovePurpose::MakeRoom => self.queues.allows_moves(&self.job.queue),
            MovePurpose::Grow => self.common.gang.as_ref().is_some_and(|gang| gang.grow),
        };
        let has_started_over =
            self.attempt.verdicts.has_started_over() || self.facts().is_some_and(|it| it.has_started_over);
        first_obstacle(&[
            (!is_allowed, MoveObstacle::NotAllowed),
            (has_started_over, MoveObstacle::StartedOver),
            (self.is_held, MoveObstacle::Held),
        ])
    }

    /// The obstacles that also hold for the consolidation of pools.
    #[must_use]
    pub fn restart_obstacle(&self, now: Tick) -> Option<MoveObstacle> {
        let attempt = self.attempt;
        let Some(started) = attempt.started else { return Some(MoveObstacle::NotRunning) };
        let protected_until = started.tick.plus(self.queues.min_run_ms(&self.job.queue));
        first_obstacle(&[
            (self.common.group.is_some(), MoveObstacle::Group),
            (self.job.replica.is_some(), MoveObstacle::Replica),
            (self.common.deadline.is_some(), MoveObstacle::Deadline),
            (self.is_held, MoveObstacle::Held),
            (!attempt.is_undisturbed(), MoveObstacle::NotRunning),
            (newest_complete(self.kept).is_none(), MoveObstacle::NoCheckpoint),
            (now < protected_until, MoveObstacle::MinRun(protected_until)),
        ])
    }

    #[must_use]
    pub fn way(&self) -> SaveWay {
        if self.common.stop.signal != StopSpec::default().signal {
            SaveWay::Asked
        } else if self.facts().is_some_and(|it| it.saves_on_stop) {
            SaveWay::OnStop
        } else {
            SaveWay::Awaited
        }
    }

    /// The duration of its last start, ms.
    #[must_use]
    pub fn start_ms(&self) -> u64 {
        let attempt = self.attempt;
        let launch_ms = attempt.started.map_or(0, |started| started.tick.since(attempt.placed.tick));
        (launch_ms + attempt.verdicts.pace.as_ref().map_or(0, |pace| pace.begun_ms)).max(START_MIN_MS)
    }

    #[must_use]
    pub fn estimate(&self, now: Tick) -> MoveEstimate {
        let upload_ms = self.upload_ms();
        let wait_ms = match self.way() {
            SaveWay::OnStop => 0,
            SaveWay::Asked => upload_ms,
            // A save that is overdue is expected to be as late again.
            SaveWay::Awaited => self.interval_ms().abs_diff(self.unsaved_ms(now)),
        };
        MoveEstimate { free_in_ms: wait_ms + upload_ms, cost_ms: upload_ms + self.start_ms() }
    }

    /// Until when a move that begins now waits for the save.
    #[must_use]
    pub fn save_deadline(&self, now: Tick) -> Tick {
        let expected_ms = match self.way() {
            SaveWay::Awaited => self.interval_ms(),
            SaveWay::Asked | SaveWay::OnStop => self.common.stop.grace_ms,
        };
        now.plus(2 * (expected_ms + self.upload_ms()) + SAVE_SLACK_MS)
    }

    fn upload_ms(&self) -> u64 {
        newest_complete(self.kept).map_or(0, |newest| newest.took_ms)
    }

    /// The mean time between its saves, ms. Before its first one, the earlier attempts tell it.
    fn interval_ms(&self) -> u64 {
        let own = self.attempt.progress.timesheet.as_ref().and_then(|it| it.saved_ms.checked_div(it.saves));
        let gaps = self.kept.windows(2).map(|pair| pair[1].worked_ms.saturating_sub(pair[0].worked_ms));
        own.or_else(|| gaps.max()).or_else(|| self.kept.last().map(|only| only.worked_ms)).unwrap_or(0)
    }

    fn unsaved_ms(&self, now: Tick) -> u64 {
        let own = newest_complete(self.kept).filter(|it| it.saver() == self.attempt.token);
        own.map(|it| it.committed).or(self.attempt.started).map_or(0, |since| now.since(since.tick))
    }
}

fn first_obstacle(all: &[(bool, MoveObstacle)]) -> Option<MoveObstacle> {
    all.iter().find(|(applies, _)| *applies).map(|(_, obstacle)| *obstacle)
}
