//! The turn of one index: its quotas, its excluded workers, its best workers, and what follows if it does
//! not fit. Out of scope: the order of the turns (`plan`).

use crate::exclusions::{Effect, Exclusion, Exclusions, KnownView, may_wait_for_another_worker};
use crate::opened::{ClassFacts, Opened};
use crate::plan::{Cycle, LOOKS_MAX, Then, names_workers};
use crate::queues::quotas::within_quotas;
use crate::queues::turns::Turn;
use crate::reserving::reservations::{Asker, Need};
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::ranking::Ask;
use crate::workers::spot::DEADLINES_MAX;
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::{InUse, QueueTree};
use muster_model::training::group::GroupId;
use std::borrow::Cow;

/// Maximum number of classes that a cycle passes in search of tasks that are short enough for reserved
/// workers. A class that looks at each worker counts once more for every [`LOOKS_PER_CLASS`] of them.
const REFUSED_MAX: usize = 1_000;
const LOOKS_PER_CLASS: usize = 50;

/// An index with its request, as far as the quotas allow that.
struct IndexRequest<'a> {
    at: IndexRef,
    queue: usize,
    facts: &'a ClassFacts,
    common: &'a TaskCommon,
    ask: &'a Ask,
    /// Whether the quotas have taken GPU models or ranks from the request.
    is_limited: bool,
    /// `None` while no worker is reserved.
    asker: Option<Asker>,
}

impl Cycle {
    /// Places the next index of a class, or finds out why it has to wait.
    pub(crate) fn next_index<'a>(
        &mut self,
        view: &'a View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        turn: &mut Turn<'a>,
        placements: &mut Vec<Placement>,
    ) -> Then {
        let served = &self.first_turns.served;
        let Some(at) = turn.opened.indices.find(|at| !served.contains(at)) else { return Then::NextClass };
        if let Some(role) = turn.opened.common.group
            && let Some(then) = self.group_turn(
                view,
                board,
                tree,
                turn,
                placements,
                GroupId { job: at.job, number: role.number },
            )
        {
            return then;
        }
        if self.keeping.closed.is_empty() {
            return self.try_index(view, board, tree, turn, placements, at);
        }
        self.open_kept(view, board, tree, |_, kept| kept.at == at);
        let then = self.try_index(view, board, tree, turn, placements, at);
        self.close_kept(view, board, tree, placements.last().filter(|placement| placement.at == at));
        // An equal request with another priority may borrow a spare.
        if std::mem::take(&mut self.keeping.has_refused) && matches!(then, Then::NextLane | Then::Full) {
            self.refused += 1 + turn.opened.facts.as_ref().map_or(0, |facts| facts.looks) / LOOKS_PER_CLASS;
            if self.refused <= REFUSED_MAX {
                return Then::NextClass;
            }
        }
        then
    }

    fn try_index<'a>(
        &mut self,
        view: &'a View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        turn: &mut Turn<'a>,
        placements: &mut Vec<Placement>,
        at: IndexRef,
    ) -> Then {
        // 1. What is equal for the whole class.
        let has_turn = self.prepare_class(view, &mut turn.opened);
        let queue = turn.queue;
        let opened = &turn.opened;
        let Some(facts) = opened.facts.as_ref().filter(|_| has_turn) else { return Then::NextClass };
        if !(self.excluded.is_empty() && facts.excluded.is_empty()) {
            self.excluded.clone_from(&facts.excluded);
        }
        // 2. What the quotas of the queue and the limits of the user allow.
        let Some(common) = within_quotas(tree, queue, opened, &view.capacity.models) else {
            let waits = self.preempt(view, board, (tree, queue), (opened, opened.common), at)
                || self.end_deadlock(view, board, tree, at);
            return if waits { Then::NextIndex } else { Then::NextLane };
        };
        let is_limited = matches!(common, Cow::Owned(_));
        let mut ask = Cow::Borrowed(&facts.ask);
        if is_limited {
            ask.to_mut().resources = common.resources.clone();
        }
        // 3. The workers that only this index excludes.
        let may_wait = may_wait_for_another_worker(&common);
        let failed: &'a [WorkerId] = if may_wait { self.avoided(view, &ask, at) } else { &[] };
        if opened.full_without.contains(failed) {
            opened.pass();
            return Then::NextIndex;
        }
        self.excluded.add_failures(&KnownView::of_suitable(view), at, !failed.is_empty());
        self.in_time += usize::from(facts.outlook.is_some());
        if facts.outlook.is_some() && self.in_time > DEADLINES_MAX {
            return Then::NextClass;
        }
        // 4. The best of the other workers.
        let asker = (!self.reservations.is_empty()).then(|| Asker::of(view, opened, at, tree, queue));
        let request = IndexRequest { at, queue, facts, common: &common, ask: &ask, is_limited, asker };
        self.replicas.set_current(opened.job.spec.replica.as_deref());
        self.reservations.has_refused = false;
        let placement = self.hiding(view, board, &[Effect::Forbidden, Effect::Avoided], |cycle, board| {
            cycle.place_with_kept(view, board, tree, opened, &request)
        });
        self.replicas.set_current(None);
        if let Some(placement) = placement {
            if !self.accept(view, board, tree, opened, &request, &placement) {
                return Then::NextLane;
            }
            placements.push(placement);
            return Then::NextIndex;
        }
        // 5. An index may wait for a spot worker, or for a worker where it has not failed. The indices behind
        //    it do not have to.
        if facts.outlook.is_some() || self.keeping.waits {
            return Then::NextIndex;
        }
        if !failed.is_empty() && self.choose(view, board, &ask).is_some() {
            opened.pass();
            turn.opened.full_without.insert(failed);
            return Then::NextIndex;
        }
        self.claim_room(view, board, tree, opened, &request, placements)
    }

    /// Places the next attempt of a live index on room that is free now. It neither waits nor claims room.
    pub(crate) fn place_ahead(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        at: IndexRef,
    ) -> Option<Placement> {
        let mut opened = Opened::of_live(view, at)?;
        self.prepare_class(view, &mut opened);
        let opened = &opened;
        let facts = opened.facts.as_ref()?;
        self.looks += if facts.looks > 0 || facts.candidates.is_some() { view.workers.len() } else { 0 };
        let queue = tree.number(&opened.job.spec.queue);
        let common = within_quotas(tree, queue, opened, &view.capacity.models)?;
        let is_limited = matches!(common, Cow::Owned(_));
        let ask = Ask::of(&common);
        self.excluded.clone_from(&facts.excluded);
        self.excluded.add_failures(&KnownView::of_suitable(view), at, false);
        let asker = (!self.reservations.is_empty()).then(|| Asker::of(view, opened, at, tree, queue));
        let request = IndexRequest { at, queue, facts, common: &common, ask: &ask, is_limited, asker };
        let placement = self.hiding(view, board, &[Effect::Forbidden, Effect::Avoided], |cycle, board| {
            cycle.place_with_kept(view, board, tree, opened, &request)
        })?;
        self.accept(view, board, tree, opened, &request, &placement).then_some(placement)
    }

    /// Calculates the facts of a class with its first index, which is always tried, so that no class waits
    /// forever. Returns whether the cycle has time for the next index.
    fn prepare_class(&mut self, view: &View, opened: &mut Opened<'_>) -> bool {
        if let Some(facts) = &opened.facts {
            self.looks += facts.looks;
            return facts.looks == 0 || self.looks <= LOOKS_MAX;
        }
        let common = opened.common;
        let ask = Ask::of(common);
        let mut with_port = Vec::new();
        if let Some(of) = opened.job.spec.replica.as_deref() {
            let Some(taken) = self.without_port(view, of, opened.request) else { return false };
            with_port = taken;
        }
        let known = KnownView::of_suitable(view).with_port_on(&with_port);
        let excluded = Exclusions::of_task(&known, &mut self.facts, &opened.job.spec, common, self.now);
        let mut candidates = common.gang.as_ref().map(|_| self.candidates(view, &ask));
        if let Some(candidates) = &mut candidates {
            candidates.retain(|worker| excluded.admits(*worker));
        }
        let has_deadline = common.deadline.is_some() && candidates.is_none();
        let outlook = has_deadline.then(|| self.outlook(view, &ask));
        let looks = match &candidates {
            Some(candidates) => candidates.len(),
            None if names_workers(&ask) => view.workers.len(),
            None => 0,
        };
        opened.facts = Some(ClassFacts { ask, candidates, excluded, outlook, looks });
        true
    }

    /// Calls `place` while the excluded workers with these effects are out of the capacity index.
    fn hiding(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        effects: &[Effect],
        place: impl FnOnce(&mut Self, &mut CapacityIndex) -> Option<Placement>,
    ) -> Option<Placement> {
        if self.excluded.is_empty() {
            return place(self, board);
        }
        let hidden = board.hide(&self.excluded.workers(effects));
        let placement = place(self, board);
        for worker in hidden {
            board.show(worker, self.used_of(view, worker.0));
        }
        placement
    }

    /// Counts a placement, unless a quota refuses it: the models of its GPUs are only known now.
    fn accept(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        opened: &Opened<'_>,
        request: &IndexRequest<'_>,
        placement: &Placement,
    ) -> bool {
        let taken = InUse::of_seats(&request.common.resources, &placement.seats, |id| {
            view.workers.get(&id).map(|view| &view.worker.spec)
        });
        if tree.room(request.queue, &opened.job.user, &taken, 1) == 0 {
            self.undo(view, board, request.common, placement);
            return false;
        }
        tree.take(request.queue, &opened.job.user, &taken);
        self.preemptions.on_placed(request.common, &placement.seats);
        if let Some(asker) = &request.asker {
            self.count_in_reservations(view, board, asker, &placement.seats);
        }
        if let Some(of) = opened.job.spec.replica.as_deref() {
            self.replicas.add(view, of, &placement.seats, true);
        }
        self.placed += placement.seats.len();
        true
    }

    /// The index does not fit: it moves or preempts others, or else reserves workers.
    fn claim_room(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        opened: &Opened<'_>,
        request: &IndexRequest<'_>,
        placements: &[Placement],
    ) -> Then {
        let IndexRequest { at, queue, facts, common, .. } = *request;
        let may_claim = self.excluded.may_claim_room();
        let awaits_machine = may_claim && self.awaits_machine(view, opened);
        let mut room = if may_claim { self.find_room(view, tree, at) } else { None };
        if self.take_room(view, board, tree, room.take_if(|room| room.is_prompt))
            || (may_claim
                && !awaits_machine
                && self.preempt(view, board, (tree, queue), (opened, common), at))
            || self.take_room(view, board, tree, room)
        {
            return Then::NextIndex;
        }
        if may_claim && !awaits_machine && self.end_deadlock(view, board, tree, at) {
            return Then::NextIndex;
        }
        // An equal request without the port may fit, and no reservation would free the port.
        if let Some(of) = opened.job.spec.replica.as_deref()
            && self.excluded.has(Exclusion::PortTaken)
        {
            self.replicas.on_stuck(of, opened.request);
            return Then::NextClass;
        }
        if may_claim && !self.first_turns.is_current {
            let need = Need { at, asker: Asker::of(view, opened, at, tree, queue), ask: request.ask.clone() };
            self.reserve_ahead(view, board, (&need, opened.request), placements);
        }
        // An equal request with a shorter time limit, or in another queue, may get a reserved worker.
        // One that can move may also get a worker that awaits its reboot, and one without checkpoints an old worker.
        let may_suit_others =
            self.excluded.has(Exclusion::AwaitsReboot) || self.excluded.has(Exclusion::Outdated);
        if self.reservations.has_refused || may_suit_others {
            self.refused += 1 + facts.looks / LOOKS_PER_CLASS;
            let has_time = self.refused <= REFUSED_MAX;
            if has_time && common.gang.is_none() && (common.timeout_ms.is_some() || may_suit_others) {
                return Then::NextClass;
            }
            if has_time || facts.looks == 0 {
                return Then::NextLane;
            }
        }
        // An equal request does not fit later in this cycle either.
        if request.is_limited || awaits_machine { Then::NextLane } else { Then::Full }
    }

    /// Places an index, and uses what other gangs keep last. A gang may prefer to wait for its own workers.
    fn place_with_kept(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        opened: &Opened<'_>,
        request: &IndexRequest<'_>,
    ) -> Option<Placement> {
        self.keeping.waits = self.awaits_target(view, request.at);
        if self.keeping.waits {
            return None;
        }
        if let Some(placement) = self.place_on_target(view, board, request.at, request.common, request.ask) {
            return Some(placement);
        }
        let place = |cycle: &mut Self, board: &mut CapacityIndex| match &request.asker {
            Some(asker) => cycle.place_with_reserved(view, board, request, asker),
            None => cycle.place_index(view, board, request),
        };
        // A gang does not choose from the capacity index, so hiding workers there would only cost time.
        let has_last_choices =
            request.facts.candidates.is_none() && !self.excluded.workers(&[Effect::LastChoice]).is_empty();
        let first = has_last_choices.then(|| self.hiding(view, board, &[Effect::LastChoice], place));
        let found = first.flatten().or_else(|| place(self, board));
        self.keeping.waits = self.awaits_own(view, tree, request.at, found.as_ref());
        if self.keeping.waits {
            self.undo(view, board, request.common, &found?);
            return None;
        }
        if found.is_none() && self.open_for(view, board, (tree, request.queue), opened, request.at) {
            return place(self, board);
        }
        found
    }

    /// Places an index on the best workers.
    fn place_index(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        request: &IndexRequest<'_>,
    ) -> Option<Placement> {
        let IndexRequest { at, facts, common, ask, .. } = *request;
        match (&facts.candidates, &facts.outlook, common.deadline.as_deref()) {
            (Some(candidates), ..) => self.place_gang(view, board, candidates, common, at),
            (None, Some(outlook), Some(deadline)) => self.place_in_time(view, board, (outlook, deadline), at),
            _ => self.place(view, board, ask, at),
        }
    }

    /// The same while workers are reserved. A single task prefers those that are reserved for its queue, and
    /// takes other reserved ones last.
    fn place_with_reserved(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        request: &IndexRequest<'_>,
        asker: &Asker,
    ) -> Option<Placement> {
        let IndexRequest { at, facts, common, ask, .. } = *request;
        if let Some(candidates) = &facts.candidates {
            let candidates = self.unreserved(view, (asker, ask), candidates);
            return self.place_gang(view, board, &candidates, common, at);
        }
        let mut seat = self.reserved_seat(view, (asker, ask), true);
        if seat.is_none() {
            if let Some(placement) = self.place_index(view, board, request) {
                return Some(placement);
            }
            seat = self.reserved_seat(view, (asker, ask), false);
        }
        let seat = seat?;
        if facts.outlook.is_some() {
            // The deadline decides between spot and on-demand workers.
            return self.with_reserved(view, board, seat.worker, |cycle, board| {
                cycle.place_index(view, board, request)
            });
        }
        self.used_of(view, seat.worker).take(&ask.resources, &seat.devices);
        Some(Placement::single(at, seat))
    }

    /// Frees the resources of a placement that is not made.
    fn undo(&mut self, view: &View, board: &mut CapacityIndex, common: &TaskCommon, placement: &Placement) {
        for seat in &placement.seats {
            let used = self.used_of(view, seat.worker);
            used.give_back(&common.resources, &seat.devices);
            board.update(seat.worker, used);
        }
    }
}
