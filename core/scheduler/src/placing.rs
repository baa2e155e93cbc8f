//! The turn of one index: its quotas, its excluded workers, its best workers, and what follows if it does
//! not fit. Out of scope: the order of the turns (`plan`).

use crate::elastic::sizes::{SizeRequest, at_most};
use crate::exclusions::{Effect, Exclusion, Exclusions, KnownView, may_wait_for_another_worker};
use crate::moves::guests::GuestRequest;
use crate::moves::room::Shortage;
use crate::opened::{ClassFacts, Opened};
use crate::plan::{Cycle, LOOKS_MAX, Then, names_workers};
use crate::queues::quotas::within_quotas;
use crate::queues::shares::Right;
use crate::queues::turns::Turn;
use crate::reserving::reservations::{Asker, Need};
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::ranking::Ask;
use crate::workers::spot::{DEADLINES_MAX, SpotWish};
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::{Claim, InUse, QueueTree};
use muster_model::training::group::GroupId;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Maximum number of classes that a cycle passes in search of tasks that are short enough for reserved
/// workers. A class that looks at each worker counts once more for every [`LOOKS_PER_CLASS`] of them.
const REFUSED_MAX: usize = 1_000;
const LOOKS_PER_CLASS: usize = 50;

/// Maximum number of other requests of its queue that an index is compared with before it preempts.
const SIBLINGS_MAX: usize = 16;

/// What free and kept workers mean for an index.
enum IndexOutcome {
    Placed(Placement),
    /// It gets better workers in a moment.
    WaitsForOwnWorkers,
    NoRoom,
}

/// An index with its request, as far as the quotas allow that.
#[derive(Clone)]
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

impl IndexRequest<'_> {
    /// `None` without a deadline.
    fn spot_wish(&self, view: &View) -> Option<SpotWish> {
        view.spot_wish(self.facts.outlook.as_ref()?, self.at)
    }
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
        let has_turn = self.prepare_class(view, &mut turn.opened, at);
        let queue = turn.queue;
        let opened = &turn.opened;
        let Some(facts) = opened.facts.as_ref().filter(|_| has_turn) else { return Then::NextClass };
        if !(self.excluded.is_empty() && facts.excluded.is_empty()) {
            self.excluded.clone_from(&facts.excluded);
        }
        // 2. What the quotas of the queue and the limits of the user allow.
        let Some(common) = within_quotas(tree, queue, opened, view) else {
            let mut room = self.find_room(view, tree, at, Shortage::Quota);
            let waits = self.take_room(view, board, tree, room.take_if(|room| room.is_prompt))
                || self.preempt(view, board, (tree, queue), (opened, opened.common), at)
                || self.take_room(view, board, tree, room)
                || self.end_deadlock(view, board, tree, at);
            if waits {
                return Then::NextIndex;
            }
            return self.pass_with_fewer_victims(view, board, opened, at).unwrap_or(Then::NextLane);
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
        self.excluded.add_failures(&KnownView::of_suitable(view, at.job), at, !failed.is_empty());
        self.in_time += usize::from(facts.outlook.is_some());
        if facts.outlook.is_some() && self.in_time > DEADLINES_MAX {
            return Then::NextClass;
        }
        // 4. The best of the other workers.
        let asker = (!self.reservations.is_empty()).then(|| Asker::of(view, opened, at, tree, queue));
        let request = IndexRequest { at, queue, facts, common: &common, ask: &ask, is_limited, asker };
        let first_size = view.first_size(opened, &common, at);
        self.replicas.set_current(opened.job.spec.replica.as_deref());
        self.reservations.has_refused = false;
        let outcome = self.hiding(view, board, &[Effect::Forbidden, Effect::Avoided], |cycle, board| {
            cycle.place_with_kept(
                view,
                board,
                tree,
                opened,
                &IndexRequest { common: &first_size, ..request.clone() },
            )
        });
        self.replicas.set_current(None);
        let guest = GuestRequest { at, common: &common, ask: &ask, asker: request.asker.as_ref() };
        let placement = match outcome {
            IndexOutcome::Placed(placement) => Some(placement),
            IndexOutcome::WaitsForOwnWorkers => return Then::NextIndex,
            IndexOutcome::NoRoom => self.place_as_guest(view, board, guest, placements),
        };
        if let Some(placement) = placement {
            if self.awaits_its_quota(view, board, tree, opened, &request, &placement) {
                return Then::NextIndex;
            }
            if !self.accept(view, board, tree, opened, &request, &placement) {
                return Then::NextLane;
            }
            placements.push(placement);
            return Then::NextIndex;
        }
        // 5. An index may wait for a spot worker, or for a worker where it has not failed. The indices behind
        //    it do not have to.
        // A gang that may wait no longer reserves its workers, or single tasks would take each that gets free.
        if request.spot_wish(view).is_some_and(|wish| wish == SpotWish::Only || common.gang.is_none()) {
            // Idle attempts yield to it all the same.
            if self.excluded.may_claim_room() {
                self.preempt(view, board, (tree, queue), (opened, request.common), at);
            }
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
        self.prepare_class(view, &mut opened, at);
        let opened = &opened;
        let facts = opened.facts.as_ref()?;
        self.looks += if facts.looks > 0 || facts.candidates.is_some() { view.workers.len() } else { 0 };
        let queue = tree.number(&opened.job.spec.queue);
        let common = within_quotas(tree, queue, opened, view)?;
        let is_limited = matches!(common, Cow::Owned(_));
        let ask = Ask::of(&common);
        self.excluded.clone_from(&facts.excluded);
        self.excluded.add_failures(&KnownView::of_suitable(view, at.job), at, false);
        let asker = (!self.reservations.is_empty()).then(|| Asker::of(view, opened, at, tree, queue));
        let request = IndexRequest { at, queue, facts, common: &common, ask: &ask, is_limited, asker };
        let outcome = self.hiding(view, board, &[Effect::Forbidden, Effect::Avoided], |cycle, board| {
            cycle.place_with_kept(view, board, tree, opened, &request)
        });
        let IndexOutcome::Placed(placement) = outcome else { return None };
        self.accept(view, board, tree, opened, &request, &placement).then_some(placement)
    }

    /// The sizes above its `min` for which an elastic gang may preempt: those within its quota.
    fn owed_sizes(&self, view: &View, tree: &QueueTree, request: &IndexRequest<'_>) -> Vec<usize> {
        if request.facts.candidates.is_none() || !view.specs.has_limits() {
            return Vec::new();
        }
        let sized = SizeRequest { common: request.common, queue: request.queue, counted: 0 };
        self.sizes_to_claim(view, tree, sized, request.at, Right::Quota)
    }

    /// An elastic gang has this `placement`, but borrowers may have more of its quota. Returns whether it takes that
    /// back first. It then gives up the placement, because a gang without `grow` would stay small for its whole run.
    fn awaits_its_quota(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        opened: &Opened<'_>,
        request: &IndexRequest<'_>,
        placement: &Placement,
    ) -> bool {
        let IndexRequest { at, queue, facts, common, ask, .. } = *request;
        let mut sizes = self.owed_sizes(view, tree, request);
        let (Some(largest), Some(candidates)) = (sizes.last().copied(), &facts.candidates) else {
            return false;
        };
        if self.awaits_machine(view, opened) {
            return false;
        }
        self.vacate_seats(view, board, common, &placement.seats);
        let open = match &request.asker {
            Some(asker) => self.unreserved(view, (asker, ask), candidates),
            None => candidates.clone(),
        };
        let free =
            self.choose_gang(view, &open, &at_most(common, largest), at).map_or(0, |seats| seats.len());
        sizes.retain(|size| *size > free.max(placement.seats.len()));
        let waits = self.preempt_for_size(view, board, (tree, queue), (opened, common), at, &sizes);
        if !waits {
            self.occupy_seats(view, board, common, &placement.seats);
        }
        waits
    }

    /// Whether the index borrows, while a later one of its queue and priority fits in the quota. That one preempts
    /// first, because the queue would have no quota left for it afterwards.
    fn lets_sibling_preempt_first(
        &self,
        view: &View,
        tree: &QueueTree,
        opened: &Opened<'_>,
        queue: usize,
    ) -> bool {
        if opened.was_postponed || self.first_turns.is_current || tree.nominal(queue).is_empty() {
            return false;
        }
        let claim = Claim::new(tree, queue, opened.job.spec.priority, opened.asked.clone());
        if claim.is_owed()
            || !self.preemptions.may_search(view, &claim)
            || view.slices.listed(&opened.job.spec.queue).is_some()
        {
            return false;
        }
        let Some(mut walk) = view.lanes.walk(&opened.job.spec.queue) else { return false };
        for _ in 0..SIBLINGS_MAX {
            let Some(other) = Opened::next(view, &mut walk, &BTreeSet::new()) else { break };
            walk.close_lane();
            if other.class > opened.class
                && other.class.0 == opened.class.0
                && tree.owed_levels(queue, &other.asked) != 0
            {
                return true;
            }
        }
        false
    }

    /// Calculates the facts of a class with its first index, which is always tried, so that no class waits
    /// forever. Returns whether the cycle has time for the next index.
    fn prepare_class(&mut self, view: &View, opened: &mut Opened<'_>, at: IndexRef) -> bool {
        let claimed = self.worker_claims.count_against(&opened.job.user);
        if let Some(facts) = opened.facts.as_ref().filter(|facts| facts.claimed == claimed) {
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
        let known = KnownView::of_suitable(view, at.job).with_port_on(&with_port);
        let mut excluded = Exclusions::of_task(&known, &mut self.facts, &opened.job.spec, common, self.now);
        excluded.add(Exclusion::OtherUser, &self.worker_claims.against(&opened.job.user));
        let mut candidates = common.gang.as_ref().map(|_| self.candidates(view, &ask));
        if let Some(candidates) = &mut candidates {
            candidates.retain(|worker| excluded.admits(*worker));
            if !opened.promised.is_empty() {
                let left = self.left_to_victims(view, at, &opened.promised);
                candidates.retain(|worker| !left.contains(worker));
            }
        }
        let outlook = common.deadline.is_some().then(|| self.outlook(view, &ask));
        let looks = match &candidates {
            Some(candidates) => candidates.len(),
            None if names_workers(&ask) => view.workers.len(),
            None => 0,
        };
        opened.facts = Some(ClassFacts { ask, candidates, excluded, outlook, looks, claimed });
        true
    }

    /// Calls `place` while the excluded workers with these effects are out of the capacity index.
    fn hiding<T>(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        effects: &[Effect],
        place: impl FnOnce(&mut Self, &mut CapacityIndex) -> T,
    ) -> T {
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
            self.vacate_seats(view, board, request.common, &placement.seats);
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
        let mut room = if may_claim { self.find_room(view, tree, at, Shortage::Workers) } else { None };
        if self.take_room(view, board, tree, room.take_if(|room| room.is_prompt)) {
            return Then::NextIndex;
        }
        let is_postponed = may_claim && self.lets_sibling_preempt_first(view, tree, opened, queue);
        if may_claim && !awaits_machine && !is_postponed {
            let sizes = self.owed_sizes(view, tree, request);
            if self.preempt_for_size(view, board, (tree, queue), (opened, common), at, &sizes)
                || self.preempt(view, board, (tree, queue), (opened, common), at)
            {
                return Then::NextIndex;
            }
        }
        if self.take_room(view, board, tree, room) {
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
        if let Some(then) = self.pass_with_fewer_victims(view, board, opened, at) {
            return then;
        }
        if may_claim && !self.first_turns.is_current {
            let need = Need { at, asker: Asker::of(view, opened, at, tree, queue), ask: request.ask.clone() };
            self.reserve_ahead(view, board, (&need, opened.request), placements);
        }
        if is_postponed {
            return Then::Postponed(at);
        }
        // An equal request with a shorter time limit, or in another queue, may get a reserved worker.
        // One that can move may also get a worker that awaits its reboot.
        // One without files may get a worker of the last release.
        let may_suit_others =
            self.excluded.has(Exclusion::AwaitsReboot) || self.excluded.has(Exclusion::ReadsNoPacks);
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
        // An equal request does not fit later in this cycle either, unless its user owns a worker.
        if request.is_limited || awaits_machine || self.excluded.has(Exclusion::OtherUser) {
            Then::NextLane
        } else {
            Then::Full
        }
    }

    /// An index that has fewer victims than an equal request neither reserves workers, nor speaks for the tasks
    /// behind it. Either would keep those from their victims. `None` for any other index.
    fn pass_with_fewer_victims(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        opened: &Opened<'_>,
        at: IndexRef,
    ) -> Option<Then> {
        if !self.preemptions.has_fewer_victims(view, at) || self.refused >= REFUSED_MAX {
            return None;
        }
        self.refused += 1 + opened.facts.as_ref().map_or(0, |facts| facts.looks) / LOOKS_PER_CLASS;
        if view.has_yielded(at) {
            return Some(Then::NextIndex);
        }
        self.release(view, board, opened.class);
        Some(Then::NextClass)
    }

    /// Places an index, and uses what other gangs keep last. A gang may prefer to wait for its own workers.
    fn place_with_kept(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        opened: &Opened<'_>,
        request: &IndexRequest<'_>,
    ) -> IndexOutcome {
        if self.awaits_target(view, request.at) {
            return IndexOutcome::WaitsForOwnWorkers;
        }
        if let Some(placement) = self.place_on_target(view, board, request.at, request.common, request.ask) {
            return IndexOutcome::Placed(placement);
        }
        let place = |cycle: &mut Self, board: &mut CapacityIndex| match &request.asker {
            Some(asker) => cycle.place_with_reserved(view, board, request, asker),
            None => cycle.place_index(view, board, request),
        };
        // A gang does not choose from the capacity index, so hiding workers there would only cost time.
        let has_last_choices =
            request.facts.candidates.is_none() && !self.excluded.workers(&[Effect::LastChoice]).is_empty();
        let first = has_last_choices.then(|| self.hiding(view, board, &[Effect::LastChoice], place));
        let mut found = first.flatten().or_else(|| place(self, board));
        if self.awaits_own(view, tree, request.at, found.as_ref()) {
            self.vacate_seats(view, board, request.common, found.as_ref().map_or(&[], |it| &it.seats));
            return IndexOutcome::WaitsForOwnWorkers;
        }
        if found.is_none() && self.open_for(view, board, (tree, request.queue), opened, request.at) {
            found = place(self, board);
        }
        found.map_or(IndexOutcome::NoRoom, IndexOutcome::Placed)
    }

    /// Places an index on the best workers.
    fn place_index(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        request: &IndexRequest<'_>,
    ) -> Option<Placement> {
        let IndexRequest { at, facts, ask, .. } = *request;
        match (&facts.candidates, &facts.outlook) {
            (Some(candidates), _) => self.place_ranks(view, board, request, candidates),
            (None, Some(outlook)) => self.place_in_time(view, board, outlook, at),
            (None, None) => self.place(view, board, ask, at),
        }
    }

    fn place_ranks(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        request: &IndexRequest<'_>,
        candidates: &[WorkerId],
    ) -> Option<Placement> {
        let IndexRequest { at, common, .. } = *request;
        match request.spot_wish(view) {
            Some(wish) => self.place_gang_in_time(view, board, wish, candidates, common, at),
            None => self.place_gang(view, board, candidates, common, at),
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
        let IndexRequest { at, facts, ask, .. } = *request;
        if let Some(candidates) = &facts.candidates {
            let candidates = self.unreserved(view, (asker, ask), candidates);
            return self.place_ranks(view, board, request, &candidates);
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
}
