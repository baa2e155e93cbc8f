//! I11: charged failures stay within the retry policy, and without faults every call is answered
//! and every job ends.

use crate::world::World;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Cause;
use muster_model::workers::repair::RepairPhase;

pub(crate) fn on_ended(world: &mut World, at: IndexRef, cause: &Cause) {
    if !cause.is_charged() {
        return;
    }
    crate::groups::retries::on_charged(world, at, cause);
    let charged = world.oracle.charged.entry(at).or_default();
    *charged += 1;
    let charged = *charged;
    let Some(spec) = world.oracle.reference.spec(at.job) else { return };
    let limit = spec.common(&spec.tasks[at.task.0 as usize]).retry.attempts;
    if charged > limit {
        world.violate(format!("I11: {at:?} was charged {charged} failures; the limit is {limit}"));
    }
}

/// Number of heartbeats within which the log must record that an attempt runs. Every other report
/// may be lost, and three may arrive together after a pause of their leader.
const KNOWN_WITHIN: u64 = 6;
/// The same while decisions of the leader wait: a proposal may wait for as long as four others, one
/// after the other. (Ten were too few in 1 of 100,000 seeds.)
const KNOWN_WITHIN_QUEUE: u64 = 20;

/// Heartbeat `seq` of a session was acknowledged. What the worker reported as running long before,
/// over the same session, must be in the log; otherwise its timeout would never end it.
pub(crate) fn on_renewed(world: &mut World, session: u64, seq: u64) {
    let Some(open) = world.network.sessions.get(&session) else { return };
    // A late renewal can come from a member that has restarted since, and has not applied the log again.
    let leads = |m: &usize| world.members[*m].up && world.members[*m].led.is_some();
    let Some(m) = open.leader.filter(leads) else { return };
    let machine = &world.machines[open.worker];
    let state = &world.members[m].state;
    let within = if world.members[m].has_queue(world.now) { KNOWN_WITHIN_QUEUE } else { KNOWN_WITHIN };
    let due = machine.told.iter().filter(|(_, (over, beat))| *over == session && beat + within <= seq);
    let unknown = due.map(|(token, _)| *token).find(|token| {
        // In a gang only this rank must have started; others may still begin.
        let attempt = state.attempt(*token).zip(state.worker_named(&machine.spec.name));
        let seat = attempt.and_then(|(attempt, worker)| Some((attempt, attempt.seat_on(worker.id)?.0)));
        seat.is_some_and(|(attempt, rank)| !attempt.has_started(rank))
    });
    if let Some(token) = unknown {
        world.violate(format!(
            "I11: the worker reports token {token} as running, but the log does not contain it"
        ));
    }
}

/// Longer than the attempts of the workload, ms.
const RECENT_MS: u64 = 120_000;

/// Whether attempts still begin. Gangs that need all workers run one after the other, which can take
/// more than one liveness phase. The phase can also end in the pause between two attempts.
pub(crate) fn advances(world: &World) -> bool {
    let state = &world.members[world.most_applied()].state;
    state.live().any(|attempt| state.tick().since(attempt.placed.tick) < RECENT_MS)
        || (world.now < world.last_placed + RECENT_MS && state.jobs().any(|job| !job.state().is_terminal()))
}

/// Whether jobs may only wait for a reboot that never began, because the agent died after it had recorded the
/// order. The leader cannot tell that from a slow shutdown, and gives up after 30 minutes.
pub(crate) fn awaits_reboot(world: &World) -> bool {
    let state = &world.members[world.most_applied()].state;
    let mut repairs = state.workers().filter_map(|worker| worker.repair());
    repairs.any(|repair| repair.phase == RepairPhase::Rebooting)
        && state.jobs().any(|job| !job.state().is_terminal())
}

/// Checks the end of the liveness phase.
pub(crate) fn check(world: &mut World) {
    if !world.violations.is_empty() {
        return;
    }
    crate::groups::invariants::at_the_end(world);
    let waiting: Vec<usize> =
        (0..world.clients.ops.len()).filter(|op| world.clients.ops[*op].reply.is_none()).collect();
    if !waiting.is_empty() {
        let first = format!("{:?}", world.clients.ops[waiting[0]].command);
        world.violate(format!("I11: {} calls are unanswered, the first is {first}", waiting.len()));
    }
    let state = &world.members[world.most_applied()].state;
    let mut stuck = Vec::new();
    for job in state.jobs().filter(|j| !j.state().is_terminal()) {
        let live: Vec<String> = state.live_of_job(job.id).map(|a| format!("{a:?}")).collect();
        let tasks: Vec<String> = job
            .tasks()
            .iter()
            .map(|t| format!("{:?} held {} {:?} {:?}", t.phase, t.held, t.indices.runs(), t.parents))
            .collect();
        stuck.push(format!("I11: job {} stays {:?}: {tasks:?}; live {live:?}", job.id, job.state()));
    }
    let workers: Vec<String> =
        state.workers().map(|w| format!("{} {:?} {:?}", w.spec.name, w.state, state.used(w.id))).collect();
    if !stuck.is_empty() {
        stuck.push(format!("workers: {workers:?}"));
    }
    stuck.into_iter().for_each(|s| world.violate(s));
}
