//! Growth: after all waiting tasks have had their turns, running gangs take the workers that are left. Out of
//! scope: the move that brings them there.

use super::gain::lacking_gain;
use super::known::{GrowthCheck, GrowthVerdict, next_size};
use crate::exclusions::{Exclusions, KnownView};
use crate::opened::Opened;
use crate::plan::Cycle;
use crate::reserving::reserve::Evicting;
use crate::view::{View, WorkerView};
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::feasible::can_take;
use crate::workers::ranking::Ask;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::Seat;
use muster_model::queues::{InUse, QueueTree};
use muster_model::training::mobility::{MoveObstacle, Mover};
use muster_model::training::moves::{MoveFailure, MovePurpose, MoveStep, PlannedMove};
use muster_model::workers::fleet::Fleet;
use std::collections::BTreeSet;

/// Time between two checks, ms.
const CHECK_MS: u64 = 1_000;
/// Number of workers after which a check searches for no further gang. This takes some milliseconds.
const LOOKS_MAX: usize = 20_000;
/// How long a size below the largest one has to be available, ms. Workers often become free one after the other,
/// and a gang that took the first would have to pause before it takes the others.
const SETTLE_MS: u64 = 5_000;
/// Maximum number of different waiting requests of a queue that a check considers.
const REQUESTS_MAX: usize = 16;

/// A running gang that may move now.
struct SmallGang<'a> {
    mover: Mover<'a>,
    queue: usize,
    user: &'a str,
    own: BTreeSet<WorkerId>,
    /// The task with the larger sizes that its quotas allow.
    larger: TaskCommon,
}

/// The first waiting classes of each queue, one for each request.
fn waiting_requests(view: &View) -> Vec<Opened<'_>> {
    let mut all = Vec::new();
    for (_, mut walk) in view.lanes.walks() {
        for _ in 0..REQUESTS_MAX {
            let Some(opened) = Opened::next(view, &mut walk, &BTreeSet::new()) else { break };
            walk.close_lane();
            all.push(opened);
        }
    }
    // An array at its `max_running` waits for no worker.
    all.retain_mut(|opened| opened.indices.next().is_some());
    all
}

/// Whether a quota that the gang shares with a waiting task would lack room for that task after this growth.
fn takes_needed_quota(tree: &mut QueueTree, gang: &SmallGang<'_>, more: &InUse, other: &Opened<'_>) -> bool {
    let queue = tree.number(&other.job.spec.queue);
    let user = &other.job.user;
    let seat = InUse::asked(&gang.mover.common.resources, 1);
    let before = tree.allowed(queue, user, &seat, u64::MAX);
    tree.take(gang.queue, gang.user, more);
    let is_shared = tree.allowed(queue, user, &seat, u64::MAX) < before;
    let is_blocked = tree.allowed(queue, user, &other.asked, 1) == 0;
    tree.give_back(gang.queue, gang.user, more);
    is_shared && is_blocked
}

/// What the gang uses on `target` beyond what it uses now.
fn added_use(view: &View, attempt: &Attempt, common: &TaskCommon, target: &[Seat]) -> InUse {
    let mut more = view.use_of_seats(common, target);
    more.remove(&view.in_use(attempt));
    more
}

fn gpu_model(known: &WorkerView) -> Option<&str> {
    known.worker.spec.devices.first().map(|gpu| gpu.model.as_str())
}

impl View {
    /// Learns from the leader's configuration which pools keep empty machines. The state does not have that.
    pub fn learn_headroom(&mut self, configured: &Fleet) {
        let pools = configured.savings.iter().filter(|(_, it)| it.headroom_milli > 0).map(|(name, _)| name);
        if !pools.clone().eq(&self.elastic.with_headroom) {
            self.elastic.with_headroom = pools.cloned().collect();
        }
    }

    fn is_headroom(&self, known: &WorkerView) -> bool {
        self.elastic.with_headroom.contains(&known.worker.spec.pool)
            && self.tokens_of(known.worker.id).next().is_none()
    }
}

impl Cycle {
    /// Begins the moves of the gangs that grow, the highest priority first, then the oldest job.
    pub(crate) fn grow_gangs(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        evicting: &mut Evicting<'_>,
    ) {
        let last = &view.elastic.check;
        if view.elastic.small.is_empty() {
            return;
        }
        self.review_growths(view, tree);
        if self.now < last.next {
            self.plan_again_at(last.next);
            return;
        }
        // 1. Evicted tasks will wait in a moment.
        if let Some(class) = view.evicting.keys().next_back() {
            self.reserve(view, board, evicting, class);
        }
        // 2. The order. In a large cluster, a check continues where the last one has stopped.
        let mut tokens: Vec<Token> = view.elastic.small.iter().copied().collect();
        tokens.sort_by_cached_key(|token| {
            let at = view.live.get(token)?.attempt.at;
            Some(view.jobs.get(&at.job)?.class(at.job, at.task))
        });
        let first = tokens.iter().position(|token| Some(*token) == last.skipped).unwrap_or(0);
        // 3. The verdicts.
        let mut check =
            GrowthCheck { verdicts: last.verdicts.clone(), next: self.now.plus(CHECK_MS), skipped: None };
        check.verdicts.retain(|token, _| view.elastic.small.contains(token));
        let waiting = waiting_requests(view);
        let looks_max = self.looks + LOOKS_MAX;
        for token in tokens.into_iter().skip(first) {
            if self.looks > looks_max {
                check.skipped = Some(token);
                break;
            }
            let verdict = match self.small_gang(view, tree, token) {
                Ok(gang) => self.grow(view, board, tree, &gang, &waiting),
                Err(verdict) => verdict,
            };
            if let Some(due) = verdict.ends() {
                self.plan_again_at(due);
            }
            check.verdicts.insert(token, verdict);
        }
        if first > 0 || check.skipped.is_some() {
            self.plan_again_at(check.next);
        }
        self.growth = Some(check);
    }

    /// A growth that waits for its save ends if a task has reserved a new worker since. Otherwise it keeps its quota
    /// from other gangs.
    fn review_growths(&mut self, view: &View, tree: &mut QueueTree) {
        for attempt in view.elastic.small.iter().filter_map(|token| Some(&view.live.get(token)?.attempt)) {
            let Some(growth) = attempt.move_awaiting_save().filter(|it| it.purpose() == MovePurpose::Grow)
            else {
                continue;
            };
            let Some((job, common)) = view.task_of(attempt.at) else { continue };
            let is_needed =
                |seat: &Seat| self.is_reserved_by_task(seat.worker) && attempt.seat_on(seat.worker).is_none();
            if growth.target.iter().any(is_needed) {
                self.moves.push(MoveStep::GiveUp { token: attempt.token, why: MoveFailure::Needless });
            } else {
                let queue = tree.number(&job.spec.queue);
                tree.take(queue, &job.user, &added_use(view, attempt, common, &growth.target));
            }
        }
    }

    fn is_reserved_by_task(&self, id: WorkerId) -> bool {
        self.reservations.of_tasks.iter().any(|held| held.later.contains_key(&id))
    }

    fn small_gang<'a>(
        &self,
        view: &'a View,
        tree: &mut QueueTree,
        token: Token,
    ) -> Result<SmallGang<'a>, GrowthVerdict> {
        let mover = view.mover(token).filter(|_| !self.preemptions.is_stopping(token));
        let mover = mover.ok_or(GrowthVerdict::Immobile(MoveObstacle::NotRunning))?;
        if view.seatings.of.get(&mover.attempt.at).is_some_and(|it| it.size_max.is_some()) {
            return Err(GrowthVerdict::Undone);
        }
        if let Some(obstacle) = mover.obstacle(MovePurpose::Grow, self.now) {
            return Err(GrowthVerdict::Immobile(obstacle));
        }
        if self.rooms.is_moving(token) {
            return Err(GrowthVerdict::Immobile(MoveObstacle::Moving));
        }
        // An open circuit breaker of its command would keep it from restarting.
        if view.command_room(mover.attempt.at.job, mover.attempt.at.task) == 0 {
            return Err(GrowthVerdict::Breaker);
        }
        let seats = &mover.attempt.seats;
        let queue = tree.number(&mover.job.queue);
        let user = view.jobs[&mover.attempt.at.job].user.as_str();
        let mut larger = mover.common.clone();
        if let Some(gang) = larger.gang.as_deref_mut() {
            let room = tree.room(queue, user, &view.use_of_seats(mover.common, &seats[..1]), gang.max.into());
            let largest = gang.largest_size(seats.len() + room as usize).filter(|size| *size > seats.len());
            let largest = largest.ok_or(GrowthVerdict::Quota)?;
            gang.min = next_size(mover.common, seats.len()).unwrap_or(largest) as u32;
            gang.max = largest as u32;
        }
        Ok(SmallGang { mover, queue, user, own: seats.iter().map(|seat| seat.worker).collect(), larger })
    }

    fn grow(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        gang: &SmallGang<'_>,
        waiting: &[Opened<'_>],
    ) -> GrowthVerdict {
        let Mover { attempt, common, .. } = gang.mover;
        let token = attempt.token;
        // 1. The seats.
        let suitable = self.workers_for_growth(view, gang);
        let open: Vec<WorkerId> =
            suitable.iter().copied().filter(|id| !self.is_needed(view, gang, waiting, *id)).collect();
        let Some(target) = self.growth_target(view, gang, &open) else {
            let is_needed = open.len() < suitable.len() && self.larger_seats(view, gang, &suitable).is_some();
            return if is_needed { GrowthVerdict::Needed } else { GrowthVerdict::NoWorkers };
        };
        // 2. The quotas, for which the models of the GPUs are only known now.
        let more = added_use(view, attempt, common, &target);
        if tree.room(gang.queue, gang.user, &more, 1) == 0 {
            return GrowthVerdict::Quota;
        }
        if waiting.iter().any(|other| takes_needed_quota(tree, gang, &more, other)) {
            return GrowthVerdict::Needed;
        }
        // 3. The gain.
        let size = target.len();
        let total_left_ms = common.total_timeout_ms.and(view.live[&token].left_ms);
        if let Some(verdict) = lacking_gain(&gang.mover, total_left_ms, size, self.now) {
            return verdict;
        }
        // 4. Later gangs get neither these workers nor this quota.
        tree.take(gang.queue, gang.user, &more);
        for seat in target.iter().filter(|seat| !gang.own.contains(&seat.worker)) {
            let used = self.used_of(view, seat.worker);
            used.take(&common.resources, &seat.devices);
            board.update(seat.worker, used);
        }
        let until = match view.elastic.check.verdicts.get(&token) {
            Some(GrowthVerdict::Settling { size: before, until }) if size <= *before => *until,
            _ => self.now.plus(SETTLE_MS),
        };
        if self.now < until && next_size(&gang.larger, size).is_some() {
            return GrowthVerdict::Settling { size, until };
        }
        self.moves.push(MoveStep::Begin { moves: vec![PlannedMove { token, target }], room: None });
        GrowthVerdict::Grows { size }
    }

    /// The workers on which the gang may restart: its own, and others with room.
    fn workers_for_growth(&mut self, view: &View, gang: &SmallGang<'_>) -> Vec<WorkerId> {
        let Mover { attempt, job, common, .. } = gang.mover;
        let excluded =
            Exclusions::of_task(&KnownView::of_suitable(view), &mut self.facts, job, common, self.now);
        let models: BTreeSet<Option<&str>> =
            gang.own.iter().filter_map(|id| view.workers.get(id)).map(gpu_model).collect();
        let culprit =
            view.seatings.of.get(&attempt.at).filter(|it| it.repeats > 1).and_then(|it| it.suspect());
        self.looks += view.workers.len();
        let mut workers = self.candidates(view, &Ask::of(common));
        workers.retain(|id| {
            let known = &view.workers[id];
            // The slowest rank sets the pace, and one that fails stops all.
            let is_peer = common.resources.gpus.is_none() || models.contains(&gpu_model(known));
            let is_gain = is_peer
                && !known.used.late
                && Some(*id) != culprit
                && !view.is_headroom(known)
                && can_take(&common.resources, &known.worker.spec, self.used_now(view, *id));
            (is_gain || gang.own.contains(id)) && excluded.admits(*id) && view.may_keep(attempt.at, known)
        });
        workers
    }

    /// Whether a waiting task needs a worker on which the gang could restart.
    fn is_needed(&self, view: &View, gang: &SmallGang<'_>, waiting: &[Opened<'_>], id: WorkerId) -> bool {
        let is_reserved = self.is_reserved_by_task(id);
        if gang.own.contains(&id) {
            // A restart renews the time limit with which the reservation has planned.
            return is_reserved && gang.mover.common.timeout_ms.is_some();
        }
        // A unit that waits for further machines reserves nothing, and its pool would replace this one.
        let spec = &view.workers[&id].worker.spec;
        let collects_it = |other: &Opened<'_>| {
            (other.common.gang.is_some() || other.common.group.is_some())
                && can_take(&other.common.resources, spec, self.used_now(view, id))
        };
        is_reserved || (view.fleet.pools.contains_key(&spec.pool) && waiting.iter().any(collects_it))
    }

    /// The most seats among these workers. Unless a topology decides, the ranks stay where their files are.
    fn growth_target(
        &mut self,
        view: &View,
        gang: &SmallGang<'_>,
        workers: &[WorkerId],
    ) -> Option<Vec<Seat>> {
        let Mover { attempt, job, common, .. } = gang.mover;
        let mut seats = self.larger_seats(view, gang, workers)?;
        for seat in &mut seats {
            if let Some((_, own)) = attempt.seat_on(seat.worker) {
                seat.clone_from(own);
            }
        }
        let has_topology = common
            .gang
            .as_ref()
            .is_some_and(|it| it.require.is_some() || !it.prefer.is_empty() || it.segment > 0);
        let may_stay = workers.iter().filter(|id| gang.own.contains(id)).count() == gang.own.len();
        if has_topology || !view.fabric.is_empty() || job.is_batch() || !may_stay {
            return Some(seats);
        }
        let new = seats.iter().filter(|seat| !gang.own.contains(&seat.worker));
        Some(attempt.seats.iter().chain(new).take(seats.len()).cloned().collect())
    }

    /// Where the larger gang would be placed if its attempt had ended. Takes nothing.
    fn larger_seats(&mut self, view: &View, gang: &SmallGang<'_>, workers: &[WorkerId]) -> Option<Vec<Seat>> {
        if workers.len() <= gang.own.len() {
            return None;
        }
        let attempt = gang.mover.attempt;
        let mut used = self.used.clone();
        view.free_in(attempt.token, &mut used);
        self.gangs.place(view, &mut used, workers, &gang.larger, attempt.at).map(|placement| placement.seats)
    }
}
