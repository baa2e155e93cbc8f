//! The turn of a unit that does not fit: it claims a room that moves are making, or begins new moves. Its seats are
//! then held as those of a preemptor. Out of scope: the choice of the tasks (`search`).

use super::known::{Departure, NoMoves};
use super::under_way::seats_apart;
use crate::gang::kept::{KeptSeats, Purpose};
use crate::group::known::ReadyUnit;
use crate::plan::Cycle;
use crate::preempt::Choice;
use crate::preempt::several_seats::at_its_smallest;
use crate::reserving::reservations::{Asker, is_large};
use crate::unit::packing::{Packing, UnitPacker, UsedByWorker, suits};
use crate::unit::part::UnitPart;
use crate::unit::request::{Moment, UnitRequest};
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::ranking::Ask;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::queues::QueueTree;
use muster_model::training::moves::{MoveStep, PlannedMove, Room, SaveWay};
use muster_model::workers::used_resources::Used;
use std::collections::BTreeSet;

/// Maximum number of rooms that are made at the same time. Each keeps GPUs idle, and is packed in each cycle.
const ROOMS_MAX: usize = 32;
/// Number of looks after which a cycle begins no new search.
const CYCLE_LOOKS_MAX: usize = 20_000;
/// After more looks than these, searches wait a millisecond for each [`LOOKS_PER_MS`]. They then take a few
/// percent of the leader's time.
const FREE_LOOKS: usize = 1_024;
const LOOKS_PER_MS: usize = 16;
/// Time for which a search in vain is not repeated if others had to wait for it, ms.
const IN_VAIN_MS: u64 = 60_000;

/// The seats of a unit after some moves, and those of the moves that have not begun.
pub(super) struct Clearing {
    pub packing: Packing,
    pub moves: Vec<PlannedMove>,
}

/// A room that a unit can have.
pub(crate) struct RoomOffer {
    at: IndexRef,
    asker: Asker,
    clearing: Clearing,
    /// Whether a preemption would be no faster.
    pub is_prompt: bool,
}

impl Cycle {
    /// The room that moves can make for the unit of the current index.
    pub(crate) fn find_room(&mut self, view: &View, tree: &mut QueueTree, at: IndexRef) -> Option<RoomOffer> {
        // A task that has lost its target moves no others, so there are no chains.
        if !self.rooms.is_on || view.moves.contains_key(&at) {
            return None;
        }
        let smallest = at_its_smallest(view.common_at(at)?);
        let mut ready = view.ready_unit(at)?;
        if !ready.unit.is_group() {
            ready.parts = vec![UnitPart::of_index(at, &smallest)];
        }
        // 1. Its own room, or one whose unit comes later in the order.
        let may_take_over = !self.first_turns.is_current && self.rooms.looks < CYCLE_LOOKS_MAX;
        let open =
            self.rooms.coming.iter().filter(|it| !it.is_claimed && (it.room.at == at || may_take_over));
        let mut open: Vec<Room> = open.map(|it| it.room.clone()).collect();
        open.sort_by_key(|room| room.at != at);
        for room in open {
            let workers: BTreeSet<WorkerId> = room.workers.into_iter().collect();
            let mut request = self.request_on(view, tree, &ready, workers.iter().copied());
            let packing = self.pack_after_moves(view, tree, &mut request, &workers, &BTreeSet::new());
            if room.at != at {
                self.rooms.looks += request.packer.looks.get();
            }
            if let Some(packing) = packing {
                return Some(self.offer_room(view, &request, Clearing { packing, moves: Vec::new() }));
            }
        }
        // 2. New moves. A small task that only a reservation keeps from a seat does not wait for scattered GPUs, and
        //    a long queue has hundreds of them.
        if self.reservations.has_refused && !is_large(&smallest) {
            self.rooms.verdicts.insert(at, Err(NoMoves::Withheld));
            return None;
        }
        if !self.may_search_room(view, at) {
            return None;
        }
        if self.rooms.verdicts.is_empty() {
            // The first search of a cycle adds up what is free. In a full cluster, all searches end with that.
            self.rooms.looks += view.workers.len().min(CYCLE_LOOKS_MAX / 2);
        }
        if !self.groups.may_fit(view, &UnitPart::asked(&ready.parts)) {
            self.rooms.verdicts.insert(at, Err(NoMoves::TooFewFree));
            return None;
        }
        let mut request = self.request_on(view, tree, &ready, view.workers.keys().copied());
        let found = self.search_moves(view, tree, &mut request);
        self.rooms.looks += view.workers.len() + request.packer.looks.get();
        self.rooms.verdicts.insert(at, found.as_ref().map(|_| ()).map_err(|why| *why));
        Some(self.offer_room(view, &request, found.ok()?))
    }

    fn may_search_room(&mut self, view: &View, at: IndexRef) -> bool {
        let begun = self.moves.iter().filter(|step| matches!(step, MoveStep::Begin { .. })).count();
        if self.first_turns.is_current || self.rooms.coming.len() + begun >= ROOMS_MAX {
            return false;
        }
        let mut due = view.rooms.searches_from.max(view.rooms.paused.get(&at).copied().unwrap_or_default());
        if self.rooms.looks >= CYCLE_LOOKS_MAX {
            due = due.max(self.now.plus((self.rooms.looks / LOOKS_PER_MS) as u64));
        }
        if self.now < due {
            self.plan_again_at(due);
        }
        due <= self.now
    }

    /// A request that knows at least those of these workers that suit it. They are in the order of their IDs.
    fn request_on<'a>(
        &mut self,
        view: &'a View,
        tree: &mut QueueTree,
        ready: &ReadyUnit<'a>,
        workers: impl Iterator<Item = WorkerId>,
    ) -> UnitRequest<'a> {
        if ready.unit.is_group() {
            return self.unit_request(view, tree, ready.unit, ready.parts.clone());
        }
        let part = ready.parts[0].clone();
        let ask = Ask::of(part.common);
        let is_suitable = |id: &WorkerId| {
            view.workers
                .get(id)
                .is_some_and(|it| suits(view, &mut self.facts, part.common, &ask, &self.excluded, it))
        };
        let workers = workers.filter(is_suitable).collect();
        let packer = UnitPacker::of_index(view, part, workers, self.now);
        UnitRequest::new(view, tree, ready.unit, UnitPart::first(&ready.parts), packer)
    }

    /// Resources in use on a worker once the stopping attempts, the moving ones and those in `gone` have left.
    pub(super) fn used_after_moves(&self, view: &View, worker: WorkerId, gone: &BTreeSet<Token>) -> Used {
        let mut used = self.used_later(view, worker);
        for token in view.tokens_of(worker).filter(|token| !self.preemptions.is_stopping(*token)) {
            if gone.contains(&token) || self.rooms.leaves(token, worker) {
                view.take_out(token, worker, &mut used);
            }
        }
        // A unit that outranks a moving task cannot have both its old seats and its new ones.
        for kept in self.keeping.open.iter().filter(|kept| kept.purpose == Purpose::Target) {
            let seat = kept.seats.iter().find(|seat| seat.worker == worker);
            if let Some((seat, common)) = seat.zip(view.common_at(kept.at)) {
                used.take(&common.resources, &seat.devices);
            }
        }
        used
    }

    /// Seats for the unit on these workers at that time. It leaves the request as it was.
    pub(super) fn pack_after_moves(
        &self,
        view: &View,
        tree: &QueueTree,
        request: &mut UnitRequest<'_>,
        workers: &BTreeSet<WorkerId>,
        gone: &BTreeSet<Token>,
    ) -> Option<Packing> {
        let mut suitable = Vec::new();
        for part in &mut request.packer.parts {
            let within =
                workers.iter().copied().filter(|id| part.workers.binary_search(id).is_ok()).collect();
            suitable.push(std::mem::replace(&mut part.workers, within));
        }
        let used: UsedByWorker = request
            .packer
            .workers()
            .into_iter()
            .map(|id| (id, self.used_after_moves(view, id, gone)))
            .collect();
        let stops: BTreeSet<Token> = gone.iter().chain(self.rooms.departures.keys()).copied().collect();
        request.packer.count_looks(1 + gone.len());
        let packing = self.pack_unit(view, tree, request, &used, Moment::AfterStops(&stops));
        for (part, all) in request.packer.parts.iter_mut().zip(suitable) {
            part.workers = all;
        }
        packing
    }

    /// The attempts that are already moving away from the workers of the packing.
    pub(super) fn awaited_departures(&self, packing: &Packing) -> Vec<Token> {
        let all = self.rooms.departures.iter();
        all.filter(|(_, it)| it.from.iter().any(|id| packing.own.contains_key(id)))
            .map(|(token, _)| *token)
            .collect()
    }

    fn offer_room(&mut self, view: &View, request: &UnitRequest<'_>, clearing: Clearing) -> RoomOffer {
        let awaited = self.awaited_departures(&clearing.packing);
        let until = awaited.iter().map(|token| self.rooms.departures[token].prompt_until).min();
        if let Some(until) = until.filter(|until| self.now < *until) {
            self.plan_again_at(until);
        }
        let is_prompt = until.is_none_or(|until| self.now < until)
            && clearing
                .moves
                .iter()
                .filter_map(|it| view.mover(it.token))
                .all(|it| it.way() != SaveWay::Awaited);
        RoomOffer { at: request.at, asker: request.asker.clone(), clearing, is_prompt }
    }

    /// Begins the moves of the offer, and keeps their targets and the room. Returns whether there is an offer.
    pub(crate) fn take_room(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        offer: Option<RoomOffer>,
    ) -> bool {
        let Some(RoomOffer { at, asker, clearing: Clearing { packing, moves }, .. }) = offer else {
            return false;
        };
        let awaited = self.awaited_departures(&packing);
        for coming in &mut self.rooms.coming {
            coming.is_claimed |= coming.tokens.iter().any(|token| awaited.contains(token));
        }
        for PlannedMove { token, target } in &moves {
            let Some(mover) = view.mover(*token) else { continue };
            self.rooms.departures.insert(*token, Departure::new(&mover, target, self.now));
            let seats = seats_apart(target, &mover.attempt.seats);
            for held in &mut self.reservations.of_tasks {
                for seat in &seats {
                    if let Some(later) = held.later.get_mut(&seat.worker) {
                        later.take(&mover.common.resources, &seat.devices);
                    }
                }
            }
            let kept = KeptSeats { at: mover.attempt.at, purpose: Purpose::Target, seats };
            self.set_closed(view, board, tree, kept, true);
        }
        if !moves.is_empty() {
            let room = Room { at, workers: packing.own.keys().copied().collect() };
            self.moves.push(MoveStep::Begin { moves, room: Some(room) });
        }
        // Its next first turn follows from the stored moves, unless a rival has come by then.
        let first_turns = self.first_turns.next.len();
        let choice = Choice { victims: Vec::new(), placements: packing.placements, taken: packing.taken };
        self.stop_for(view, board, tree, at, &asker, choice);
        if view.preemptors.iter().all(|preemptor| preemptor.at != at) {
            self.first_turns.next.truncate(first_turns);
        }
        self.first_turns.served.insert(at);
        self.release(view, board, asker.class);
        true
    }

    /// Ends needless moves, and sets when the next searches begin. `is_cut`: not all tasks have had their turn.
    pub(crate) fn finish_rooms(&mut self, view: &mut View, is_cut: bool) {
        if !is_cut {
            self.give_up_unclaimed(view);
        }
        let now = self.now;
        let looks = self.rooms.looks;
        let memory = &mut view.rooms;
        memory.verdicts = std::mem::take(&mut self.rooms.verdicts);
        memory.paused.retain(|_, until| now < *until);
        if looks > FREE_LOOKS {
            memory.searches_from = memory.searches_from.max(now.plus((looks / LOOKS_PER_MS) as u64));
        }
        if looks >= CYCLE_LOOKS_MAX {
            let in_vain =
                memory.verdicts.iter().filter(|(_, it)| it.is_err_and(|why| why != NoMoves::TooFewFree));
            memory.paused.extend(in_vain.map(|(at, _)| (*at, now.plus(IN_VAIN_MS))));
        }
    }
}
