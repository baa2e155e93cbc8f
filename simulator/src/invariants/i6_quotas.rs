//! I6, for queues: at every index of the log, what runs fits in the quotas of its queue and of those above
//! it. Without quotas, no task stops for one whose priority is not higher. The settings are derived from the
//! commands alone.

use super::i11_preemptions::has_stored;
use crate::harm::i56_priorities;
use crate::invariants::records::Quotas;
use crate::world::World;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::queues::queue::{Counted, DEPTH_MAX, QueueChange, QueueSpec};
use muster_model::reply::Reply;
use std::collections::BTreeMap;

/// A command was applied and answered by member `m`.
pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command, reply: &Reply) {
    match (command, reply) {
        (Command::ChangeQueue { change, .. }, Reply::Done) => {
            let specs = &mut world.oracle.quotas.0;
            match &**change {
                QueueChange::Set { queue, settings } => {
                    let spec = specs.entry(queue.clone()).or_default();
                    settings.iter().for_each(|setting| spec.set(setting));
                }
                QueueChange::Delete { queue } => {
                    specs.remove(queue);
                }
            }
            check(world);
        }
        (Command::Preempt { at, tokens }, Reply::Changed { .. }) => on_preempted(world, m, *at, tokens),
        _ => {}
    }
}

/// These attempts were asked to stop for this job.
fn on_preempted(world: &mut World, m: usize, at: IndexRef, tokens: &[Token]) {
    let job = at.job;
    let stopped = stopped_by_right(world, m, at, tokens);
    if let Some(what) = stopped.iter().find_map(|attempt| i56_priorities::fault(world, m, job, attempt)) {
        return world.violate(what);
    }
    if has_quotas(world) {
        return;
    }
    let priority = |job: JobId| world.oracle.reference.spec(job).map_or(0, |spec| spec.priority);
    let wrong = stopped.iter().find(|attempt| priority(attempt.at.job) >= priority(job));
    if let Some(token) = wrong.map(|attempt| attempt.token) {
        world.violate(format!("I6: token {token} stops for job {job}, whose priority is not higher"));
    }
}

pub(crate) fn has_quotas(world: &World) -> bool {
    world.oracle.quotas.0.values().any(|spec| !spec.quota.is_empty())
}

/// Those of the attempts whose stop only a priority or a quota can justify.
fn stopped_by_right<'a>(world: &'a World, m: usize, at: IndexRef, tokens: &[Token]) -> Vec<&'a Attempt> {
    let state = &world.members[m].state;
    let is_new = |attempt: &&Attempt| {
        let asked = attempt.asked.is_some_and(|asked| asked.tick == state.tick());
        asked && attempt.stop == Some(StopReason::Preemption(at.job))
    };
    let stopped = tokens.iter().filter_map(|token| state.attempt(*token)).filter(is_new);
    // A gang takes its spares back also from equal priorities, and from other namespaces.
    let has_borrowed = |attempt: &Attempt| state.seating(at).is_some_and(|it| it.has_lent_to(attempt));
    // Priorities do not decide between groups that both do no work.
    let is_starved = |at: IndexRef| crate::groups::is_starved(world, at);
    let stopped = stopped.filter(|attempt| !(is_starved(at) && is_starved(attempt.at)));
    // Nor do they protect an idle attempt. I51 judges whether it was idle.
    stopped.filter(|attempt| !attempt.verdicts.has_yielded() && !has_borrowed(attempt)).collect()
}

/// The queue and those above it, as far as they have settings.
pub(crate) fn path<'a>(
    quotas: &'a Quotas,
    queue: &str,
) -> impl Iterator<Item = (&'a str, &'a QueueSpec)> + use<'a> {
    let find = |name: &str| quotas.0.get_key_value(name);
    let up = std::iter::successors(find(queue), move |(_, spec)| find(&spec.parent));
    let named = up.take_while(|(name, _)| !name.is_empty()).take(DEPTH_MAX);
    named.map(|(name, spec)| (name.as_str(), spec))
}

/// Compares what runs with all quotas.
pub(crate) fn check(world: &mut World) {
    let quotas = &world.oracle.quotas;
    if quotas.0.values().all(|spec| spec.quota.is_empty()) {
        return;
    }
    let mut in_use: BTreeMap<&str, [u64; 2]> = BTreeMap::new();
    for (token, (at, seats)) in &world.oracle.live {
        let Some(job) = world.oracle.reference.spec(at.job).filter(|_| !has_stored(world, *token)) else {
            continue;
        };
        let cpu_milli = job.common(&job.tasks[at.task.0 as usize]).resources.cpu_milli * seats.len() as u64;
        let gpu_milli: u64 = seats.iter().flat_map(|seat| &seat.devices).map(|d| u64::from(d.milli)).sum();
        for (queue, _) in path(quotas, &job.queue) {
            let [cpus, gpus] = in_use.entry(queue).or_default();
            (*cpus, *gpus) = (*cpus + cpu_milli, *gpus + gpu_milli);
        }
    }
    let exceeded = in_use.iter().find_map(|(queue, [cpus, gpus])| {
        let quota = &quotas.0.get(*queue)?.quota;
        let over =
            |counted: &Counted, in_use: u64| quota.get(counted).is_some_and(|quota| in_use > quota.limit());
        let is_exceeded = over(&Counted::Cpus, *cpus) || over(&Counted::Gpus, *gpus);
        is_exceeded.then(|| format!("I6: queue {queue} uses {cpus} and {gpus}, but has {quota:?}"))
    });
    if let Some(what) = exceeded {
        world.violate(what);
    }
}
