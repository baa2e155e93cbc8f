//! Preemption for a group: attempts stop only if the whole group then fits.

use super::packing::{Packing, UsedByWorker};
use super::turn::GroupRequest;
use crate::plan::Cycle;
use crate::preempt::{CONSIDERED_MAX, Preemption};
use crate::victims::Victim;
use crate::view::View;
use crate::workers::capacity_index::CapacityIndex;
use muster_model::ids::Token;
use muster_model::jobs::placement::{Seat, WHOLE};
use muster_model::queues::{Claim, QueueTree};

/// Attempts that have to stop, and the seats of the group without them.
pub(super) struct GroupChoice {
    pub victims: Vec<Victim>,
    packing: Packing,
}

/// The least number up to `most` for which `find` has a result, and that result. More never hurts.
pub(super) fn least<T>(most: usize, mut find: impl FnMut(usize) -> Option<T>) -> Option<(usize, T)> {
    let mut best = (most, find(most)?);
    let mut low = 0;
    while low < best.0 {
        let middle = low.midpoint(best.0);
        match find(middle) {
            Some(found) => best = (middle, found),
            None => low = middle + 1,
        }
    }
    Some(best)
}

impl Cycle {
    /// As [`Self::preempt`].
    pub(super) fn preempt_for_group(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
    ) -> bool {
        let claim = Claim::new(tree, request.queue, request.asker.spec.priority, request.asked.clone());
        if !self.preemptions.begin_search(view, &claim) {
            return false;
        }
        let choice = self.after_stops(view, tree, |cycle, tree| {
            let possible = cycle.possible_victims(view, tree, request, &claim);
            let choice = cycle.fewest_victims(view, tree, request, possible)?;
            view.may_stop_together(tree, &claim, request.user, choice.victims.iter()).then_some(choice)
        });
        choice.map(|choice| self.stop_for(view, board, tree, request, &choice)).is_some()
    }

    /// Keeps seats for a group whose own attempts still stop, or that waits for its backoff.
    pub(super) fn hold_for_restart(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
    ) {
        let choice =
            self.after_stops(view, tree, |cycle, tree| cycle.fewest_victims(view, tree, request, Vec::new()));
        let Some(GroupChoice { packing, .. }) = choice else { return };
        self.hold_seats(view, board, &packing);
        // Its stopping attempts still count against its quota.
        let mut more = packing.taken;
        let group = view.group_id(request.at.job, request.at.task).and_then(|id| view.groups.get(&id));
        for live in group.into_iter().flat_map(|it| &it.live).filter_map(|token| view.live.get(token)) {
            more.remove(&view.in_use(&live.attempt));
        }
        tree.take(request.queue, request.user, &more);
    }

    /// The attempts that the claim can preempt together, cheapest first.
    fn possible_victims(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
        claim: &Claim,
    ) -> Vec<Victim> {
        let workers = request.packer.workers();
        // Attempts on any worker free a limit.
        let is_limited = tree.room(request.queue, request.user, &request.asked, 1) == 0;
        let mut all = Vec::new();
        for token in view.levels.values().flatten().take(CONSIDERED_MAX) {
            let Some(live) = view.live.get(token).filter(|_| !self.preemptions.is_stopping(*token)) else {
                continue;
            };
            request.packer.looks.set(request.packer.looks.get() + 1);
            if is_limited || live.attempt.seats.iter().any(|seat| workers.contains(&seat.worker)) {
                match view.victim(tree, claim, *token, self.now) {
                    Some(victim) => all.push(victim),
                    None => self.look_again(view, live, claim),
                }
            }
        }
        view.takeable_together(tree, claim, all)
    }

    /// The cheapest of these attempts without which the group fits. `possible` has the cheapest first.
    pub(super) fn fewest_victims(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
        mut possible: Vec<Victim>,
    ) -> Option<GroupChoice> {
        // 1. The shortest list of the cheapest ones.
        let later = self.used_without(view, &[]);
        let pack_without = |tree: &mut QueueTree, victims: &[Victim]| {
            let mut used = later.clone();
            for victim in victims {
                view.free_in(victim.token, &mut used);
                tree.give_back(victim.queue, &victim.user, &victim.in_use);
            }
            let packing = self.pack_group(view, tree, request, &used);
            victims.iter().for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
            Some((packing?, used))
        };
        let (count, (packing, mut used)) =
            least(possible.len(), |count| pack_without(tree, &possible[..count]))?;
        possible.truncate(count);
        let enough = possible.clone();
        // 2. Those that are not in the way of its seats or its quota continue, the most expensive first.
        possible.iter().for_each(|victim| tree.give_back(victim.queue, &victim.user, &victim.in_use));
        possible.reverse();
        possible.retain(|victim| {
            tree.take(victim.queue, &victim.user, &victim.in_use);
            let stays = tree.room(request.queue, request.user, &packing.taken, 1) > 0
                && stays_beside(view, victim.token, &packing, &mut used);
            if !stays {
                tree.give_back(victim.queue, &victim.user, &victim.in_use);
            }
            !stays
        });
        possible.reverse();
        possible.iter().for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
        // 3. Later cycles must find the seats again, or they would keep them without ever starting the group.
        let is_found = possible.len() == count || pack_without(tree, &possible).is_some();
        Some(GroupChoice { victims: if is_found { possible } else { enough }, packing })
    }

    pub(super) fn stop_for(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        tree: &mut QueueTree,
        request: &GroupRequest<'_>,
        choice: &GroupChoice,
    ) {
        let tokens: Vec<Token> = choice.victims.iter().map(|victim| victim.token).collect();
        self.stop_later(view, &tokens);
        self.hold_seats(view, board, &choice.packing);
        self.count_group(view, board, request, &choice.packing);
        tree.take(request.queue, request.user, &choice.packing.taken);
        let seats: Vec<Seat> = choice.packing.placements.iter().flat_map(|it| it.seats.clone()).collect();
        self.first_turns.on_held(view, request.at, &seats, !tokens.is_empty());
        if !tokens.is_empty() {
            self.preemptions.planned.push(Preemption { at: request.at, tokens });
        }
    }

    fn hold_seats(&mut self, view: &View, board: &mut CapacityIndex, packing: &Packing) {
        for placement in &packing.placements {
            if let Some((_, common)) = view.task_of(placement.at) {
                self.hold(view, board, common, &placement.seats);
            }
        }
    }
}

/// Whether an attempt that `used` lacks has room beside the seats of the group. If so, it is added again.
fn stays_beside(view: &View, token: Token, packing: &Packing, used: &mut UsedByWorker) -> bool {
    let attempt = &view.live[&token].attempt;
    let Some((_, common)) = view.task_of(attempt.at) else { return false };
    let mut changed = UsedByWorker::new();
    for seat in &attempt.seats {
        let Some((own, others)) = packing.own.get(&seat.worker).zip(used.get(&seat.worker)) else { continue };
        let spec = &view.workers[&seat.worker].worker.spec;
        let mut all = others.clone();
        all.take_seat(attempt, &common.resources, seat);
        changed.insert(seat.worker, all.clone());
        all.add(own);
        let has_device = |number: &u16| {
            let taken = all.device(*number);
            taken.milli <= WHOLE
                && spec.devices.get(usize::from(*number)).is_some_and(|it| taken.memory <= it.memory)
        };
        if all.cpu_milli > spec.cpu_milli
            || all.memory > spec.memory
            || all.disk > spec.disk
            || !own.devices.keys().all(has_device)
        {
            return false;
        }
    }
    used.extend(changed);
    true
}
