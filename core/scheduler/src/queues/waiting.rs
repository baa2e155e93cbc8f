//! Waiting tasks as input for the autoscaler: the queue of the scheduler in the same order, counted
//! instead of placed.

mod groups;
mod places;

pub use places::KeptPlaces;

use crate::view::{JobView, View};
use crate::workers::spot::SpotWish;
use crate::{Ask, Facts};
use groups::ListedGroups;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::queue::Counted;
use muster_model::queues::reservation::{RESERVATIONS_MAX, Reservation};
use muster_model::queues::{InUse, QueueTree};
use muster_model::time::Tick;
use muster_model::values::ranges::Ranges;
use muster_model::workers::reboot_wait::RebootAdmission;
use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources};
use muster_model::workers::worker::Worker;
use muster_state::Unit;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Additional constraint of a task with a deadline while it is better to wait for a spot worker.
const SPOT: &str = "worker.spot";

/// A set of reservations of operators, with one bit for each that has not ended.
pub type ReservationSet = u128;
const _: () = assert!(RESERVATIONS_MAX + 2 < ReservationSet::BITS);

/// Marks a worker that cannot read the cluster's packs, so that no waiting task keeps it. No task is refused by it:
/// a pool whose image is still old would grow to its maximum.
pub(crate) const READS_NO_PACKS: ReservationSet = 1 << (RESERVATIONS_MAX + 2);

/// The workers that await a reboot refuse tasks like two more reservations.
fn reboot_reservation(admission: RebootAdmission) -> ReservationSet {
    match admission {
        RebootAdmission::Yielding => 1 << RESERVATIONS_MAX,
        RebootAdmission::Brief => 1 << (RESERVATIONS_MAX + 1),
    }
}

impl View {
    /// The reservations that include the worker.
    #[must_use]
    pub fn reservations_of(&self, worker: &Worker) -> ReservationSet {
        let of_repair = worker.reboot_admission().map_or(0, reboot_reservation);
        let is_old = self.version.rules().small_files_are_packed() && self.old_workers.contains(&worker.id);
        let of_age = if is_old { READS_NO_PACKS } else { 0 };
        of_repair | of_age | self.reservation_set(|it| it.workers.contains(&worker.spec.name))
    }

    /// The reservations that do not admit the task now.
    pub(crate) fn refusing_reservations(&self, spec: &JobSpec, common: &TaskCommon) -> ReservationSet {
        let refusing = self.awaiting_reboot.values().filter(|admission| !admission.admits(spec, common));
        let of_repair: ReservationSet =
            refusing.fold(0, |set, admission| set | reboot_reservation(*admission));
        of_repair | self.reservation_set(|it| !it.admits_task(&spec.queue, common, self.tick))
    }

    fn reservation_set(&self, is_in: impl Fn(&Reservation) -> bool) -> ReservationSet {
        let all = self.reservations.values().filter(|reservation| reservation.end.tick > self.tick);
        let mut set: ReservationSet = 0;
        for (bit, reservation) in (0..ReservationSet::BITS).zip(all) {
            set |= ReservationSet::from(is_in(reservation.as_ref())) << bit;
        }
        set
    }

    /// All indices that could start now with enough resources, and those that are being evicted and
    /// will wait again shortly. `run_ms` returns the run time of an index of this job, if known.
    pub fn waiting<'a>(&'a self, run_ms: impl Fn(JobId, u32) -> Option<u64>) -> (Vec<Waiting<'a>>, Kept) {
        let mut groups = ListedGroups::default();
        let mut all = Vec::new();
        for (class @ (_, id, common), tasks) in &self.queue {
            let Some(job) = self.jobs.get(id).filter(|job| !job.held) else { continue };
            if groups.add_whole(self, *class, &mut all) {
                continue;
            }
            let evicted = self.evicting.get(class).map_or(0, std::collections::BTreeSet::len) as u64;
            self.of_class(*id, job, *common, (Some(tasks), evicted), &run_ms, &mut all);
        }
        for (class @ (_, id, common), tokens) in &self.evicting {
            let Some(job) = self.jobs.get(id).filter(|job| !job.held && !self.queue.contains_key(class))
            else {
                continue;
            };
            if groups.add_whole(self, *class, &mut all) {
                continue;
            }
            self.of_class(*id, job, *common, (None, tokens.len() as u64), &run_ms, &mut all);
        }
        self.drop_suspected(&mut all);
        let kept =
            if self.specs.has_limits() { self.keep_allowed(&groups, &mut all) } else { Kept::default() };
        self.drop_served_by_moves(&mut all);
        self.add_kept_places(&mut all);
        (all, kept)
    }

    /// Leaves out the units that get their seats from moves. They have counted for their quotas before.
    fn drop_served_by_moves(&self, all: &mut Vec<Waiting<'_>>) {
        for at in self.served_by_moves() {
            let unit = self.unit_starting_with(at);
            let class_of = |task: TaskNo| self.jobs[&at.job].class(at.job, task);
            all.retain_mut(|waiting| {
                if waiting.unit.is_group() {
                    return waiting.unit != unit;
                }
                if waiting.job == at.job && class_of(waiting.task) == class_of(at.task) {
                    waiting.count = waiting.count.saturating_sub(1);
                }
                waiting.count > 0
            });
        }
    }

    /// Leaves out what the quotas and limits of queues do not allow, because more workers would not help.
    /// Returns what others do not lend to the rest.
    fn keep_allowed(&self, listed: &ListedGroups, all: &mut Vec<Waiting<'_>>) -> Kept {
        let mut tree = QueueTree::new(&self.specs, &self.uses, || self.free_resources());
        for refund in self.refunds_of(&mut tree, &self.stopping) {
            tree.give_back(refund.queue, refund.user, &refund.in_use);
        }
        let mut tasks = BTreeMap::new();
        // The requests of these tasks and their numbers of workers, by queue.
        let mut refused: BTreeMap<usize, BTreeSet<(&Resources, u64)>> = BTreeMap::new();
        // For each group: whether the limits allow it, and whether others lend enough.
        let mut groups: BTreeMap<Unit, (bool, bool)> = BTreeMap::new();
        all.retain_mut(|waiting| {
            let Some(job) = self.jobs.get(&waiting.job) else { return false };
            let workers = waiting.gang.map_or(1, |gang| u64::from(gang.min));
            let each = InUse::asked(waiting.resources, workers);
            let queue = tree.number(&job.spec.queue);
            if let Some(asked) = listed.asked.get(&waiting.unit) {
                let (is_allowed, is_lent) = *groups.entry(waiting.unit).or_insert_with(|| {
                    let is_allowed = tree.allowed(queue, &job.user, asked, 1) > 0;
                    let is_lent = tree.room(queue, &job.user, asked, 1) > 0;
                    if is_allowed {
                        tree.take(queue, &job.user, asked);
                    }
                    (is_allowed, is_lent)
                });
                if is_allowed && !is_lent {
                    tasks.insert((waiting.job, waiting.task), 0);
                    refused.entry(queue).or_default().insert((waiting.resources, workers * waiting.count));
                }
                return is_allowed;
            }
            waiting.count = tree.allowed(queue, &job.user, &each, waiting.count);
            let lent = tree.room(queue, &job.user, &each, waiting.count);
            if lent < waiting.count {
                tasks.insert((waiting.job, waiting.task), lent);
                refused.entry(queue).or_default().insert((waiting.resources, workers));
            }
            tree.take(queue, &job.user, &InUse::asked(waiting.resources, workers * waiting.count));
            waiting.count > 0
        });
        // What stays free, and the least that one of the tasks asks for.
        let mut amounts: BTreeMap<Counted, (u64, u64)> = BTreeMap::new();
        for (queue, requests) in &refused {
            let asked = requests.iter().map(|(resources, workers)| InUse::asked(resources, *workers));
            let asked: Vec<InUse> = asked.collect();
            for (counted, kept) in tree.kept(*queue).into_iter().filter(|(_, kept)| *kept > 0) {
                let least = asked.iter().map(|asked| asked.of(counted)).filter(|amount| *amount > 0).min();
                let Some(least) = least else { continue };
                let all = amounts.entry(counted.clone()).or_insert((0, u64::MAX));
                *all = (all.0.max(kept), all.1.min(least));
            }
        }
        Kept { tasks, amounts: self.missing(amounts) }
    }

    /// The same as requests, without what is free where the autoscaler does not count it.
    fn missing(&self, mut amounts: BTreeMap<Counted, (u64, u64)>) -> Vec<(Resources, u64, u64)> {
        if amounts.is_empty() {
            return Vec::new();
        }
        // That is on busy workers, and on those outside its pools.
        let mut free = InUse::default();
        for (id, view) in self.workers.iter().filter(|(_, view)| Self::is_usable(view)) {
            let has_pool = self.fleet.pools.contains_key(&view.worker.spec.pool);
            if !has_pool || self.tokens_of(*id).next().is_some() {
                free.add(&InUse::free(&view.worker.spec, &view.used));
            }
        }
        let mut of_models = 0;
        for (counted, (kept, _)) in &mut amounts {
            *kept = kept.saturating_sub(free.of(counted));
            of_models += if matches!(counted, Counted::Model(_)) { *kept } else { 0 };
        }
        // GPUs of a model are also GPUs.
        if let Some((kept, _)) = amounts.get_mut(&Counted::Gpus) {
            *kept = kept.saturating_sub(of_models);
        }
        let requests = amounts.iter().map(|(counted, (kept, least))| {
            let (request, unit) = request_for(counted);
            (request, kept.div_ceil(unit), least.div_ceil(unit))
        });
        requests.collect()
    }

    fn of_class<'a>(
        &'a self,
        id: JobId,
        job: &'a JobView,
        number: u32,
        (tasks, evicted): (Option<&Ranges>, u64),
        run_ms: &impl Fn(JobId, u32) -> Option<u64>,
        all: &mut Vec<Waiting<'a>>,
    ) {
        let common = &job.spec.commons[number as usize];
        let (count, first) = tasks.map_or((0, None), |tasks| self.ready_of(id, job, tasks));
        let count = count + evicted;
        let task = first.or_else(|| {
            let at = job.spec.tasks.iter().position(|task| task.common == number)?;
            u32::try_from(at).ok().map(TaskNo)
        });
        let Some(task) = task.filter(|_| count > 0) else { return };
        let at = IndexRef::new(id, task, 0);
        let unit = if common.group.is_some() { Unit::Replica(at) } else { Unit::Index(at) };
        // Replacements do not run one after the other.
        let run_ms = if matches!(unit, Unit::Index(_)) { run_ms(id, number) } else { None };
        let mut waiting = Waiting { run_ms, ..self.demand_of(job, unit, task, count) };
        if common.deadline.is_some() {
            self.keep_in_time(&mut waiting, common);
        }
        all.push(waiting);
    }

    /// What `count` indices of a unit's task ask of pools. The result has no run time, so all of them need a seat
    /// at once.
    pub(crate) fn demand_of<'a>(
        &self,
        job: &'a JobView,
        unit: Unit,
        task: TaskNo,
        count: u64,
    ) -> Waiting<'a> {
        let common = job.spec.common(&job.spec.tasks[task.0 as usize]);
        Waiting {
            job: unit.job(),
            task,
            resources: &common.resources,
            constraints: Cow::Borrowed(&common.constraints),
            avoids_spot: false,
            gang: common.gang.as_deref(),
            count,
            run_ms: None,
            since: job.submitted,
            refused_by: self.refusing_reservations(&job.spec, common),
            user: (!self.owners.is_empty()).then_some(job.user.as_str()),
            unit,
            places: Vec::new(),
        }
    }

    /// Number of indices of these tasks that may run now, and the first of these tasks.
    fn ready_of(&self, id: JobId, job: &JobView, tasks: &Ranges) -> (u64, Option<TaskNo>) {
        // The limits usually do not apply, and a hundred thousand tasks take only a few ranges.
        let (mut count, mut first) = (0, None);
        for no in tasks.iter().map(TaskNo) {
            let task = &job.spec.tasks[no.0 as usize];
            let waiting = match task.array() {
                Some(_) => self.arrays.get(&(id, no)).map_or(0, Ranges::count),
                None => 1,
            };
            let running = self.running.get(&(id, no)).copied().unwrap_or(0);
            let room = task.max_running().map_or(u32::MAX, |max| max.saturating_sub(running));
            let ready = waiting.min(u64::from(room.min(self.command_room(id, no))));
            if ready > 0 && first.is_none() {
                first = Some(no);
            }
            count += ready;
        }
        (count, first)
    }

    /// Narrows the demand of a task with a deadline to the machines that its next index would take.
    fn keep_in_time(&self, waiting: &mut Waiting<'_>, common: &TaskCommon) {
        let index = self.arrays.get(&(waiting.job, waiting.task)).and_then(|ready| ready.iter().next());
        let at = IndexRef::new(waiting.job, waiting.task, index.unwrap_or(0));
        let outlook = self.spot_outlook(&mut Facts::default(), &Ask::of(common));
        waiting.run_ms = self.waiting_standing(&outlook, at).map(|task| task.work_ms);
        match self.spot_wish(&outlook, at) {
            Some(SpotWish::Only) => waiting.constraints.to_mut().push(SPOT.to_owned()),
            Some(SpotWish::Last) => waiting.avoids_spot = true,
            Some(SpotWish::First | SpotWish::NoSaving) | None => {}
        }
    }
}

/// A request for a small amount of the resource, and this amount.
fn request_for(counted: &Counted) -> (Resources, u64) {
    const GIB: u64 = 1 << 30;
    let nothing = Resources { cpu_milli: 0, memory: 0, disk: 0, gpus: None };
    let gpu = |model: Vec<String>| {
        let gpus = GpuRequest { amount: GpuAmount::Whole(1), model, ..GpuRequest::default() };
        Resources { gpus: Some(gpus), ..nothing.clone() }
    };
    match counted {
        Counted::Cpus => (Resources { cpu_milli: 1_000, ..nothing }, 1_000),
        Counted::Memory => (Resources { memory: GIB, ..nothing }, GIB),
        Counted::Gpus => (gpu(Vec::new()), 1_000),
        Counted::Model(model) => (gpu(vec![model.clone()]), 1_000),
    }
}

/// What queues keep free instead of lending it, while tasks of others wait. These can only start if there
/// are machines for both.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Kept {
    /// The waiting tasks, and how many of their indices could start with what is lent.
    pub tasks: BTreeMap<(JobId, TaskNo), u64>,
    /// For each resource: a small request, how many of them stay free, and how many the smallest of the
    /// tasks needs.
    pub amounts: Vec<(Resources, u64, u64)>,
}

/// Waiting indices with the same request.
#[derive(Debug, Clone)]
pub struct Waiting<'a> {
    pub job: JobId,
    pub task: TaskNo,
    pub resources: &'a Resources,
    /// Constraints, including those from `spot:` and a deadline.
    pub constraints: Cow<'a, [String]>,
    /// Whether a deadline allows spot machines only if no pool can start other ones.
    pub avoids_spot: bool,
    /// The gang, if an index needs several workers.
    pub gang: Option<&'a Gang>,
    /// Number of indices that may run now.
    pub count: u64,
    /// Expected run time of an index, ms. `None` if unknown.
    pub run_ms: Option<u64>,
    /// Since when the oldest index waits.
    pub since: Tick,
    /// The reservations of operators that do not admit the indices now.
    pub refused_by: ReservationSet,
    /// `None` while no worker belongs to a user, so that equal requests of all users are packed at once.
    pub user: Option<&'a str>,
    /// The entries of a group follow each other, and get machines together or not at all. Any other unit
    /// stands for `count` equal ones.
    pub unit: Unit,
    /// For a gang: one entry for each of the indices that keep workers of their last attempt.
    pub places: Vec<KeptPlaces<'a>>,
}

impl Waiting<'_> {
    /// What each of its tasks or ranks asks of a worker.
    pub(crate) fn ask(&self) -> Ask {
        Ask {
            resources: self.resources.clone(),
            constraints: self.constraints.to_vec(),
            is_gang: self.gang.is_some_and(|gang| gang.max > 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::ids::WorkerId;
    use muster_model::queues::queue::{QueueChange, QueueSetting};
    use muster_state::test_state::{TestJob, TestState};

    #[test]
    fn demand_includes_tasks_that_wait_for_what_others_do_not_lend() {
        let mut test = TestState::with_worker(1);
        let nominal = |gpus: u64| QueueSetting::Nominal(Counted::Gpus, Some(gpus * 1_000));
        for (queue, settings) in [
            ("reserve", vec![nominal(3), QueueSetting::Lend(Counted::Gpus, Some(0))]),
            ("small", vec![nominal(1), QueueSetting::Borrow(Counted::Gpus, Some(0))]),
        ] {
            let (request, queue) = (test.request(), queue.to_owned());
            let change = Box::new(QueueChange::Set { queue, settings });
            test.apply(Command::ChangeQueue { request, change });
        }
        let job = |queue: &str| TestJob::new().task(&[]).gpus(1).array(5, None).queue(queue);
        let (any, small) = (test.submit(&job("any")), test.submit(&job("small")));
        let mut view = View::default();
        view.learn(test.state.full_delta());
        view.set_connected(WorkerId(1), true);

        let (waiting, kept) = view.waiting(|_, _| None);

        let counts: Vec<(u64, u64)> = waiting.iter().map(|waiting| (waiting.job.0, waiting.count)).collect();
        assert_eq!(counts, [(any, 5), (small, 1)], "more machines do not raise the limit of a queue");
        // One of the three GPUs of the reserve is free on the worker.
        let gpu = request_for(&Counted::Gpus).0;
        assert_eq!((kept.tasks.len(), kept.amounts), (1, vec![(gpu, 2, 1)]));
    }
}
