//! A group that the cluster cannot hold, even when it is empty and its pools have their largest size. This
//! compares sums, and then packs the group as the scheduler does. Such a job is accepted, because workers may be
//! added.

use super::blocker::masked;
use crate::unit::domains::{RankDomain, RequiredDomain, demands_domains, domain_of, segment_size};
use crate::unit::packing::{UnitPacker, UsedByWorker};
use crate::unit::part::UnitPart;
use crate::view::{View, WorkerView};
use crate::workers::facts::Facts;
use crate::workers::feasible::{can_take, fit, fits_empty};
use crate::workers::ranking::Ask;
use muster_model::fabric::FabricTree;
use muster_model::ids::{JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::InUse;
use muster_model::queues::queue::Counted;
use muster_model::time::{Stamp, Tick};
use muster_model::training::group::{GroupId, TaskGroup};
use muster_model::workers::earlier_incarnations::EarlierIncarnations;
use muster_model::workers::fault_record::FaultRecord;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::{Incarnation, Worker, WorkerSpec, WorkerState};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of a group's tasks that are compared with each machine.
const TASKS_MAX: usize = 16;
/// Maximum number of seats, and of pairs of a task and a machine, in a packing. Only sums judge a larger group.
const PACKED_MAX: usize = 4_000;

/// What the group lacks, as a sentence without its subject.
pub(crate) fn exceeds_cluster(state: &State, spec: &JobSpec, group: &TaskGroup) -> Option<String> {
    exceeds(state.fabric(), &largest_cluster(state)?, spec, group)
}

/// Whether the workers and GPUs that are in service cannot hold the group, whatever ends there.
pub(crate) fn exceeds_workers(state: &State, spec: &JobSpec, group: &TaskGroup) -> bool {
    let in_service = state.workers().filter(|it| it.takes_work()).map(|it| EqualMachines {
        unusable: masked(state, &it.spec, Used::default()),
        ..EqualMachines::one(&it.spec)
    });
    exceeds(state.fabric(), &in_service.collect::<Vec<_>>(), spec, group).is_some()
}

fn exceeds(
    fabric: &Arc<FabricTree>,
    machines: &[EqualMachines<'_>],
    spec: &JobSpec,
    group: &TaskGroup,
) -> Option<String> {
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
    let of_one_task = group.tasks.iter().filter_map(|no| spec.task(*no)).take(TASKS_MAX).find_map(|task| {
        let indices = u64::from(task.count());
        let most = indices_held(fabric, machines, &mut facts, spec.common(task), indices);
        let held = format!("at most {most} of {indices} indices of its task {}", task.name);
        (most < indices).then(|| format!("starts as a whole, but this cluster can hold {held}"))
    });
    of_one_task.or_else(|| {
        let name = &spec.task(task_without_room(fabric, machines, &mut facts, spec, group)?)?.name;
        Some(format!(
            "starts as a whole, but even the empty cluster has no room for its task {name} beside the others"
        ))
    })
}

/// A task that a packing on the empty machines leaves out. `None` if all fit, or if that is unknown.
fn task_without_room(
    fabric: &Arc<FabricTree>,
    machines: &[EqualMachines<'_>],
    facts: &mut Facts,
    spec: &JobSpec,
    group: &TaskGroup,
) -> Option<TaskNo> {
    let tasks = group.tasks.len();
    if tasks > TASKS_MAX && tasks * machines.len() > PACKED_MAX {
        return None;
    }
    // The job may have no ID yet, and the view has no jobs.
    let number = spec.role_of(*group.tasks.first()?)?.number;
    let parts = UnitPart::all(spec, GroupId { job: JobId(0), number });
    let view = empty_view(fabric, machines, facts, &parts)?;
    let packer = UnitPacker::new(&view, facts, spec, parts, Tick(0));
    let packing = packer.pack_some(&UsedByWorker::new(), &|_, _, _| true);
    packer.parts.iter().find(|it| packing.lacks(&it.part) > 0).map(|it| it.part.task)
}

/// The machines that decide whether the parts fit. `None` if they are too many, or their domains are unknown.
fn empty_view(
    fabric: &Arc<FabricTree>,
    machines: &[EqualMachines<'_>],
    facts: &mut Facts,
    parts: &[UnitPart<'_>],
) -> Option<View> {
    let seats: usize = parts.iter().map(UnitPart::seats).sum();
    let mut gangs = parts.iter().filter_map(|it| it.common.gang.as_deref());
    let has_domains = gangs.any(|gang| demands_domains(fabric, gang));
    if seats > PACKED_MAX || (has_domains && machines.iter().any(|it| it.is_future)) {
        return None;
    }
    // Without domains, a task always finds room among as many machines as the group has seats.
    let enough = if has_domains { usize::MAX } else { seats };
    let mut chosen = BTreeSet::new();
    for part in parts {
        let ask = Ask::of(part.common);
        let suitable = machines.iter().enumerate().filter(|(_, it)| {
            can_take(&ask.resources, it.spec, &it.unusable) && facts.hold_of_kind(&ask, it.spec)
        });
        chosen.extend(suitable.take(enough).map(|(number, _)| number));
    }
    let kinds = chosen.iter().map(|number| &machines[*number]);
    let each = kinds.flat_map(|equal| (0..equal.count).take(seats).map(move |_| equal));
    if each.clone().count() * parts.len() > PACKED_MAX {
        return None;
    }
    let mut view = View::default();
    for (id, equal) in (1..).map(WorkerId).zip(each) {
        view.workers.insert(id, equal.empty_worker(id, fabric));
    }
    view.fabric = Arc::clone(fabric);
    Some(view)
}

/// A worker, or the machines that a pool may add.
struct EqualMachines<'a> {
    spec: &'a WorkerSpec,
    count: u64,
    is_future: bool,
    /// The quarantined GPUs, if they count. Only a packing reads this.
    unusable: Used,
}

impl<'a> EqualMachines<'a> {
    fn one(spec: &'a WorkerSpec) -> Self {
        Self { spec, count: 1, is_future: false, unusable: Used::default() }
    }

    fn empty_worker(&self, id: WorkerId, fabric: &FabricTree) -> WorkerView {
        let worker = Worker {
            id,
            spec: self.spec.clone(),
            incarnation: Incarnation(String::new()),
            former: Token(0),
            events_seen: 0,
            state: WorkerState::Ready,
            drain: None,
            notice: None,
            joined: Stamp::default(),
            changed: Stamp::default(),
            earlier: EarlierIncarnations::default(),
            disk_full: false,
            shim_hangs: false,
            kept: Vec::new(),
            faults: FaultRecord::default(),
            burn_in: None,
            gpu_tallies: Vec::new(),
            repairs: None,
            foreign_memory: Default::default(),
            tenancy: None,
        };
        WorkerView {
            worker: worker.into(),
            used: self.unusable.clone(),
            connected: true,
            silent: false,
            tripped: false,
            masked: Vec::new(),
            place: fabric.place_of(self.spec),
        }
    }
}

/// What the machines of one domain offer to a task.
#[derive(Default)]
struct DomainRoom {
    machines: u64,
    seats: u64,
}

impl DomainRoom {
    /// The part that whole segments of this size can use.
    fn in_segments(&self, size: u64) -> Self {
        Self { machines: self.machines / size * size, seats: self.indices(size) * size }
    }

    /// A machine has at most one rank of each index.
    fn indices(&self, ranks: u64) -> u64 {
        if self.machines < ranks { 0 } else { self.seats / ranks }
    }
}

/// How many indices of a task fit on the empty machines. It stops counting at `wanted`.
fn indices_held(
    fabric: &FabricTree,
    machines: &[EqualMachines<'_>],
    facts: &mut Facts,
    common: &TaskCommon,
    wanted: u64,
) -> u64 {
    let ask = Ask::of(common);
    let ranks = u64::from(common.ranks());
    // A new machine may join any domain.
    let gang = common.gang.as_deref().filter(|_| !machines.iter().any(|it| it.is_future));
    let mut domains: BTreeMap<RequiredDomain<'_>, DomainRoom> = BTreeMap::new();
    let size = segment_size(gang) as u64;
    let mut parts: BTreeMap<RankDomain<'_>, DomainRoom> = BTreeMap::new();
    let mut held = 0;
    for equal in machines {
        if held < wanted
            && fits_empty(&ask.resources, equal.spec)
            && facts.hold_of_kind(&ask, equal.spec)
            && let Some(place) = domain_of(fabric, gang, equal.spec)
        {
            let part = parts.entry(place).or_default();
            let before = part.in_segments(size);
            part.machines += equal.count;
            part.seats += equal.count * seats_on(equal.spec, &ask.resources, wanted);
            let after = part.in_segments(size);
            let domain = domains.entry(place.required).or_default();
            held -= domain.indices(ranks);
            domain.machines += after.machines - before.machines;
            domain.seats += after.seats - before.seats;
            held += domain.indices(ranks);
        }
    }
    held
}

/// The workers and the machines that pools may add. `None` if those are unknown.
fn largest_cluster(state: &State) -> Option<Vec<EqualMachines<'_>>> {
    let workers = || state.workers().filter(|it| it.state != WorkerState::Lost).map(|it| &it.spec);
    let mut all: Vec<EqualMachines<'_>> = workers().map(EqualMachines::one).collect();
    for (name, pool) in &state.fleet().pools {
        let current = workers().filter(|spec| spec.pool == *name).count() as u64;
        if current < u64::from(pool.max) {
            let count = u64::from(pool.max) - current;
            all.push(EqualMachines {
                count,
                is_future: true,
                ..EqualMachines::one(pool.template.as_deref()?)
            });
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
