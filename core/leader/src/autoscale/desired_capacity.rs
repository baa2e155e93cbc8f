//! The desired capacity that a provider's group gets: what the pool needs, counted in the provider's way. How
//! much the pool needs is decided in `muster_scheduler::autoscale`, and when the order is given in `provider_orders.rs`.

use muster_model::ids::WorkerId;
use muster_model::workers::fleet::{PoolScale, PoolSpec};
use muster_model::workers::worker::{INSTANCE_LABEL, Worker, WorkerState};
use muster_scheduler::View;
use muster_scheduler::autoscale::{GROUP_STALE_MS, GroupSeen, InstanceSeen};
use std::collections::BTreeSet;

/// Desired capacity to send to the provider. `None` if unchanged or unknown.
///
/// It counts the instances that stay, those that boot, and those that leave: they are terminated one by one,
/// and each termination lowers the capacity by one. Workers of the pool that are on none of the group's
/// instances count as capacity of their own.
pub(super) fn desired_capacity(
    view: &View,
    pool: &str,
    spec: &PoolSpec,
    group: &GroupSeen,
    scale: &PoolScale,
    stuck: &[String],
) -> Option<u32> {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let there = |worker: &&Worker| worker.spec.pool == pool && worker.state != WorkerState::Lost;
    let workers = || view.workers.values().map(|view| &*view.worker).filter(there);
    // A worker is on an instance that the provider had not reported yet, so the report cannot be used for
    // counting.
    if scale.generation == 0 || workers().any(|worker| is_newer(worker, group)) {
        return None;
    }
    let live = || group.instances.iter().filter(|instance| !instance.going && !instance.held);
    let on: BTreeSet<WorkerId> = live().filter_map(|instance| instance.worker).collect();
    // Instances whose worker is lost for a while or never joined are terminated one by one, too.
    // Stopped ones keep their place in the capacity.
    let is_dead = |i: &&InstanceSeen| {
        i.worker.is_none() && (i.lost.is_some() || i.halt.is_some() || stuck.contains(&i.id))
    };
    let dead = live().filter(is_dead).count();
    let unjoined = live().filter(|instance| instance.worker.is_none()).count() - dead;
    // Workers that match no instance run on some of those without a worker.
    let (staying, leaving): (Vec<&Worker>, Vec<&Worker>) =
        workers().partition(|worker| worker.state == WorkerState::Ready || worker.admission().is_some());
    // A worker on a machine that ends is lost soon, so it is no capacity either.
    let ends = |worker: &Worker| group.instances.iter().any(|i| i.going && i.worker == Some(worker.id));
    let elsewhere = staying.iter().filter(|worker| !on.contains(&worker.id) && !ends(worker)).count();
    let elsewhere = elsewhere.saturating_sub((group.guests as usize).min(unjoined));
    let leaving = leaving.iter().filter(|worker| on.contains(&worker.id)).count();
    let out = count(leaving + dead);
    let wanted = scale.desired.saturating_sub(count(elsewhere)).saturating_add(out);
    // Leaving instances count for the maximum. The decision in the log may be older than a lower
    // maximum in the configuration, or than a notice. A capacity up to the number of instances
    // creates no new ones.
    let wanted = wanted.min(group.desired.max(spec.max).max(count(live().count())));
    // The decision in the log does not count a worker that has just returned. A lower capacity only
    // withdraws orders, or the provider would select a machine that has joined.
    let wanted = wanted.max(count(on.len() + dead).min(group.desired));
    // The provider terminates no instance below the group's minimum, so replacements come first.
    let max = group.max.max(group.min);
    let wanted = wanted.clamp(group.min.saturating_add(out).min(max), max);
    // A provider with a lower desired capacity terminates instances that it does not report as in service,
    // or that are not protected. That must not happen while a worker is or may be on one of them,
    // or while a kept machine boots again.
    let is_used = |i: &InstanceSeen| i.worker.is_some() || i.halt.is_some();
    let is_early = group.unlisted > 0 || live().any(|instance| instance.booting && is_used(instance));
    let is_less = wanted < group.desired;
    (wanted != group.desired && !(is_less && is_early)).then_some(wanted)
}

/// Whether the worker's instance is missing in the group only because the provider's report is older. If the
/// worker joined long before the report, its instance has vanished instead, and the worker is lost soon.
fn is_newer(worker: &Worker, group: &GroupSeen) -> bool {
    if group.at.since(worker.joined.tick) >= GROUP_STALE_MS {
        return false;
    }
    let id = worker.spec.labels.get(INSTANCE_LABEL);
    id.is_some_and(|id| group.instances.iter().all(|instance| instance.id != *id))
}
