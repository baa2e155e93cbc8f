//! A *contest* is a mixed run in which the work of three teams outlasts all submissions, so that it shows where each
//! team ends up. Its queues have nested quotas and weights, its gangs are elastic, and its GPUs have two prices.

mod i48_an_end;
mod i49_rights;
mod i50_places;
mod plants;
mod teams;
mod workload;

use super::Eviction;
use crate::world::World;
use muster_model::command::Command;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_state::Applied;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use teams::ContestTeams;
pub(crate) use workload::CONTEST_MS;

/// What the invariants about the outcome remember.
#[derive(Default)]
pub(super) struct ContestRecords {
    /// How often the scheduler has stopped each index since `counted_since`.
    stops: BTreeMap<IndexRef, u32>,
    counted_since: u64,
    /// When a job last came, or an attempt last began or ended.
    changed: u64,
    /// The jobs that have preempted.
    preemptors: BTreeSet<JobId>,
}

/// Member `m` is the first one that has applied the command.
pub(super) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    i50_places::on_applied(world, m, command, applied);
    if let Command::Preempt { at, .. } = command {
        world.oracle.harm.contest.preemptors.insert(at.job);
    }
    for event in &applied.events {
        match event {
            Event::AttemptEnded { at, cause: Cause::Evicted(reason), .. } if reason.is_preemption() => {
                i48_an_end::on_stopped(world, *at);
            }
            Event::AttemptEnded { .. } | Event::JobSubmitted { .. } => {
                world.oracle.harm.contest.stops.clear()
            }
            Event::AttemptPlaced { at, token, .. } => i50_places::check_budget(world, *at, *token),
            _ => continue,
        }
        world.oracle.harm.contest.changed = world.now;
    }
}

/// The victims that stop for the room of the waiting unit. Others only make room in one of its quotas.
pub(super) fn victims_for_room<'e>(world: &World, eviction: &'e Eviction) -> Vec<&'e Attempt> {
    if !world.options.contest {
        return eviction.victims.iter().collect();
    }
    let teams = ContestTeams::of(world.options.seed);
    let queue_of = |at: IndexRef| world.oracle.reference.spec(at.job).map_or("", |spec| spec.queue.as_str());
    let all: Vec<&str> = eviction.victims.iter().map(|victim| queue_of(victim.at)).collect();
    let claimant = queue_of(eviction.at);
    eviction.victims.iter().filter(|victim| !teams.frees_quota(claimant, queue_of(victim.at), &all)).collect()
}

pub(super) fn watch(world: &mut World, m: usize) {
    if world.options.contest {
        i49_rights::check(world, m);
        world.plant_preemptions_during_moves(m);
    }
}
