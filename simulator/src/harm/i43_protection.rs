//! I43: work that its queue or its quota protects is not preempted, also not through a peer. The exception is a
//! deadlock of groups, after a wait.

use super::i42_evictions::described;
use super::teams::{MIN_RUN_MS, Protection, QUOTA_GPUS, TEAMS};
use super::{Eviction, gpus_of_job, has_gpus};
use crate::groups::starved_since;
use crate::world::World;
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Attempt;
use muster_model::time::Tick;
use muster_model::training::moves::Room;
use muster_model::workers::repair::RepairPhase;

/// How long a deadlock lasts before a group stops, ms.
const DEADLOCK_MS: u64 = 60_000;
/// The same for a group whose queue forbids that preemption.
pub(crate) const PROTECTED_DEADLOCK_MS: u64 = 30 * 60_000;
/// By how much the times of the log and of these records can differ, ms.
const SLACK_MS: u64 = 2_000;

/// Why an attempt must not be preempted.
struct Shield {
    why: String,
    /// How long it holds in a deadlock, ms.
    deadlock_ms: u64,
}

pub(super) fn on_eviction(world: &mut World, eviction: &Eviction) {
    for stopped in eviction.victims.iter().chain(&eviction.peers) {
        let shield = by_queue(world, eviction, stopped).or_else(|| by_quota(world, eviction, stopped));
        let Some(shield) = shield else { continue };
        let Some(lacks) = lacks_exception(world, eviction, stopped, &shield) else {
            world.oracle.seen.insert("ProtectedYielded".to_owned());
            continue;
        };
        return world.violate(format!(
            "I43: {} stops ({:?}) for {:?}, as decided at {} ms, but {}, and {lacks}",
            described(stopped),
            stopped.stop,
            eviction.at,
            eviction.decided,
            shield.why,
        ));
    }
}

/// A move needs the consent of the queue or the gang, and respects the minimum run time. Growth and
/// consolidation have no `room`.
pub(super) fn on_move(world: &mut World, attempt: &Attempt, room: Option<&Room>, now: Tick) {
    let keeps_size = attempt.current_move().is_some_and(|it| it.target.len() == attempt.seats.len());
    let is_allowed = if attempt.current_move().is_some_and(|it| it.consolidates) {
        world.may_consolidate(attempt.at)
    } else if keeps_size {
        world.oracle.reference.spec(attempt.at.job).is_some_and(|spec| world.allows_moves(&spec.queue))
    } else {
        crate::invariants::i9_gangs::gang(world, attempt.at).is_some_and(|gang| gang.grow)
    };
    let ran_ms = attempt.started.map_or(0, |started| now.since(started.tick));
    let mover = described(attempt);
    if !is_allowed {
        world.violate(format!("I43: {mover} moves for {room:?}, which its queue or gang does not allow"));
    } else if ran_ms < MIN_RUN_MS {
        world.violate(format!("I43: {mover} moves after {ran_ms} ms, within its minimum run time"));
    }
}

/// Notes which teams ask for more than their quota.
pub(super) fn follow_demand(world: &mut World, m: usize) {
    for team in TEAMS {
        let open = world.members[m].state.jobs().filter(|job| !job.state().is_terminal());
        let specs = open.filter_map(|job| world.oracle.reference.spec(job.id));
        let asked: u32 = specs.filter(|spec| spec.queue == team).map(gpus_of_job).sum();
        // The demand has lasted until this command, even if the last one was long ago.
        let exceeded = world.oracle.harm.exceeded.entry(team).or_default();
        *exceeded = if asked > QUOTA_GPUS { u64::MAX } else { world.now.min(*exceeded) };
    }
}

/// Notes the machines that will be free and whole when their reset or reboot is over.
pub(super) fn follow_repairs(world: &mut World, m: usize) {
    let state = &world.members[m].state;
    for (w, machine) in world.machines[..world.options.workers].iter().enumerate() {
        let worker = state.worker_named(&machine.spec.name).filter(|it| state.tokens_of(it.id).is_empty());
        let is_repaired = worker
            .and_then(|worker| worker.repair())
            .is_some_and(|repair| matches!(repair.phase, RepairPhase::Resetting | RepairPhase::Rebooting));
        if is_repaired {
            world.oracle.harm.repaired_since.entry(w).or_insert(world.now);
        } else {
            world.oracle.harm.repaired_since.remove(&w);
        }
    }
}

fn by_queue(world: &World, eviction: &Eviction, stopped: &Attempt) -> Option<Shield> {
    let spec = world.oracle.reference.spec(stopped.at.job)?;
    let why = match world.protection_of(&spec.queue) {
        // I56 judges the default.
        Protection::Nothing | Protection::Unasked => return None,
        Protection::All => format!("the queue {} has preemption off", spec.queue),
        Protection::Unsaved => {
            let task = stopped.at.task;
            let only_serves = spec.group_of(task).is_some_and(|group| group.ends_with != Some(task))
                && spec.common(spec.task(task)?).checkpoint.is_none();
            // The leader cannot have known a later start.
            let has_worked = *world.oracle.started.get(&stopped.token)? + SLACK_MS < eviction.decided;
            if only_serves || !has_worked || world.oracle.harm.saved.contains(&stopped.at) {
                return None;
            }
            format!("it has never saved, which the queue {} protects", spec.queue)
        }
    };
    Some(Shield { why, deadlock_ms: PROTECTED_DEADLOCK_MS })
}

fn by_quota(world: &World, eviction: &Eviction, stopped: &Attempt) -> Option<Shield> {
    let queue_of = |job: JobId| world.oracle.reference.spec(job).map(|spec| spec.queue.as_str());
    let queue = queue_of(stopped.at.job).filter(|queue| world.has_quota(queue))?;
    // No quota protects an idle unit. I51 judges whether it was idle.
    let has_yielded =
        eviction.victims.iter().any(|it| it.at.job == stopped.at.job && it.verdicts.has_yielded());
    if queue_of(eviction.at.job) == Some(queue) || has_yielded {
        return None;
    }
    let of_team = || world.oracle.live.values().filter(|(at, _)| queue_of(at.job) == Some(queue));
    let in_use: usize = of_team().flat_map(|(_, seats)| seats).map(|seat| seat.devices.len()).sum();
    let is_named = eviction.victims.iter().any(|victim| victim.token == stopped.token);
    let is_within = if is_named && has_gpus(&stopped.seats) {
        in_use <= QUOTA_GPUS as usize
    } else {
        // Only the leader judges an attempt by its peers, and it also counts what it keeps for waiting work.
        let exceeded = *world.oracle.harm.exceeded.get(queue)?;
        exceeded.saturating_add(SLACK_MS) < eviction.decided
            && of_team().any(|(at, seats)| at.job == stopped.at.job && has_gpus(seats))
    };
    let why = format!("the queue {queue} uses {in_use} GPUs and has a quota of {QUOTA_GPUS}");
    is_within.then_some(Shield { why, deadlock_ms: DEADLOCK_MS })
}

/// Why no deadlock allows the stop. `None` if one does.
fn lacks_exception(world: &World, eviction: &Eviction, stopped: &Attempt, shield: &Shield) -> Option<String> {
    let (Some(since), Some(_)) = (starved_since(world, stopped.at), starved_since(world, eviction.at)) else {
        return Some("the two are in no deadlock".to_owned());
    };
    let waited_ms = world.now - since;
    // After a rerun, the log counts from an earlier end.
    if waited_ms + SLACK_MS < shield.deadlock_ms && !world.oracle.harm.touched.contains(&stopped.at.job) {
        return Some(format!("its deadlock has lasted only {waited_ms} of {} ms", shield.deadlock_ms));
    }
    let spec = world.oracle.reference.spec(eviction.at.job)?;
    let common = spec.common(spec.task(eviction.at.task)?);
    let needs_one_machine = common.gang.is_none() && common.resources.gpu_count() > 0;
    let mut repaired = world.oracle.harm.repaired_since.iter();
    let (w, _) = repaired.find(|(_, since)| needs_one_machine && **since + SLACK_MS < eviction.decided)?;
    Some(format!("the reset or reboot of w{w} will make room"))
}
