//! A group that the cluster cannot hold, even when it is empty and its pools have their largest size. This
//! only compares sums, so what it reports is certain. Such a job is accepted, because workers may be added.

use crate::unit::domains::domain_of;
use crate::workers::facts::Facts;
use crate::workers::feasible::{fit, fits_empty};
use crate::workers::ranking::Ask;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::InUse;
use muster_model::queues::queue::Counted;
use muster_model::training::group::TaskGroup;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::{WorkerSpec, WorkerState};
use muster_state::State;
use std::collections::BTreeMap;

/// Maximum number of a group's tasks that are compared with each machine.
const TASKS_MAX: usize = 16;

/// What the group lacks, as a sentence without its subject.
pub(crate) fn exceeds_cluster(state: &State, spec: &JobSpec, group: &TaskGroup) -> Option<String> {
    let machines = largest_cluster(state)?;
    let asked = spec.asked_by(group);
    for counted in [Counted::Gpus, Counted::Cpus, Counted::Memory] {
        let amounts =
            machines.iter().map(|it| InUse::capacity(it.spec).of(&counted).saturating_mul(it.count));
        let most = amounts.fold(0, u64::saturating_add);
        if asked.of(&counted) > most {
            let needed = counted.text(asked.of(&counted));
            return Some(format!(
                "needs {needed} at the same time, but this cluster has at most {}",
                counted.number(most)
            ));
        }
    }
    let mut facts = Facts::default();
    group.tasks.iter().filter_map(|no| spec.task(*no)).take(TASKS_MAX).find_map(|task| {
        let indices = u64::from(task.count());
        let most = indices_held(&machines, &mut facts, spec.common(task), indices);
        let held = format!("at most {most} of {indices} indices of its task {}", task.name);
        (most < indices).then(|| format!("starts as a whole, but this cluster can hold {held}"))
    })
}

/// A worker, or the machines that a pool may add.
struct EqualMachines<'a> {
    spec: &'a WorkerSpec,
    count: u64,
    is_future: bool,
}

/// What the machines of one domain offer to a task.
#[derive(Default)]
struct DomainRoom {
    machines: u64,
    seats: u64,
}

impl DomainRoom {
    /// A machine has at most one rank of each index.
    fn indices(&self, ranks: u64) -> u64 {
        if self.machines < ranks { 0 } else { self.seats / ranks }
    }
}

/// How many indices of a task fit on the empty machines. It stops counting at `wanted`.
fn indices_held(machines: &[EqualMachines<'_>], facts: &mut Facts, common: &TaskCommon, wanted: u64) -> u64 {
    let ask = Ask::of(common);
    let ranks = u64::from(common.ranks());
    // A new machine may join any domain.
    let gang = common.gang.as_deref().filter(|_| !machines.iter().any(|it| it.is_future));
    let mut domains: BTreeMap<&str, DomainRoom> = BTreeMap::new();
    let mut held = 0;
    for equal in machines {
        if held < wanted
            && fits_empty(&ask.resources, equal.spec)
            && facts.hold_of_kind(&ask, equal.spec)
            && let Some(name) = domain_of(gang, equal.spec)
        {
            let domain = domains.entry(name).or_default();
            held -= domain.indices(ranks);
            domain.machines += equal.count;
            domain.seats += equal.count * seats_on(equal.spec, &ask.resources, wanted);
            held += domain.indices(ranks);
        }
    }
    held
}

/// The workers and the machines that pools may add. `None` if those are unknown.
fn largest_cluster(state: &State) -> Option<Vec<EqualMachines<'_>>> {
    let workers = || state.workers().filter(|it| it.state != WorkerState::Lost).map(|it| &it.spec);
    let mut all: Vec<EqualMachines<'_>> =
        workers().map(|spec| EqualMachines { spec, count: 1, is_future: false }).collect();
    for (name, pool) in &state.fleet().pools {
        let current = workers().filter(|spec| spec.pool == *name).count() as u64;
        if current < u64::from(pool.max) {
            let count = u64::from(pool.max) - current;
            all.push(EqualMachines { spec: pool.template.as_deref()?, count, is_future: true });
        }
    }
    (!all.is_empty()).then_some(all)
}

/// How often the request fits on the empty machine, up to `most`.
fn seats_on(machine: &WorkerSpec, resources: &Resources, most: u64) -> u64 {
    let mut used = Used::default();
    for count in 0..most {
        let Some(devices) = fit(resources, machine, &used) else { return count };
        used.take(resources, &devices);
    }
    most
}
