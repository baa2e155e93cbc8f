//! A running gang takes workers back as a new job would: from gangs that have grown beyond their share, and, within
//! its quota, from any borrower. Its further ranks ask as a gang of their own. Out of scope: the growth onto these
//! workers, for which it has the first turns by its right when they are free.

use super::growing::GrowthTurn;
use super::sizes::{largest, with_ranks};
use super::steps::GangStep;
use crate::moves::admission::{Refusal, Resize};
use crate::moves::room::RoomOffer;
use crate::plan::Cycle;
use crate::preempt::Choice;
use crate::preempt::several_seats::Reach;
use crate::queues::shares::Right;
use crate::unit::domains::domain_of;
use crate::unit::packing::UnitPacker;
use crate::unit::part::UnitPart;
use crate::unit::request::UnitRequest;
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use muster_model::command::Placement;
use muster_model::ids::WorkerId;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::{Claim, QueueTree};
use muster_state::Unit;
use std::collections::BTreeSet;

/// The further ranks of a running gang, and where they could be.
struct FurtherRanks<'s, 'a> {
    step: &'s GangStep<'a>,
    workers: Vec<WorkerId>,
}

impl FurtherRanks<'_, '_> {
    fn task(&self, size: usize) -> TaskCommon {
        with_ranks(self.step.common, size - self.step.seats.len())
    }
}

fn seats_in(placements: &[Placement]) -> usize {
    placements.iter().map(|it| it.seats.len()).sum()
}

impl Cycle {
    /// Returns the size that the gang will have when others have stopped or shrunk. `can_grow`: free workers are
    /// worth a growth now, so it does not wait for the next save of another gang.
    pub(super) fn reclaim(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        step: &GangStep<'_>,
        turn: &GrowthTurn<'_, '_>,
        can_grow: bool,
    ) -> Option<usize> {
        if turn.right == Right::Loan || !view.version.rules().growth_is_a_loan() {
            return None;
        }
        let size = step.seats.len();
        let sizes_by = |right: Right| {
            let mut sizes = self.sizes_by_right(view, tree, step.size_request(), size, right);
            sizes.retain(|larger| view.lacking_gain(&turn.mover, *larger, self.now).is_none());
            sizes
        };
        let by_share = sizes_by(Right::Share);
        let by_quota = sizes_by(Right::Quota);
        if by_share.is_empty() || (by_quota.is_empty() && !self.rooms.has_loans) {
            return None;
        }
        let further = FurtherRanks { step, workers: self.workers_to_reclaim(view, step, turn) };
        let mut room = self.room_for_growth(view, tree, &further, &by_share);
        let mut size_of_room = room.as_ref().map(|room| size + seats_in(room.placements()));
        if self.take_room(view, board, tree, room.take_if(|room| room.is_prompt)) {
            return size_of_room;
        }
        if let Some(choice) = self.victims_for_growth(view, tree, &further, &by_quota) {
            let larger = size + seats_in(&choice.placements);
            self.stop_for(view, board, tree, step.at, &turn.asker, choice);
            return Some(larger);
        }
        if can_grow || !self.take_room(view, board, tree, room) {
            size_of_room = None;
        }
        size_of_room
    }

    /// The workers that the gang lacks, and on which it would grow if they were free.
    fn workers_to_reclaim(
        &self,
        view: &View,
        step: &GangStep<'_>,
        turn: &GrowthTurn<'_, '_>,
    ) -> Vec<WorkerId> {
        let held: BTreeSet<WorkerId> =
            step.seats.iter().chain(&turn.mover.attempt.seats).map(|it| it.worker).collect();
        let required = |id: &WorkerId| {
            domain_of(&view.fabric, step.common.gang.as_deref(), &view.workers.get(id)?.worker.spec)
                .map(|it| it.required)
        };
        // A gang that cannot restart on its own workers would stop others for nothing.
        let can_stay =
            |id: &WorkerId| turn.suitable.binary_search(id).is_ok() && !self.is_needed(view, turn, *id);
        if !held.iter().all(can_stay) {
            return Vec::new();
        }
        let own_domain = required(&step.seats[0].worker);
        let others = turn.suitable.iter().filter(|id| !held.contains(id) && required(id) == own_domain);
        others.copied().filter(|id| !self.is_needed(view, turn, *id)).collect()
    }

    fn request_of_further<'r>(
        &self,
        view: &'r View,
        tree: &mut QueueTree,
        further: &FurtherRanks<'_, '_>,
        task: &'r TaskCommon,
    ) -> UnitRequest<'r> {
        let at = further.step.at;
        let packer = UnitPacker::of_index(view, UnitPart::of_index(at, task), &further.workers, self.now);
        UnitRequest::new(view, tree, Unit::Index(at), at, packer)
    }

    /// Whether the budgets allow these further seats. The search has judged the quotas after the stops.
    fn affords(&self, view: &View, tree: &mut QueueTree, step: &GangStep<'_>, further: &[Placement]) -> bool {
        let target: Vec<_> =
            step.seats.iter().chain(further.iter().flat_map(|it| &it.seats)).cloned().collect();
        self.refusal(view, tree, Resize { at: step.at, counted: &step.seats, target: &target })
            != Some(Refusal::Budget)
    }

    fn room_for_growth(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        further: &FurtherRanks<'_, '_>,
        sizes: &[usize],
    ) -> Option<RoomOffer> {
        if !self.rooms.has_loans || further.workers.is_empty() {
            return None;
        }
        self.after_moves(view, tree, |cycle, tree| {
            largest(sizes, |size| {
                let task = further.task(size);
                let mut request = cycle.request_of_further(view, tree, further, &task);
                let clearing = cycle.clear_by_loans(view, tree, &mut request).ok()?;
                let is_affordable = cycle.affords(view, tree, further.step, &clearing.packing.placements);
                is_affordable.then(|| cycle.offer_room(view, &request, clearing))
            })
        })
    }

    fn victims_for_growth(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        further: &FurtherRanks<'_, '_>,
        sizes: &[usize],
    ) -> Option<Choice> {
        let step = further.step;
        if sizes.is_empty()
            || further.workers.is_empty()
            || !self.preemptions.begin_search(view, &step.claim(tree))
        {
            return None;
        }
        largest(sizes, |size| {
            let task = further.task(size);
            let request = self.request_of_further(view, tree, further, &task);
            let claim = Claim::of_quota(tree, step.queue, request.asked.clone());
            let choice = self.choose_victims(view, tree, &claim, request.user, &|cycle, tree, claim| {
                let is_limited = !request.has_quota_for(tree, &request.asked);
                let reach = if is_limited { Reach::AllWorkers } else { Reach::SuitableWorkers };
                cycle.choose_for_seats(view, tree, claim, &request, reach)
            })?;
            let awaits_stop = !choice.victims.is_empty() || !self.preemptions.stopping.is_empty();
            (awaits_stop && self.affords(view, tree, step, &choice.placements)).then_some(choice)
        })
    }
}
