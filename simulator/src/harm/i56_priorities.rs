//! I56: a priority destroys no work unasked. It stops nothing in another namespace, and by default only units that
//! have a checkpoint or a priority below the default. Out of scope: stops that a quota can justify (I43, I49).

use crate::invariants::i6_quotas::{has_quotas, path};
use crate::world::World;
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Attempt;
use muster_model::queues::PreemptionMode;
use muster_model::queues::queue::ALL_QUEUES;

const DEFAULT_PRIORITY: u8 = 50;

/// Whether no command has given the queue another setting than the default.
fn has_default(world: &World, queue: &str) -> bool {
    let quotas = &world.oracle.quotas;
    let mut specs = path(quotas, queue).map(|(_, spec)| spec).chain(quotas.0.get(ALL_QUEUES));
    specs.find_map(|spec| spec.preemption).is_none_or(|mode| mode == PreemptionMode::Auto)
}

/// The violation, if member `m` should not have stopped the attempt for this job.
pub(crate) fn fault(world: &World, m: usize, job: JobId, stopped: &Attempt) -> Option<String> {
    let state = &world.members[m].state;
    let reference = &world.oracle.reference;
    let waiting = reference.spec(job)?;
    let running = reference.spec(stopped.at.job)?;
    if waiting.queue != running.queue && has_quotas(world) {
        return None;
    }
    let token = stopped.token;
    if state.access().namespace_of(&waiting.queue) != state.access().namespace_of(&running.queue) {
        return Some(format!("I56: token {token} stops for the priority of job {job} in another namespace"));
    }
    if running.priority < DEFAULT_PRIORITY || !has_default(world, &running.queue) {
        return None;
    }
    let group = running.group_of(stopped.at.task).filter(|_| reference.is_needed(stopped.at));
    let stops_too =
        |it: &&Attempt| it.token == token || group.is_some_and(|group| group.tasks.contains(&it.at.task));
    let mut unit = state.live_of_job(stopped.at.job).filter(stops_too);
    let unsaved = unit.find(|it| state.checkpoints(it.at).is_empty())?;
    Some(format!("I56: token {} has no checkpoint, and stops for the priority of job {job}", unsaved.token))
}
