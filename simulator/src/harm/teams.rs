//! The two teams of a mixed run. The settings of their queues follow from the seed, and never change.

use super::contest::ContestTeams;
use crate::mutations::Plant;
use crate::rng::Rng;
use crate::users::accounts::announced;
use crate::world::World;
use muster_model::access::grants::FIRST_USER;
use muster_model::command::{Command, Request};
use muster_model::ids::IndexRef;
use muster_model::queues::PreemptionMode;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};

/// Operators also reserve workers for `night`.
pub(super) const TEAMS: [&str; 2] = ["day", "night"];
/// Half of the cluster.
pub(super) const QUOTA_GPUS: u32 = 4;
pub(super) const MIN_RUN_MS: u64 = 3_000;

/// The work that a queue keeps from preemption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    Nothing,
    /// The default: what a priority would destroy unasked.
    Unasked,
    Unsaved,
    All,
}

impl World {
    pub(super) fn protection_of(&self, queue: &str) -> Protection {
        if TEAMS.contains(&queue) {
            let all = [Protection::Nothing, Protection::Unasked, Protection::Unsaved, Protection::All];
            return Rng::new(self.options.seed, queue).pick(&all);
        }
        let is_off =
            self.oracle.quotas.0.get(queue).is_some_and(|spec| spec.preemption == Some(PreemptionMode::Off));
        if is_off { Protection::All } else { Protection::Nothing }
    }

    /// Both teams have a quota, or neither. In a market, one would add machines that only stay free.
    pub(super) fn has_quota(&self, queue: &str) -> bool {
        !self.options.market && TEAMS.contains(&queue) && Rng::new(self.options.seed, "quotas").chance(400)
    }

    /// Whether tasks of the queue move to make room. That is independent of its protection.
    pub(super) fn allows_moves(&self, queue: &str) -> bool {
        if self.options.contest {
            return ContestTeams::of(self.options.seed).get(queue).is_some_and(|team| team.allows_moves);
        }
        self.options.has_moves()
            && TEAMS.contains(&queue)
            && Rng::new(self.options.seed, &format!("moves of {queue}")).chance(800)
    }

    /// Whether the index may move to cheaper machines.
    pub(super) fn may_consolidate(&self, at: IndexRef) -> bool {
        let has_checkpoint = self.common_of(at).is_some_and(|common| common.checkpoint.is_some());
        let has_consent =
            self.oracle.reference.spec(at.job).is_some_and(|spec| self.allows_moves(&spec.queue));
        (has_checkpoint && has_consent) || self.is_moved_by_pools_alone(at)
    }

    /// Whether that needs no consent: the index is a single task without a deadline that saves on request, and its
    /// queue allows preemption.
    pub(super) fn is_moved_by_pools_alone(&self, at: IndexRef) -> bool {
        let Some((spec, common)) = self.oracle.reference.spec(at.job).zip(self.common_of(at)) else {
            return false;
        };
        common.checkpoint.as_ref().is_some_and(|it| it.every_ms.is_some())
            && common.gang.is_none()
            && common.deadline.is_none()
            && self.protection_of(&spec.queue) != Protection::All
    }

    /// The settings, until the log has them. They share the entry of a call, so no job runs without them.
    pub(crate) fn missing_team_settings(&self, op: usize) -> Vec<Command> {
        let mut commands = Vec::new();
        let mut all: Vec<(&str, Vec<QueueSetting>)> =
            [ALL_QUEUES].into_iter().chain(TEAMS).map(|queue| (queue, self.settings_of(queue))).collect();
        if self.options.contest {
            all.extend(ContestTeams::of(self.options.seed).0.iter().map(|team| (team.name, team.settings())));
        }
        for (queue, settings) in all {
            if self.oracle.quotas.0.contains_key(queue) {
                continue;
            }
            let id = format!("team-{queue}-{op}-{}", self.now);
            let request = Request { id, user: FIRST_USER.to_owned() };
            let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings });
            commands.push(announced(FIRST_USER, String::new(), 1));
            commands.push(Command::ChangeQueue { request, change });
        }
        commands
    }

    fn settings_of(&self, queue: &str) -> Vec<QueueSetting> {
        let preemption = match self.protection_of(queue) {
            Protection::All => QueueSetting::Preemption(Some(false)),
            Protection::Unasked => QueueSetting::PreemptionAuto,
            // With this bug, `plant_in_victims` decides instead.
            Protection::Unsaved if !self.planted.is(Plant::JudgesOneIndex) => QueueSetting::PreemptionIfSaved,
            Protection::Unsaved | Protection::Nothing => QueueSetting::Preemption(Some(true)),
        };
        let mut settings = vec![preemption, QueueSetting::MinRun(Some(MIN_RUN_MS))];
        if self.has_quota(queue) {
            settings.push(QueueSetting::Nominal(Counted::Gpus, Some(u64::from(QUOTA_GPUS) * 1_000)));
        }
        settings.extend(self.idle_limit_ms(queue).map(|ms| QueueSetting::Idle(Some(ms))));
        if self.allows_moves(queue) {
            settings.push(QueueSetting::Moves(Some(true)));
        }
        settings
    }
}
