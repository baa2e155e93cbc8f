//! The event that tells the owner of a group about the begin of a deadlock.

use crate::view::View;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::Command;
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::values::duration::Millis;
use muster_state::deadlock_request;
use std::collections::BTreeMap;

/// The last deadlock of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeadlockNews {
    /// Since when the group is starved. Each leader knows this time, so it names the deadlock.
    since: Tick,
    /// When this leader found the deadlock.
    found: Tick,
    /// After which time the group may be stopped, ms.
    wait_ms: u64,
    is_told: bool,
}

impl DeadlockNews {
    pub fn new(since: Tick, wait_ms: u64, now: Tick) -> Self {
        Self { since, found: now, wait_ms, is_told: false }
    }

    /// All namespaces read these events, so they name no task and no other job.
    fn command(self, id: GroupId) -> Command {
        let detail = format!(
            "one of its groups and another group each hold the room for the other's replacement; free a GPU or \
             cancel one of them, or the group may be restarted after {}",
            Millis(self.wait_ms)
        );
        Command::RecordEvent {
            request: deadlock_request(id, self.since),
            event: Happened::new(ClusterEventKind::JobDeadlocked, id.job.to_string(), detail),
        }
    }
}

impl View {
    /// When the deadlock of a starved group began: with its event. Forecasts record none, so until then the
    /// cycle that found it counts. `None` if no earlier cycle has.
    pub(super) fn deadlock_began(&self, id: GroupId) -> Option<Tick> {
        let group = self.groups.get(&id)?;
        let current = group.deadlock.filter(|news| Some(news.since) == group.state.starved_since);
        group.state.deadlock_announced.or(current.map(|news| news.found))
    }

    /// Keeps the deadlocks that a cycle has found.
    pub(crate) fn note_deadlocks(&mut self, found: BTreeMap<GroupId, DeadlockNews>) {
        for (id, news) in found {
            if let Some(group) = self.groups.get_mut(&id)
                && group.deadlock.is_none_or(|known| known.since != news.since)
            {
                group.deadlock = Some(news);
            }
        }
    }

    /// The events of the deadlocks that have begun. Each group gets one.
    pub fn new_deadlocks(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        for (id, group) in &mut self.groups {
            if let Some(news) = group.deadlock.as_mut().filter(|news| !news.is_told) {
                news.is_told = true;
                commands.push(news.command(*id));
            }
        }
        commands
    }
}
