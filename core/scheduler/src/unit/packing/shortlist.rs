//! The few workers that can matter to one task of a large group. Similar tasks share one order of the workers, in
//! which only those move that get a seat. Out of scope: the choice, which is the same as among all workers.

use super::{MANY_PARTS, PackingTrial, SuitedPart, WorkerRank, compares_all};
use crate::exclusions::{Exclusions, KnownView};
use crate::unit::part::UnitPart;
use crate::workers::feasible::can_take;
use muster_model::ids::WorkerId;
use muster_model::workers::resources::Resources;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The order of the workers for the parts that share a list.
pub(super) struct SharedOrder {
    workers: Rc<[WorkerId]>,
    restarts_group: bool,
    /// No such part asks for less, so a worker without room for it leaves the order.
    least: Resources,
    ranks: BTreeMap<WorkerId, WorkerRank>,
    order: BTreeSet<WorkerRank>,
    /// Number of the trial's placements that it includes.
    seen: usize,
}

impl SharedOrder {
    fn serves(&self, suited: &SuitedPart<'_>) -> bool {
        Rc::ptr_eq(&self.workers, &suited.workers)
            && self.restarts_group == suited.part.common.restarts_group()
    }
}

impl PackingTrial<'_> {
    /// A list with all workers that `offer` can pick for the part. `None` if that can be any.
    pub(super) fn shortlist(&mut self, suited: &SuitedPart<'_>) -> Option<Vec<WorkerId>> {
        let part = &suited.part;
        if self.parts.len() < MANY_PARTS || !self.takes_first_workers(part) {
            return None;
        }
        let shared = self.current_order(suited);
        let at = UnitPart::first(std::slice::from_ref(part));
        let mut failures = Exclusions::default();
        failures.add_failures(&KnownView::new(self.view, at.job), at, false);
        let mut listed: Vec<WorkerId> = self.view.prepared_workers(at).collect();
        listed.extend(self.view.seatings.of.get(&at).into_iter().flat_map(|it| &it.workers));
        listed.retain(|id| shared.ranks.contains_key(id));
        let mut first_choices = 0;
        for worker in shared.order.iter().map(|rank| rank.worker) {
            if self.seat(part, worker).is_none() {
                self.looks.set(self.looks.get() + 1);
                continue;
            }
            listed.push(worker);
            first_choices +=
                usize::from(failures.reason(worker).or(suited.excluded.reason(worker)).is_none());
            if first_choices == part.seats() {
                break;
            }
        }
        self.shared = Some(shared);
        Some(listed)
    }

    /// Whether the part gets one offer, with as many workers as it has ranks.
    fn takes_first_workers(&self, part: &UnitPart<'_>) -> bool {
        part.indices.len() == 1
            && !compares_all(self.view, part.common)
            && (self.region.is_none() || part.seats() == 1)
    }

    fn current_order(&mut self, suited: &SuitedPart<'_>) -> SharedOrder {
        let Some(mut shared) = self.shared.take().filter(|it| it.serves(suited)) else {
            return self.new_order(suited);
        };
        for seat in self.packing.placements[shared.seen..].iter().flat_map(|it| &it.seats) {
            if suited.workers.binary_search(&seat.worker).is_ok() {
                self.reorder(&mut shared, &suited.part, seat.worker);
            }
        }
        shared.seen = self.packing.placements.len();
        shared
    }

    fn new_order(&self, suited: &SuitedPart<'_>) -> SharedOrder {
        let mut least = suited.part.common.resources.clone();
        for other in self.parts.iter().filter(|it| it.shares_list(suited)) {
            let asked = &other.part.common.resources;
            least.cpu_milli = least.cpu_milli.min(asked.cpu_milli);
            least.memory = least.memory.min(asked.memory);
            least.disk = least.disk.min(asked.disk);
        }
        let mut shared = SharedOrder {
            workers: Rc::clone(&suited.workers),
            restarts_group: suited.part.common.restarts_group(),
            least,
            ranks: BTreeMap::new(),
            order: BTreeSet::new(),
            seen: self.packing.placements.len(),
        };
        for worker in &*suited.workers {
            self.reorder(&mut shared, &suited.part, *worker);
        }
        shared
    }

    fn reorder(&self, shared: &mut SharedOrder, part: &UnitPart<'_>, worker: WorkerId) {
        self.looks.set(self.looks.get() + 1);
        if let Some(old) = shared.ranks.remove(&worker) {
            shared.order.remove(&old);
        }
        let known = &self.view.workers[&worker];
        if can_take(&shared.least, &known.worker.spec, self.used.get(&worker).unwrap_or(&known.used)) {
            let rank = self.rank_with_room(part, worker, 0);
            shared.ranks.insert(worker, rank);
            shared.order.insert(rank);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Packing, Strategy, UnitPacker, UsedByWorker};
    use super::*;
    use crate::view::View;
    use crate::workers::facts::Facts;
    use muster_model::ids::JobId;
    use muster_model::jobs::placement::Seat;
    use muster_model::time::Tick;
    use muster_model::training::group::GroupId;
    use muster_state::test_state::{TestJob, TestState};

    const TASKS: u32 = 64;

    /// A waiting group, and a worker with two GPUs for each of its tasks.
    fn view_with(task: impl Fn(TestJob, u32) -> TestJob) -> View {
        let mut test = TestState::new();
        let all: Vec<u32> = (0..TASKS).collect();
        for no in &all {
            test.register(&format!("w{no}"), 2, "a", &[]);
        }
        let job = all.iter().fold(TestJob::new(), |job, no| task(job.task(&[]), *no));
        test.submit(&job.group(&all, None, &[]));
        let mut view = View::default();
        view.learn(test.state.full_delta());
        test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
        view
    }

    fn packer_of(view: &View) -> UnitPacker<'_> {
        let spec = &view.jobs[&JobId(1)].spec;
        let parts = UnitPart::all(spec, GroupId { job: JobId(1), number: 0 });
        UnitPacker::new(view, &mut Facts::default(), spec, parts, Tick(0))
    }

    #[test]
    fn shortlist_needs_few_looks_for_each_distinct_task() {
        let view = view_with(|job, no| job.gpus(2).cpus(100 + u64::from(no)));
        let mut packer = packer_of(&view);
        packer.retain_workers(|_| true);
        assert!(packer.pack(&UsedByWorker::new(), &|_, _, _| true).is_some());
        assert!(packer.looks.get() <= 8 * TASKS as usize, "{:?}", packer.looks);
    }

    #[test]
    fn shortlist_changes_no_seat() {
        let view = view_with(|job, no| {
            let job = job.gpus(1 + no % 2).cpus(100 + 110 * u64::from(no));
            match no % 7 {
                0 => job.workers(2, 2),
                1 => job.array(2, None),
                _ => job,
            }
        });
        let packer = packer_of(&view);
        let rule =
            |part: &UnitPart<'_>, seat: &Seat, _: &Packing| seat.worker.0 % 5 != u64::from(part.task.0 % 5);
        for strategy in [Strategy::Safest, Strategy::Fullest, Strategy::Emptiest] {
            let mut short = PackingTrial::new(&packer, strategy, &UsedByWorker::new(), &rule);
            let mut whole = PackingTrial::new(&packer, strategy, &UsedByWorker::new(), &rule);
            for suited in &packer.parts {
                assert_eq!(short.place_part(suited), whole.place_among(suited, &suited.workers));
            }
            assert!(short.packing.placements.len() > MANY_PARTS);
            assert_eq!(short.packing.placements, whole.packing.placements, "{strategy:?}");
        }
    }
}
