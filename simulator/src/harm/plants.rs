//! Planted bugs that do harm. They change or add decisions of the leader, so they need nothing of the scheduler.

use super::has_gpus;
use super::teams::Protection;
use crate::mutations::Plant;
use crate::replicas::member::Origin;
use crate::world::World;
use muster_model::command::{Command, Placement};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_state::Applied;

/// The pause after which a task that has met an outage wants its GPUs again, ms.
const PAUSE_MS: u64 = 2_000;

impl World {
    /// Halves the priority of a submitted job. The order stays, but nearly all jobs seem to volunteer.
    pub(crate) fn plant_in_priority(&self, mut command: Command) -> Command {
        if self.planted.is(Plant::LowersPriorities)
            && let Command::Submit { spec, parts: 0, .. } = &mut command
        {
            let mut job = spec.decode().expect("the workload's own");
            job.priority /= 2;
            *spec = SpecBytes::encode(&job);
        }
        command
    }

    /// Changes the victims of a preemption before it enters the log.
    pub(crate) fn plant_in_victims(&self, mut command: Command) -> Command {
        let Command::Preempt { at, tokens } = &mut command else { return command };
        if self.planted.is(Plant::JudgesOneIndex) {
            tokens.retain(|token| !self.is_protected_alone(*token));
        }
        if self.planted.is(Plant::EmptiesRacks) && self.needs_rack(*at) {
            let mut others = self.holders_below(*at);
            others.retain(|token| !tokens.contains(token));
            tokens.extend(others);
        }
        command
    }

    /// A task that has met an outage preempts after its pause, whatever its server does.
    pub(super) fn plant_preemptions_in_outages(&mut self) {
        let Some(leader) = self.cluster.leader.filter(|_| self.planted.is(Plant::PreemptsInOutage)) else {
            return;
        };
        let due = self.oracle.harm.unanswered.iter().filter(|(_, since)| **since + PAUSE_MS <= self.now);
        let preemption = |at: IndexRef| {
            let token = *self.holders_below(at).first()?;
            Some(Command::Preempt { at, tokens: vec![token] })
        };
        let commands: Vec<Command> = due.filter_map(|(at, _)| preemption(*at)).collect();
        if !commands.is_empty() {
            self.propose(leader, commands, Origin::NoCaller);
        }
    }

    /// A replica gets its GPUs back after a timeout, whichever task has reserved them.
    pub(crate) fn plant_replacements(&mut self, m: usize, applied: &Applied) {
        if !self.planted.is(Plant::PassesReservations) {
            return;
        }
        for event in &applied.events {
            if let Event::AttemptEnded { at, cause: Cause::Timeout, retried: true, .. } = event
                && let Some(seats) = self.oracle.harm.seats.get(at).cloned()
            {
                let placements = vec![Placement { at: *at, seats, port: 0 }];
                self.propose(m, vec![Command::ApplyPlan { placements }], Origin::NoCaller);
            }
        }
    }

    fn is_protected_alone(&self, token: Token) -> bool {
        let Some((at, _)) = self.oracle.live.get(&token) else { return false };
        let spec = self.oracle.reference.spec(at.job);
        spec.is_some_and(|spec| self.protection_of(&spec.queue) == Protection::Unsaved)
            && !self.oracle.harm.saved.contains(at)
    }

    fn needs_rack(&self, at: IndexRef) -> bool {
        let common =
            self.oracle.reference.spec(at.job).and_then(|spec| Some(spec.common(spec.task(at.task)?)));
        common.and_then(|common| common.gang.as_ref()).is_some_and(|gang| gang.require.is_some())
    }

    /// The attempts with GPUs and a lower priority that no queue protects.
    fn holders_below(&self, at: IndexRef) -> Vec<Token> {
        let reference = &self.oracle.reference;
        let priority = reference.spec(at.job).map_or(0, |spec| spec.priority);
        let may_stop = |holder: &IndexRef| {
            let spec = reference.spec(holder.job);
            spec.is_some_and(|it| {
                it.priority < priority && self.protection_of(&it.queue) == Protection::Nothing
            })
        };
        let all = self.oracle.live.iter().filter(|(_, (holder, seats))| has_gpus(seats) && may_stop(holder));
        all.map(|(token, _)| *token).collect()
    }
}
