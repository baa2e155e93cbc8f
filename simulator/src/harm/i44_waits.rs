//! I44: no GPU is held for long by a unit that cannot begin, and nothing keeps a reserved unit waiting without a
//! bound.
//!
//! The log does not contain the reservations of waiting tasks. But a gang that needs every GPU has reserved all
//! workers, so each grant to a lower priority passes it.

use super::i42_evictions::described;
use super::workload::WIDE;
use super::{gpus_of_index, has_gpus};
use crate::world::World;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::placement::Seat;

/// How long a group that has not begun may keep its GPUs after an outage, ms.
const HOLDS_MS: u64 = 15_000;
/// Time within which a leader makes a reservation, and its earlier plans reach the log, ms.
const RESERVES_MS: u64 = 10_000;
/// How often one index may pass a reservation after a timeout. All tasks have the same time limit, so only a
/// late start of another one leaves a gap for it.
const PASSES_MAX: u32 = 3;

pub(super) fn check_barriers(world: &mut World, m: usize) {
    let state = &world.members[m].state;
    let harm = &world.oracle.harm;
    let wrong = state.live().filter(|it| has_gpus(&it.seats) && !it.is_cut()).find_map(|attempt| {
        let held_ms = state.tick().since(*harm.outages.get(&attempt.at.job)?);
        let waits = harm.at_barrier.contains_key(&attempt.token) && !harm.begun.contains(&attempt.at.job);
        (waits && held_ms > HOLDS_MS).then(|| {
            let holder = described(attempt);
            format!(
                "I44: {holder} holds its GPUs at the barrier, {held_ms} ms after a peer has met an outage"
            )
        })
    });
    if let Some(what) = wrong {
        world.violate(what);
    }
}

pub(super) fn on_submitted(world: &mut World, m: usize, job: JobId) {
    if world.members[m].state.job(job).is_some_and(|job| job.spec.name == WIDE) {
        world.oracle.harm.wide.insert(job, world.now);
    }
}

pub(super) fn on_placed(world: &mut World, at: IndexRef, seats: &[Seat]) {
    world.oracle.harm.wide.remove(&at.job);
    if !world.oracle.harm.timed_out.remove(&at) || !has_gpus(seats) {
        return;
    }
    let waiting = world.oracle.harm.wide.iter().map(|(gang, since)| (*gang, *since));
    let passed: Vec<(JobId, u64)> =
        waiting.filter(|(gang, since)| is_passed(world, *gang, *since, at)).collect();
    for (gang, since) in passed {
        let passes = world.oracle.harm.passes.entry((gang, at)).or_default();
        *passes += 1;
        if *passes > PASSES_MAX {
            world.violate(format!(
                "I44: job {gang} has waited for all workers since {since} ms, but {at:?} with a lower priority \
                 has got GPUs after more than {PASSES_MAX} timeouts, without a new event"
            ));
        }
    }
}

/// No gang grows while one of its queue waits for all workers, except onto the machines of a pool.
pub(super) fn on_growth(world: &mut World, attempt: &Attempt, decided: u64) {
    let harm = &world.oracle.harm;
    let queue_of = |job: JobId| world.oracle.reference.spec(job).map(|spec| &spec.queue);
    let mut waiting = harm
        .wide
        .iter()
        .filter(|(gang, _)| !harm.touched.contains(*gang) && queue_of(**gang) == queue_of(attempt.at.job));
    let passed = waiting.find(|(_, since)| harm.calm.since.max(**since) + RESERVES_MS < decided);
    if let Some((gang, since)) = passed.filter(|_| !world.options.cloud) {
        let grower = described(attempt);
        let what = format!("I44: job {gang} has waited for all workers since {since} ms, but {grower} grows");
        world.violate(what);
    }
}

/// Whether the reservation of a gang that was submitted at `since` binds the index.
fn is_passed(world: &World, gang: JobId, since: u64, at: IndexRef) -> bool {
    let reference = &world.oracle.reference;
    let Some((reserved, passing)) = reference.spec(gang).zip(reference.spec(at.job)) else { return false };
    let harm = &world.oracle.harm;
    since.max(harm.calm.since) + RESERVES_MS < world.now
        && !harm.touched.contains(&gang)
        && reserved.priority > passing.priority
        // Work within its quota passes work that borrows.
        && !world.has_quota(&passing.queue)
        && !keeps_gpus(passing)
}

/// Whether the group holds GPUs until its replicas have finished. A reservation then has to let them continue.
fn keeps_gpus(spec: &JobSpec) -> bool {
    let mut tasks = (0..).map(TaskNo).zip(&spec.tasks);
    tasks.any(|(no, task)| spec.common(task).timeout_ms.is_none() && gpus_of_index(spec, no) > 0)
}
