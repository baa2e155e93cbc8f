//! The running work that a queue lets others stop, and the work that a priority alone must not destroy. Out of
//! scope: the rights of the waiting task (`claim`).

use super::queue::QueueSetting;
use super::specs::Specs;
use crate::compat::version::Rules;
use crate::jobs::attempt::Attempt;
use crate::jobs::checkpoint::Checkpoint;
use crate::jobs::job_spec::{DEFAULT_PRIORITY, JobSpec};
use crate::training::lineage::newest_complete;

/// The tasks of a queue that can be preempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreemptionMode {
    Off,
    /// Those with a checkpoint.
    Saved,
    /// All for a quota or when they are idle. For a priority, those without a [`Shield`].
    Auto,
    On,
}

impl PreemptionMode {
    /// The value of `queue set --preemption`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Saved => "saved",
            Self::Auto => "auto",
            Self::On => "on",
        }
    }

    /// Its part of the row of a queue.
    pub(super) fn settings(self) -> Vec<QueueSetting> {
        match self {
            Self::Off => vec![QueueSetting::Preemption(Some(false))],
            Self::Saved => vec![QueueSetting::Preemption(Some(true)), QueueSetting::PreemptionIfSaved],
            Self::Auto => vec![QueueSetting::PreemptionAuto],
            Self::On => vec![QueueSetting::Preemption(Some(true))],
        }
    }
}

/// Why work cannot resume after a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shield {
    NoCheckpoint,
    /// Its program has ignored a checkpoint.
    StartsOver,
    /// A batch job with `--no-requeue`, which ends at its first stop.
    NoRequeue,
}

impl Shield {
    /// That of one attempt, whose index has the checkpoints `kept`.
    #[must_use]
    pub fn of_attempt(attempt: &Attempt, kept: &[Checkpoint]) -> Option<Self> {
        if newest_complete(kept).is_none() {
            return Some(Self::NoCheckpoint);
        }
        attempt.verdicts.loses_work_at_a_stop().then_some(Self::StartsOver)
    }
}

impl JobSpec {
    /// Whether its owner has chosen a priority below the default, and so accepts the loss of unsaved work.
    #[must_use]
    pub fn volunteers(&self) -> bool {
        self.priority < DEFAULT_PRIORITY && !self.has_imposed_priority
    }

    /// Whether this priority would be a low one without the consent of its owner, if another user set it.
    #[must_use]
    pub fn would_impose(&self, priority: u8, rules: Rules) -> bool {
        rules.priorities_spare_work() && priority < DEFAULT_PRIORITY && !self.volunteers()
    }

    /// Moves its priority into the range of a queue.
    pub fn fit_priority(&mut self, (low, high): (u8, u8), rules: Rules) {
        let priority = self.priority.clamp(low, high);
        self.has_imposed_priority = self.would_impose(priority, rules);
        self.priority = priority;
    }
}

impl Specs {
    /// What keeps a higher priority from a unit of this job. `of_unit`: that of any attempt that would stop.
    #[must_use]
    pub fn shield(&self, job: &JobSpec, of_unit: Option<Shield>) -> Option<Shield> {
        if job.volunteers() || self.preemption(&job.queue) != PreemptionMode::Auto {
            return None;
        }
        if job.batch.as_deref().is_some_and(|batch| batch.no_requeue) {
            return Some(Shield::NoRequeue);
        }
        of_unit
    }
}
