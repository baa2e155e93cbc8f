//! The quota of another queue that keeps a unit from preempting enough. A queue loses only what it borrows, so
//! each stop can protect its remaining tasks. Out of scope: the unit's own quota (`queue`).

use super::group::workers_view;
use super::reserved::Reserved;
use crate::unit::packing::{Packing, UnitPacker, UsedByWorker};
use crate::unit::part::UnitPart;
use crate::unit::stake::{self, GroupStake};
use crate::workers::facts::Facts;
use crate::workers::feasible::fit;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::queues::{Claim, Holder, InUse, QueueTree};
use muster_model::training::group::GroupId;
use muster_state::{Job, State, Unit};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A unit gets no note if it has more tasks, or more pairs of a task and a worker. Each round packs them all.
const PARTS_MAX: usize = 256;
const PAIRS_MAX: usize = 50_000;
/// Maximum number of packings. Each further one follows a queue that has lost all that it borrows.
const ROUNDS_MAX: usize = 4;

/// An attempt that the unit could preempt if no quota protected it.
struct OutrankedAttempt<'a> {
    attempt: &'a Attempt,
    job: &'a Job,
    queue: usize,
    asked: InUse,
    in_use: InUse,
    group: Option<Rc<GroupStake>>,
    is_shielded: bool,
}

impl OutrankedAttempt<'_> {
    fn holder(&self) -> Holder<'_> {
        Holder {
            queue: self.queue,
            priority: self.job.spec.priority,
            is_shielded: self.is_shielded,
            asked: &self.asked,
            in_use: &self.in_use,
        }
    }
}

/// The workers and the quotas after some attempts have stopped.
struct StopTrial<'a> {
    state: &'a State,
    claim: Claim,
    tree: QueueTree,
    used: UsedByWorker,
    stopped: BTreeSet<Token>,
}

/// The note for a unit that would fit if quotas did not protect the attempts that it outranks. `who` is its
/// subject.
pub(super) fn protecting_quota(
    reserved: &Reserved<'_>,
    job: &Job,
    who: &str,
    parts: Vec<UnitPart<'_>>,
    sees: &dyn Fn(&Job) -> bool,
) -> Option<String> {
    let state = reserved.state;
    let specs = state.queue_settings().specs();
    let is_cheap = parts.len() <= PARTS_MAX && parts.len() * state.workers().size_hint().0 <= PAIRS_MAX;
    let preempts = specs.has_preemption() && parts.iter().all(|part| part.common.deadline.is_none());
    if !specs.has_limits() || !preempts || !is_cheap {
        return None;
    }
    // 1. The unit has to fit without all attempts that it outranks.
    let mut tree = state.queue_tree();
    let queue = tree.number(&job.spec.queue);
    let claim = Claim::new(&tree, queue, job.spec.priority, UnitPart::asked(&parts));
    let outranked = outranked_attempts(state, &mut tree, &claim);
    if outranked.iter().all(|it| it.queue == queue) {
        return None;
    }
    let view = reserved.groups.view.get_or_init(|| workers_view(state, reserved.now));
    let packer = UnitPacker::new(view, &mut Facts::default(), &job.spec, parts, reserved.now);
    let used = view.workers.iter().map(|(id, it)| (*id, it.used.clone())).collect();
    let mut trial = StopTrial { state, claim, tree, used, stopped: BTreeSet::new() };
    for attempt in state.live().filter(|it| it.stop.is_some()) {
        trial.stop(attempt);
    }
    let wanted = trial.pack_without(&packer, outranked.iter())?;
    // 2. It stops those that are in its way, and looks for other seats when a quota protects one.
    for _ in 0..ROUNDS_MAX {
        let Some(packing) = trial.pack_without(&packer, outranked.iter().filter(|it| trial.may_stop(it)))
        else {
            let kept = outranked.iter().find(|it| trial.is_protected_on(it, &wanted))?;
            let quota = trial.quota_of(kept, sees);
            return Some(format!(
                "{who} cannot preempt enough: {quota} protects tasks in its way; a queue loses tasks only \
                 while it uses more than its quota"
            ));
        };
        if trial.clear_seats(job, &packing, &outranked) {
            break;
        }
    }
    None
}

fn use_of(state: &State, job: &Job, attempt: &Attempt) -> InUse {
    InUse::of_attempt(attempt, &job.common(attempt.at.task).resources, |id| {
        state.worker(id).map(|it| &it.spec)
    })
}

/// The largest come first, so that a seat needs few of them.
fn outranked_attempts<'a>(
    state: &'a State,
    tree: &mut QueueTree,
    claim: &Claim,
) -> Vec<OutrankedAttempt<'a>> {
    let specs = state.queue_settings().specs();
    let mut stakes: BTreeMap<GroupId, Rc<GroupStake>> = BTreeMap::new();
    let mut all = Vec::new();
    for attempt in state.live().filter(|it| it.stop.is_none() && !it.is_storing()) {
        let Some(job) = state.job(attempt.at.job) else { continue };
        let queue = tree.number(&job.spec.queue);
        if !claim.outranks(tree, queue, job.spec.priority) || !specs.is_preemptible(&job.spec.queue) {
            continue;
        }
        let group = job.spec.role_of(attempt.at.task).map(|role| {
            let of_state =
                || Rc::new(GroupStake::of_state(state, job, &job.spec.groups[role.number as usize]));
            Rc::clone(stakes.entry(GroupId { job: job.id, number: role.number }).or_insert_with(of_state))
        });
        let unit = Unit::stopping_with(&job.spec, attempt.at);
        let kept = state.checkpoints(attempt.at);
        if !specs.protects_unsaved(&job.spec.queue) || stake::is_saved(unit, kept, group.as_deref()) {
            let asked = InUse::asked(&job.common(attempt.at.task).resources, 1);
            let in_use = use_of(state, job, attempt);
            let is_shielded = stake::is_shielded(specs, &job.spec, attempt, kept, group.as_deref());
            all.push(OutrankedAttempt { attempt, job, queue, asked, in_use, group, is_shielded });
        }
    }
    all.retain(|it| claim.has_right_to(tree, it.holder()));
    all.sort_by_key(|it| Reverse((it.asked.gpu_milli, it.asked.cpu_milli)));
    all
}

fn free_seats(job: &Job, attempt: &Attempt, used: &mut UsedByWorker) {
    for seat in &attempt.seats {
        if let Some(used) = used.get_mut(&seat.worker) {
            used.give_back_seat(attempt, &job.common(attempt.at.task).resources, seat);
        }
    }
}

impl StopTrial<'_> {
    fn runs(&self, other: &OutrankedAttempt<'_>) -> bool {
        !self.stopped.contains(&other.attempt.token)
    }

    fn may_stop(&self, other: &OutrankedAttempt<'_>) -> bool {
        self.runs(other) && stake::may_take(&self.claim, &self.tree, other.holder(), other.group.as_deref())
    }

    /// Whether a quota keeps the attempt on a worker of the packing.
    fn is_protected_on(&self, other: &OutrankedAttempt<'_>, packing: &Packing) -> bool {
        let is_there = other.attempt.seats.iter().any(|seat| packing.own.contains_key(&seat.worker));
        is_there && self.runs(other) && !self.may_stop(other)
    }

    fn quota_of(&self, other: &OutrankedAttempt<'_>, sees: &dyn Fn(&Job) -> bool) -> String {
        let name = &other.job.spec.queue;
        if !sees(other.job) {
            "a quota of another namespace".to_owned()
        } else if self.tree.nominal(other.queue).is_empty() {
            format!("the quota of a queue above {name}")
        } else {
            format!("the quota of queue {name}")
        }
    }

    fn stop(&mut self, attempt: &Attempt) {
        let state = self.state;
        if let Some(job) = state.job(attempt.at.job)
            && self.stopped.insert(attempt.token)
        {
            let queue = self.tree.number(&job.spec.queue);
            self.tree.give_back(queue, &job.user, &use_of(state, job, attempt));
            free_seats(job, attempt, &mut self.used);
        }
    }

    fn stop_unit(&mut self, other: &OutrankedAttempt<'_>) {
        let state = self.state;
        self.stop(other.attempt);
        if let Unit::Group(id) = Unit::stopping_with(&other.job.spec, other.attempt.at) {
            for peer in state.live_of_group(other.job, &other.job.spec.groups[id.number as usize]) {
                self.stop(peer);
            }
        }
    }

    fn pack_without<'o>(
        &self,
        packer: &UnitPacker<'_>,
        others: impl Iterator<Item = &'o OutrankedAttempt<'o>>,
    ) -> Option<Packing> {
        let mut used = self.used.clone();
        for other in others {
            free_seats(other.job, other.attempt, &mut used);
        }
        packer.pack(&used, &|_, _, _| true)
    }

    /// Stops attempts until the workers of the packing have room for it. Returns whether the quotas allow that.
    fn clear_seats(&mut self, job: &Job, packing: &Packing, outranked: &[OutrankedAttempt<'_>]) -> bool {
        let state = self.state;
        let mut by_worker: BTreeMap<WorkerId, Vec<&OutrankedAttempt<'_>>> = BTreeMap::new();
        for other in outranked {
            for seat in &other.attempt.seats {
                by_worker.entry(seat.worker).or_default().push(other);
            }
        }
        let mut taken = UsedByWorker::new();
        for placement in &packing.placements {
            let common = job.common(placement.at.task);
            // No attempt stops for the further ranks of an elastic gang.
            let seats = placement.seats.iter().take(common.ranks() as usize);
            for worker in seats.filter_map(|seat| state.worker(seat.worker)) {
                let own = taken.entry(worker.id).or_default();
                let mut others = by_worker.get(&worker.id).into_iter().flatten();
                loop {
                    let mut used = self.used[&worker.id].clone();
                    used.add(own);
                    if let Some(devices) = fit(&common.resources, &worker.spec, &used) {
                        own.take(&common.resources, &devices);
                        break;
                    }
                    let Some(next) = others.find(|it| self.may_stop(it)) else { return false };
                    self.stop_unit(next);
                }
            }
        }
        true
    }
}
