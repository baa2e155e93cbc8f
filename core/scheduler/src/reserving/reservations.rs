//! Reserved workers in a scheduling cycle, and the tasks that may use them. Operators reserve workers, and so
//! do waiting tasks (`backfill`).
//!
//! Reserved workers are not in the capacity index during the cycle, so they cost nothing for tasks that fit
//! elsewhere. Other tasks check them one by one.

use crate::exclusions::{Exclusion, Exclusions};
use crate::opened::Opened;
use crate::view::{Class, JobView, View};
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::feasible::can_take;
use crate::workers::ranking::Ask;
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::jobs::placement::{Seat, Share};
use muster_model::queues::reservation::Reservation;
use muster_model::queues::{InUse, QueueTree};
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use muster_state::{RunLimit, Unit};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A running task restarts on a worker only if no reservation evicts it there within this time, ms.
const STAY_MIN_MS: u64 = 3_600_000;

/// The class that asks for a worker.
#[derive(Debug, Clone)]
pub(crate) struct Asker {
    pub class: Class,
    pub spec: Arc<JobSpec>,
    /// Whether the task needs more than the quota of its queue.
    pub borrows: bool,
    pub arrival: Arrival,
}

/// Why a unit asks for workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// Nothing of it or its group runs.
    Newcomer,
    /// It replaces an attempt of a running group after a fault.
    Replacement,
    /// The same for an attempt that has reached its time limit.
    AfterTimeout,
}

impl View {
    pub(crate) fn arrival_of(&self, unit: Unit) -> Arrival {
        let Unit::Replica(at) = unit else { return Arrival::Newcomer };
        let group = self.group_id(at.job, at.task).and_then(|id| self.groups.get(&id));
        if group.is_some_and(|it| it.state.timed_out.contains(&at)) {
            Arrival::AfterTimeout
        } else {
            Arrival::Replacement
        }
    }
}

impl Asker {
    /// For an index that starts alone.
    pub fn of(view: &View, opened: &Opened<'_>, at: IndexRef, tree: &QueueTree, queue: usize) -> Self {
        let arrival = view.arrival_of(Unit::stopping_with(&opened.job.spec, at));
        Self { arrival, ..Self::new(opened.class, opened.job, &opened.asked, tree, queue) }
    }

    /// The same for another task of the job.
    pub fn for_task(&self, no: TaskNo) -> Self {
        Self { class: (self.class.0, self.class.1, self.spec.tasks[no.0 as usize].common), ..self.clone() }
    }

    pub fn new(class: Class, job: &JobView, asked: &InUse, tree: &QueueTree, queue: usize) -> Self {
        let borrows = tree.guaranteed(queue, asked) == 0 && tree.owed_levels(queue, asked) == 0;
        Self { class, spec: job.spec.clone(), borrows, arrival: Arrival::Newcomer }
    }

    pub fn common(&self) -> &TaskCommon {
        &self.spec.commons[self.class.2 as usize]
    }

    fn group(&self) -> Option<GroupId> {
        self.common().group.map(|role| GroupId { job: self.class.1, number: role.number })
    }

    fn names_model(&self) -> bool {
        self.common().resources.gpus.as_ref().is_some_and(|gpus| !gpus.model.is_empty())
    }
}

/// Whether the task needs several workers or several GPUs.
pub(crate) fn is_large(common: &TaskCommon) -> bool {
    common.gang.is_some() || common.group.is_some() || common.resources.gpu_count() > 1
}

/// What a waiting task needs on each worker.
#[derive(Debug, Clone)]
pub(crate) struct Need {
    pub at: IndexRef,
    pub asker: Asker,
    pub ask: Ask,
}

/// The reservation of a waiting task. Several of them use a worker one after the other.
#[derive(Debug, Clone)]
pub struct TaskReservation {
    pub(crate) need: Need,
    /// How long the unit can hold the workers after its start.
    pub(crate) run_limit: RunLimit,
    /// What a group needs on each of the workers. Empty for a single index.
    pub(crate) of_group: BTreeMap<WorkerId, Resources>,
    /// The workers, and what other tasks still use there at the start.
    pub(crate) later: BTreeMap<WorkerId, Used>,
    /// Those of the workers that an operator has reserved for another queue. Its tasks come first there.
    pub(crate) yielded: BTreeSet<WorkerId>,
    /// The waiting tasks that have these workers first, and those that they wait for in turn.
    pub(crate) follows: BTreeSet<Class>,
    /// When the last of the awaited tasks with a time limit and of the reservations of operators ends.
    pub(crate) until: Tick,
    /// Number of awaited attempts and reservations, and of those whose end is unknown.
    pub(crate) awaited: usize,
    pub(crate) unlimited: usize,
    /// The groups of the awaited attempts whose end is unknown.
    pub(crate) open_groups: BTreeSet<GroupId>,
    /// Whether the task once was the first that waited for such workers. It then keeps its reservation when
    /// the shares of the queues change their order.
    pub(crate) is_firm: bool,
    /// Whether the task has had its turn in this cycle.
    pub(crate) is_renewed: bool,
    /// Whether the task exceeds the quota of its queue, and waits for tasks of other queues. They may run for
    /// weeks, so tasks within the quota pass it meanwhile.
    pub(crate) yields_to_quota: bool,
}

impl TaskReservation {
    /// The waiting index.
    #[must_use]
    pub fn at(&self) -> IndexRef {
        self.need.at
    }

    /// The reserved workers.
    pub fn workers(&self) -> impl Iterator<Item = WorkerId> {
        self.later.keys().copied()
    }

    /// The latest start by the time limits of the running attempts. `None` if one of them has no limit.
    #[must_use]
    pub fn start(&self) -> Option<Tick> {
        (self.unlimited == 0).then_some(self.until)
    }

    pub(crate) fn need_on(&self, worker: WorkerId) -> &Resources {
        self.of_group.get(&worker).unwrap_or(&self.need.ask.resources)
    }

    /// Whether this reservation keeps later tasks from the worker.
    pub(crate) fn keeps(&self, id: WorkerId) -> bool {
        self.later.contains_key(&id) && !self.yielded.contains(&id)
    }

    /// Whether the asker comes after the task that holds this reservation.
    pub(crate) fn binds(&self, asker: &Asker) -> bool {
        let holder = &self.need.asker;
        let is_owed = holder.borrows && !asker.borrows;
        if self.follows.contains(&asker.class) {
            return false;
        }
        if holder.spec.queue == asker.spec.queue {
            // A task without a model must not keep its queue from the quota of a model. A task that is only
            // larger than the quota keeps its place, because small ones would pass it for ever.
            return asker.class > holder.class && !(is_owed && asker.names_model() && !holder.names_model());
        }
        if is_owed {
            return false;
        }
        // Equal small tasks cannot starve each other, so only the current shares decide between them.
        let (own, other) = (holder.common(), asker.common());
        let is_equal = !is_large(own) && !is_large(other) && own.resources == other.resources;
        self.is_renewed || (!is_equal && (asker.borrows, asker.class.0) >= (holder.borrows, holder.class.0))
    }

    /// Whether a task that is placed at `now` has ended before the reserved start.
    pub(crate) fn outlasts(&self, asker: &Asker, now: Tick) -> bool {
        asker.common().longest_ms().is_some_and(|ms| now.plus(ms) <= self.until)
    }

    /// Whether the asker is a replacement that may delay the reserved start.
    fn is_passed_by(&self, asker: &Asker) -> bool {
        match asker.arrival {
            Arrival::Newcomer => false,
            Arrival::Replacement => true,
            // A task that waits for the end of that group must let the group continue.
            Arrival::AfterTimeout => asker.group().is_some_and(|id| self.open_groups.contains(&id)),
        }
    }

    /// Whether the asker may only use what the reserved task leaves.
    pub(crate) fn restricts(&self, asker: &Asker, now: Tick) -> bool {
        !self.is_passed_by(asker)
            && self.binds(asker)
            && !self.outlasts(asker, now)
            && (asker.borrows || !self.yields_to_quota)
    }

    /// Whether the reserved task still fits on the worker if another one takes these resources.
    pub(crate) fn leaves(&self, (id, spec): (WorkerId, &WorkerSpec), taken: (&Resources, &[Share])) -> bool {
        let Some(mut later) = self.later.get(&id).filter(|_| self.keeps(id)).cloned() else { return true };
        later.take(taken.0, taken.1);
        can_take(self.need_on(id), spec, &later)
    }
}

/// Workers with the same reservations of operators.
#[derive(Debug)]
pub(crate) struct Group {
    /// In the order of their starts.
    reservations: Vec<Arc<Reservation>>,
    pub(crate) workers: Vec<WorkerId>,
}

impl Group {
    pub(crate) fn admits(&self, asker: &Asker, at: Tick) -> bool {
        let common = asker.common();
        self.reservations.iter().all(|reservation| reservation.admits_task(&asker.spec.queue, common, at))
    }

    pub(crate) fn is_for(&self, asker: &Asker) -> bool {
        self.reservations.iter().any(|reservation| reservation.queue.as_ref() == Some(&asker.spec.queue))
    }
}

/// All reservations of a cycle.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    pub(crate) groups: Vec<Group>,
    pub(crate) group_of: BTreeMap<WorkerId, usize>,
    pub of_tasks: Vec<TaskReservation>,
    /// Workers that are out of the capacity index, with their kinds.
    pub(crate) hidden: BTreeMap<WorkerId, u32>,
    /// Positions in `of_tasks` of the reservations for which the current index has to leave room.
    restricting: Vec<usize>,
    /// Whether a reservation has kept the current index from a worker.
    pub has_refused: bool,
    pub(crate) checks: usize,
}

impl Reservations {
    /// The reservations of operators that have not ended. Their workers leave the capacity index.
    pub fn new(view: &View, board: &mut CapacityIndex, now: Tick) -> Self {
        let mut found = Self::default();
        let mut all: Vec<&Arc<Reservation>> =
            view.reservations.values().filter(|r| r.end.tick > now).collect();
        if all.is_empty() {
            return found;
        }
        all.sort_by_key(|reservation| reservation.start.tick);
        let mut by_name: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, reservation) in all.iter().enumerate() {
            for name in &reservation.workers {
                by_name.entry(name.as_str()).or_default().push(number);
            }
        }
        let mut groups: BTreeMap<&[usize], Vec<WorkerId>> = BTreeMap::new();
        for (id, worker) in view.workers.iter().filter(|(_, worker)| View::is_usable(worker)) {
            if let Some(numbers) = by_name.get(worker.worker.spec.name.as_str()) {
                groups.entry(numbers.as_slice()).or_default().push(*id);
            }
        }
        for (group, (numbers, workers)) in groups.into_iter().enumerate() {
            found.hidden.extend(board.hide(&workers));
            found.group_of.extend(workers.iter().map(|id| (*id, group)));
            let reservations = numbers.iter().map(|number| Arc::clone(all[*number])).collect();
            found.groups.push(Group { reservations, workers });
        }
        found
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.of_tasks.is_empty()
    }

    /// Whether the reservations of operators let the asker start on the worker at this time.
    pub fn admits(&self, asker: &Asker, worker: WorkerId, at: Tick) -> bool {
        self.group_of.get(&worker).is_none_or(|group| self.groups[*group].admits(asker, at))
    }

    /// The first time from `at` on at which they do.
    pub fn admits_from(&self, asker: &Asker, worker: WorkerId, at: Tick) -> Tick {
        let Some(group) = self.group_of.get(&worker) else { return at };
        let (queue, common) = (&asker.spec.queue, asker.common());
        self.groups[*group].reservations.iter().fold(at, |at, reservation| {
            if reservation.admits_task(queue, common, at) { at } else { reservation.end.tick }
        })
    }

    /// Whether a reservation for another queue keeps the asker from the worker.
    pub fn is_for_others(&self, asker: &Asker, worker: WorkerId, now: Tick) -> bool {
        let Some(group) = self.group_of.get(&worker) else { return false };
        let (queue, common) = (&asker.spec.queue, asker.common());
        let mut all = self.groups[*group].reservations.iter();
        all.any(|reservation| reservation.queue.is_some() && !reservation.admits_task(queue, common, now))
    }

    /// Excludes the workers that operators keep from the asker, and sets the reservations of tasks that restrict
    /// it. Only searches outside of the capacity index need this.
    pub fn bar(&mut self, asker: &Asker, now: Tick, excluded: &mut Exclusions) {
        for closed in self.groups.iter().filter(|group| !group.admits(asker, now)) {
            excluded.add(Exclusion::Reserved, &closed.workers);
        }
        self.restricting =
            (0..self.of_tasks.len()).filter(|number| self.of_tasks[*number].restricts(asker, now)).collect();
    }

    /// The reservations on a worker that restrict the asker of the last [`Self::bar`].
    pub fn restricting_on(&self, worker: WorkerId) -> impl Iterator<Item = &TaskReservation> {
        let all = self.restricting.iter().filter_map(|number| self.of_tasks.get(*number));
        all.filter(move |held| held.keeps(worker))
    }

    /// Whether the asker has to leave room for a waiting task on one of these seats.
    pub fn restricts_on(&self, asker: &Asker, seats: &[Seat], now: Tick) -> bool {
        self.of_tasks
            .iter()
            .any(|held| seats.iter().any(|seat| held.keeps(seat.worker)) && held.restricts(asker, now))
    }

    /// The reservations of the tasks that have the worker before the asker.
    pub fn ahead_on(&self, asker: &Asker, id: WorkerId, now: Tick) -> impl Iterator<Item = &TaskReservation> {
        let is_open = self.admits(asker, id, now);
        let all = self.of_tasks.iter();
        all.filter(move |held| {
            held.later.contains_key(&id) && (held.keeps(id) || !is_open) && held.binds(asker)
        })
    }

    /// Adds the reservation of a task.
    pub fn add(&mut self, board: &mut CapacityIndex, held: TaskReservation) {
        let workers: Vec<WorkerId> = held.workers().collect();
        self.hidden.extend(board.hide(&workers));
        self.of_tasks.push(held);
    }
}

impl View {
    /// Whether the reservations of operators let a running task of the job start again on the worker, at any
    /// time within its grace period.
    pub(crate) fn admits_move(&self, job: JobId, common: &TaskCommon, worker: &WorkerSpec) -> bool {
        let Some(job) = self.jobs.get(&job) else { return false };
        let longest_ms = common.longest_ms().map(|ms| ms.saturating_add(common.stop.grace_ms));
        self.reservations.values().all(|reservation| {
            !reservation.workers.contains(&worker.name)
                || reservation.admits(&job.spec.queue, longest_ms, self.tick)
                || (reservation.evicts && self.tick.plus(STAY_MIN_MS) <= reservation.evicts_at(common))
        })
    }
}
