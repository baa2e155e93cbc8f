//! Preemption in a scheduling cycle: chooses running attempts that stop, so that a waiting task can start,
//! and keeps their resources for it until they have stopped.
//!
//! As long as attempts are stopping, each cycle finds again which tasks fit without them, and reserves the
//! resources: first for the tasks that have preempted them (`first_turns`), then in the order of the queue.

mod search;

use crate::opened::Opened;
use crate::plan::Cycle;
use crate::reserving::reservations::Asker;
use crate::victims::Victim;
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::Seat;
use muster_model::queues::{Claim, QueueTree};
use muster_model::workers::used_resources::Used;
use muster_state::LiveDelta;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of tasks for which a cycle looks for attempts to preempt.
const SEARCHES_MAX: usize = 64;
/// Maximum number of attempts that a cycle considers. This takes some milliseconds.
pub(crate) const CONSIDERED_MAX: usize = 20_000;
/// Time after which attempts that should have been asked to stop are considered again, ms. The log may have
/// refused it.
pub(crate) const ASKED_MS: u64 = 2_000;

/// Attempts that have to stop, so that an index can start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preemption {
    pub at: IndexRef,
    /// Those that lose the least work first.
    pub tokens: Vec<Token>,
}

/// The preemptions of a cycle.
#[derive(Debug, Default)]
pub(crate) struct Preemptions {
    pub planned: Vec<Preemption>,
    /// Whether tasks of any queue can be preempted. Calculated once, because it looks at all queues.
    is_on: bool,
    /// Attempts that are stopping, or will be.
    stopping: BTreeSet<Token>,
    /// Resources in use on workers once these have stopped, with what is reserved there.
    later: BTreeMap<WorkerId, Used>,
    searches: usize,
    considered: usize,
}

impl Preemptions {
    pub fn new(view: &View) -> Self {
        let stopping = view.stopping.iter().chain(view.asked.keys()).copied().collect();
        Self { is_on: view.specs.has_preemption(), stopping, ..Self::default() }
    }

    /// Whether a search for this claim is allowed and can find anything.
    pub fn may_search(&self, view: &View, claim: &Claim) -> bool {
        let is_lowest = view.levels.keys().next().is_none_or(|lowest| *lowest >= claim.priority);
        let has_chance = !self.stopping.is_empty() || !is_lowest || claim.is_owed();
        self.searches < SEARCHES_MAX && (claim.taker.is_some() || (self.is_on && has_chance))
    }

    /// The same, and counts the search.
    pub fn begin_search(&mut self, view: &View, claim: &Claim) -> bool {
        let begins = self.may_search(view, claim);
        self.searches += usize::from(begins);
        begins
    }

    /// Whether the attempt is stopping, or will be.
    pub fn is_stopping(&self, token: Token) -> bool {
        self.stopping.contains(&token)
    }

    /// A task takes these resources now, and keeps them.
    pub fn on_placed(&mut self, common: &TaskCommon, seats: &[Seat]) {
        for seat in seats {
            if let Some(later) = self.later.get_mut(&seat.worker) {
                later.take(&common.resources, &seat.devices);
            }
        }
    }

    /// Undoes [`Self::on_placed`].
    pub fn on_freed(&mut self, common: &TaskCommon, seats: &[Seat]) {
        for seat in seats {
            if let Some(later) = self.later.get_mut(&seat.worker) {
                later.give_back(&common.resources, &seat.devices);
            }
        }
    }
}

/// A set of attempts to stop, and where the index could start without them.
struct Choice {
    victims: Vec<Victim>,
    seats: Vec<Seat>,
}

impl Cycle {
    /// The index does not fit. Returns whether it will when running attempts have stopped. Their resources
    /// are then reserved for it.
    pub(crate) fn preempt(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        (tree, queue): (&mut QueueTree, usize),
        (opened, common): (&Opened<'_>, &TaskCommon),
        at: IndexRef,
    ) -> bool {
        let taker = view.slices.taker(at);
        let is_allowed = taker.is_some() || self.preemptions.is_on;
        let Some(facts) = opened.facts.as_ref().filter(|_| is_allowed) else { return false };
        if self.preemptions.searches >= SEARCHES_MAX {
            return false;
        }
        let mut claim = Claim::new(tree, queue, opened.job.spec.priority, opened.asked.clone());
        claim.taker = taker;
        if !self.preemptions.begin_search(view, &claim) {
            return false;
        }
        let asker = Asker::of(opened, tree, queue);
        self.reservations.bar(&asker, self.now, &mut self.excluded);
        let is_limited = claim.is_owed()
            && taker.is_none()
            && common.deadline.is_none()
            && tree.room(queue, &opened.job.user, &claim.asked, 1) == 0;
        let choice = self.after_stops(view, tree, |cycle, tree| {
            if is_limited {
                cycle.choose_within_limit(view, tree, &claim, (opened, common, facts), at)
            } else {
                cycle.choose_victims(view, tree, &claim, (opened, common, facts), at)
            }
        });
        let Some(Choice { mut victims, seats }) = choice else { return false };
        victims.sort_by_key(|victim| (victim.cost, victim.token));
        let tokens: Vec<Token> = victims.iter().map(|victim| victim.token).collect();
        self.stop_later(view, &tokens);
        self.hold(view, board, common, &seats);
        if let Some(of) = opened.job.spec.replica.as_deref() {
            self.replicas.add(view, of, &seats, true);
        }
        if seats.iter().any(|seat| self.is_restricted_on(seat.worker)) {
            self.count_in_reservations(view, board, &asker, &seats);
        }
        tree.take(queue, &opened.job.user, &opened.asked);
        let tokens = view.slices.stopping_now(&victims);
        // Within a queue with time slices, only its order decides who gets the resources.
        let has_slices = view.slices.listed(&opened.job.spec.queue).is_some();
        let preempts =
            !tokens.is_empty() && victims.iter().any(|victim| !has_slices || victim.queue != queue);
        self.first_turns.on_held(view, at, &seats, preempts);
        if !tokens.is_empty() {
            self.preemptions.planned.push(Preemption { at, tokens });
        }
        true
    }

    /// Calls `choose` with the quotas as they are once all stopping attempts have stopped.
    pub(crate) fn after_stops<T>(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        choose: impl FnOnce(&mut Self, &mut QueueTree) -> T,
    ) -> T {
        let mut stopping: Vec<Victim> = Vec::new();
        if view.specs.has_limits() {
            let all = self.preemptions.stopping.iter();
            stopping.extend(all.filter_map(|token| view.holder(tree, *token, self.now)));
        }
        stopping.iter().for_each(|v| tree.give_back(v.queue, &v.user, &v.in_use));
        let choice = choose(self, tree);
        stopping.iter().for_each(|v| tree.take(v.queue, &v.user, &v.in_use));
        choice
    }

    /// The resources in use once all stopping attempts, these and the rest of their groups have stopped.
    pub(crate) fn used_without(&mut self, view: &View, victims: &[Victim]) -> BTreeMap<WorkerId, Used> {
        let mut used = self.used.clone();
        let mut peers = view.stopping_with(victims.iter().map(|victim| victim.token));
        peers.retain(|token| !self.preemptions.is_stopping(*token));
        let stopping = self.preemptions.stopping.iter().chain(&peers).copied();
        let all = stopping.chain(victims.iter().map(|victim| victim.token));
        let seats = all.filter_map(|token| view.live.get(&token)).flat_map(|live| &live.attempt.seats);
        let workers: BTreeSet<WorkerId> = seats.map(|seat| seat.worker).collect();
        for worker in workers.into_iter().filter(|worker| view.workers.contains_key(worker)) {
            let mut left = self.without(view, worker, victims);
            view.tokens_of(worker)
                .filter(|token| peers.contains(token))
                .for_each(|token| view.take_out(token, worker, &mut left));
            used.insert(worker, left);
        }
        used
    }

    /// Whether the task has to leave room on the worker for one that has reserved it.
    fn is_restricted_on(&self, worker: WorkerId) -> bool {
        self.reservations.restricting_on(worker).next().is_some()
    }

    /// Resources in use on a worker once all stopping attempts and these have stopped.
    fn without(&mut self, view: &View, worker: WorkerId, victims: &[Victim]) -> Used {
        let mut used = self.later_on(view, worker).clone();
        victims.iter().for_each(|victim| view.take_out(victim.token, worker, &mut used));
        used
    }

    /// Resources in use on a worker once all stopping attempts have stopped.
    fn later_on(&mut self, view: &View, worker: WorkerId) -> &Used {
        if !self.preemptions.later.contains_key(&worker) {
            let mut used = self.used_of(view, worker).clone();
            let stopping = view.tokens_of(worker).filter(|token| self.preemptions.stopping.contains(token));
            stopping.for_each(|token| view.take_out(token, worker, &mut used));
            self.preemptions.later.insert(worker, used);
        }
        &self.preemptions.later[&worker]
    }

    /// A task that has just started may be preempted a little later, which no event announces.
    pub(crate) fn look_again(&mut self, view: &View, live: &LiveDelta, claim: &Claim) {
        let Some(job) = view.jobs.get(&live.attempt.at.job) else { return };
        if job.spec.priority >= claim.priority && !claim.is_owed() {
            return;
        }
        let began = live.attempt.started.unwrap_or(live.attempt.placed).tick;
        let due = began.plus(view.specs.min_run_ms(&job.spec.queue));
        if due > self.now {
            self.look_at = Some(self.look_at.map_or(due, |at| at.min(due)));
        }
    }

    /// These attempts are asked to stop. Groups that need one of them follow.
    pub(crate) fn stop_later(&mut self, view: &View, tokens: &[Token]) {
        let mut peers = view.stopping_with(tokens.iter().copied());
        peers.retain(|token| !self.preemptions.is_stopping(*token));
        for token in tokens.iter().chain(&peers) {
            self.preemptions.stopping.insert(*token);
            let seats = view.live.get(token).map_or(&[][..], |live| &live.attempt.seats);
            for seat in seats {
                if let Some(later) = self.preemptions.later.get_mut(&seat.worker) {
                    view.take_out(*token, seat.worker, later);
                }
            }
        }
    }

    /// Reserves resources that are partly still in use: no other task can take them in this cycle.
    pub(crate) fn hold(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        common: &TaskCommon,
        seats: &[Seat],
    ) {
        for seat in seats {
            self.later_on(view, seat.worker);
            let Some(later) = self.preemptions.later.get_mut(&seat.worker) else { continue };
            later.take(&common.resources, &seat.devices);
            let later = later.clone();
            let used = self.used_of(view, seat.worker);
            used.cover(&later);
            board.update(seat.worker, used);
        }
    }
}
