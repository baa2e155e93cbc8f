//! The search for the cheapest attempts without which an index fits, and for its seats. Out of scope: stopping
//! them, and keeping their resources (`preempt`).

use super::{CONSIDERED_MAX, Choice, SEARCHES_MAX};
use crate::opened::{ClassFacts, Opened};
use crate::plan::{Cycle, LOOKS_MAX};
use crate::victims::{Victim, cheapest, freeing_limits};
use crate::view::View;
use crate::workers::feasible::{can_take, fit};
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::{Seat, Share};
use muster_model::queues::{Claim, QueueTree};
use muster_model::workers::used_resources::Used;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

impl Cycle {
    /// The choice for a task within its quota that a limit blocks, such as that of a queue above. Attempts
    /// on any worker free the limit, and the task may start on another one.
    pub(super) fn choose_within_limit(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        claim: &Claim,
        (opened, common, facts): (&Opened<'_>, &TaskCommon, &ClassFacts),
        at: IndexRef,
    ) -> Option<Choice> {
        let user = opened.job.user.as_str();
        // 1. Attempts that stop anyway may be enough.
        let is_freed = tree.room(claim.queue, user, &claim.asked, 1) > 0;
        if is_freed && let Some(seats) = self.seats_anywhere(view, (common, facts), &[], at) {
            return Some(Choice { victims: Vec::new(), seats });
        }
        // 2. Attempts on the workers that the task gets.
        let choice = self.choose_victims(view, tree, claim, (opened, common, facts), at);
        if choice.is_some() || is_freed {
            return choice;
        }
        // 3. Attempts on all workers.
        let left = CONSIDERED_MAX.saturating_sub(self.preemptions.considered);
        let running = view.levels.values().flatten().filter(|token| !self.preemptions.is_stopping(**token));
        let tokens: Vec<Token> = running.take(left).copied().collect();
        self.preemptions.considered += tokens.len();
        let all = tokens.into_iter().filter_map(|token| view.victim(tree, claim, token, self.now)).collect();
        let victims = freeing_limits(tree, claim, user, all)?;
        if !view.may_stop_together(tree, claim, user, victims.iter()) {
            return None;
        }
        let seats = self.seats_anywhere(view, (common, facts), &victims, at)?;
        Some(Choice { victims, seats })
    }

    /// The seats of the index on any workers, once all stopping attempts and these have stopped.
    fn seats_anywhere(
        &mut self,
        view: &View,
        (common, facts): (&TaskCommon, &ClassFacts),
        victims: &[Victim],
        at: IndexRef,
    ) -> Option<Vec<Seat>> {
        if let Some(candidates) = &facts.candidates {
            self.looks += candidates.len();
            return self.gang_without(view, candidates, common, victims, at);
        }
        for worker in view.workers.keys().copied() {
            self.looks += 1 + victims.len();
            if self.looks > LOOKS_MAX {
                break;
            }
            if self.may_run(view, worker, common, facts)
                && let Some(devices) = self.devices_without(view, worker, common, victims)
            {
                return Some(vec![Seat { worker, devices }]);
            }
        }
        None
    }

    pub(super) fn choose_victims(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        claim: &Claim,
        (opened, common, facts): (&Opened<'_>, &TaskCommon, &ClassFacts),
        at: IndexRef,
    ) -> Option<Choice> {
        let user = opened.job.user.as_str();
        // 1. Attempts that stop anyway may be enough.
        let workers = self.stopping_workers(view, common, facts);
        if tree.room(claim.queue, user, &claim.asked, 1) > 0
            && let Some(seats) = self.seats_later(view, &workers, common, facts, at)
        {
            return Some(Choice { victims: Vec::new(), seats });
        }
        // 2. The cheapest attempts on each worker.
        let ranks = common.gang.as_ref().map_or(1, |gang| gang.min as usize);
        let mut found: Vec<(u64, WorkerId, Vec<Victim>)> = Vec::new();
        let mut limit = u64::MAX;
        for worker in self.workers_with_victims(view, tree, claim, common, facts) {
            if let Some((cost, chosen)) =
                self.cheapest_on(view, tree, (claim, user, common), worker, &[], limit)
            {
                found.push((cost, worker, chosen));
                if ranks == 1 {
                    limit = cost;
                }
            }
        }
        found.sort_by_key(|(cost, worker, _)| (*cost, *worker));
        if ranks > 1 {
            return self.choose_for_gang(view, tree, claim, (opened, common, facts), found, at);
        }
        let (_, worker, victims) = found.into_iter().next()?;
        let devices = self.devices_without(view, worker, common, &victims)?;
        Some(Choice { victims, seats: vec![Seat { worker, devices }] })
    }

    /// The cheapest attempts that make room on a worker, and their cost, which is below `limit`. `taken` are
    /// those that a gang preempts for its other workers.
    fn cheapest_on(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        (claim, user, common): (&Claim, &str, &TaskCommon),
        worker: WorkerId,
        taken: &[Victim],
        limit: u64,
    ) -> Option<(u64, Vec<Victim>)> {
        let is_taken = |token: Token| taken.iter().any(|victim| victim.token == token);
        let is_gang = common.gang.as_ref().is_some_and(|gang| gang.min > 1);
        let later = self.without(view, worker, taken);
        let mut victims = view.victims_on(tree, claim, worker, &self.preemptions.stopping, self.now);
        victims.retain(|victim| !is_taken(victim.token));
        let costs: Vec<u64> = victims.iter().map(|victim| victim.cost).collect();
        let spec = &view.workers[&worker].worker.spec;
        let tree = RefCell::new(tree);
        let mut is_refused = false;
        let fits = |chosen: &BTreeSet<usize>| {
            let mut used = later.clone();
            chosen.iter().for_each(|at| view.take_out(victims[*at].token, worker, &mut used));
            let Some(devices) = fit(&common.resources, spec, &used) else { return false };
            let stops = |token: Token| is_taken(token) || chosen.iter().any(|at| victims[*at].token == token);
            if !self.leaves_room(view, (worker, &used), &stops, (common, &devices)) {
                is_refused = true;
                return false;
            }
            // A gang is checked as a whole.
            is_gang || fits_quota(&mut tree.borrow_mut(), claim, user, chosen.iter().map(|at| &victims[*at]))
        };
        let is_allowed = |chosen: &BTreeSet<usize>| {
            let all = taken.iter().chain(chosen.iter().map(|at| &victims[*at]));
            view.may_stop_together(&mut tree.borrow_mut(), claim, user, all)
        };
        let found = cheapest(&costs, limit, fits, is_allowed);
        // An equal request with a shorter time limit may preempt there. Other requests need searches too.
        self.reservations.has_refused |= is_refused && self.preemptions.searches < SEARCHES_MAX / 2;
        // Without any, a gang may have to wait for other workers.
        let (cost, chosen) = found.filter(|(cost, _)| *cost > 0)?;
        Some((cost, chosen.iter().map(|at| victims[*at].clone()).collect()))
    }

    /// Chooses the workers of a gang, cheapest first, and then drops attempts that need not stop.
    fn choose_for_gang(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        claim: &Claim,
        (opened, common, facts): (&Opened<'_>, &TaskCommon, &ClassFacts),
        found: Vec<(u64, WorkerId, Vec<Victim>)>,
        at: IndexRef,
    ) -> Option<Choice> {
        let candidates = facts.candidates.as_ref()?;
        let mut victims: Vec<Victim> = Vec::new();
        let mut seats = None;
        let user = opened.job.user.as_str();
        // Each try looks at all candidates, so the first one waits until enough workers can have room.
        let with_room =
            candidates.iter().filter(|id| self.devices_without(view, **id, common, &[]).is_some());
        let mut lacking = (common.gang.as_ref()?.min as usize).saturating_sub(with_room.count());
        let (mut known, mut found) = (BTreeSet::new(), found.into_iter());
        self.looks += candidates.len();
        while let Some((_, worker, mut more)) = found.next() {
            more.retain(|victim| !known.contains(&victim.token));
            // A queue may have lost enough on the other workers.
            if !view.may_stop_together(tree, claim, user, victims.iter().chain(&more)) {
                self.looks += victims.len();
                let others = self.cheapest_on(view, tree, (claim, user, common), worker, &victims, u64::MAX);
                more = others.map(|(_, others)| others).unwrap_or_default();
            }
            let freed = more.iter().filter_map(|victim| view.live.get(&victim.token));
            lacking = lacking.saturating_sub(freed.map(|live| live.attempt.seats.len()).sum());
            known.extend(more.iter().map(|victim| victim.token));
            victims.extend(more);
            if lacking > 0 && found.len() > 0 && self.looks <= LOOKS_MAX {
                continue;
            }
            self.looks += candidates.len();
            seats = self.gang_without(view, candidates, common, &victims, at);
            if seats.is_some() || self.looks > LOOKS_MAX {
                break;
            }
        }
        let mut seats = seats?;
        victims.sort_by_key(|victim| (victim.cost, victim.token));
        for number in (0..victims.len()).rev() {
            let mut fewer = victims.clone();
            fewer.remove(number);
            // A try compares each victim with all others, and 16 comparisons take as long as a look.
            self.looks += candidates.len() + fewer.len().pow(2) / 16;
            if self.looks > LOOKS_MAX {
                break;
            }
            if let Some(others) = self.gang_without(view, candidates, common, &fewer, at) {
                (victims, seats) = (fewer, others);
            }
        }
        let is_allowed = fits_quota(tree, claim, user, victims.iter())
            && view.may_stop_together(tree, claim, user, victims.iter());
        is_allowed.then_some(Choice { victims, seats })
    }

    /// The seats of a gang once all stopping attempts and these have stopped.
    fn gang_without(
        &mut self,
        view: &View,
        candidates: &[WorkerId],
        common: &TaskCommon,
        victims: &[Victim],
        at: IndexRef,
    ) -> Option<Vec<Seat>> {
        let mut used = self.used_without(view, victims);
        let mut candidates = candidates.to_vec();
        candidates.retain(|worker| {
            !self.excluded.forbids(*worker)
                && (!self.is_restricted_on(*worker)
                    || self.devices_without(view, *worker, common, victims).is_some())
        });
        let placement: Placement = self.gangs.place(view, &mut used, &candidates, common, at)?;
        Some(placement.seats)
    }

    /// Whether the tasks that have reserved the worker start in time if this one takes these devices. `used`
    /// is without the stopping attempts, and without those that `stops` names.
    fn leaves_room(
        &self,
        view: &View,
        (worker, used): (WorkerId, &Used),
        stops: &dyn Fn(Token) -> bool,
        (common, devices): (&TaskCommon, &[Share]),
    ) -> bool {
        self.reservations.restricting_on(worker).all(|held| {
            let staying = view
                .tokens_of(worker)
                .filter(|token| !self.preemptions.is_stopping(*token) && !stops(*token));
            self.used_at_start(view, held, (worker, used.clone()), staying).is_some_and(|mut later| {
                later.take(&common.resources, devices);
                can_take(held.need_on(worker), &view.workers[&worker].worker.spec, &later)
            })
        })
    }

    /// The devices for the task once all stopping attempts and these have stopped. `None` if it does not
    /// fit, or would delay a reservation.
    fn devices_without(
        &mut self,
        view: &View,
        worker: WorkerId,
        common: &TaskCommon,
        victims: &[Victim],
    ) -> Option<Vec<Share>> {
        let spec = &view.workers.get(&worker)?.worker.spec;
        let used = self.without(view, worker, victims);
        let devices = fit(&common.resources, spec, &used)?;
        let stops = |token: Token| victims.iter().any(|victim| victim.token == token);
        self.leaves_room(view, (worker, &used), &stops, (common, &devices)).then_some(devices)
    }

    /// Workers with stopping attempts that could run the task.
    fn stopping_workers(
        &mut self,
        view: &View,
        common: &TaskCommon,
        facts: &ClassFacts,
    ) -> BTreeSet<WorkerId> {
        let live = self.preemptions.stopping.iter().filter_map(|token| view.live.get(token));
        let workers: BTreeSet<WorkerId> =
            live.flat_map(|live| live.attempt.seats.iter().map(|seat| seat.worker)).collect();
        workers.into_iter().filter(|worker| self.may_run(view, *worker, common, facts)).collect()
    }

    /// Whether the worker takes new work, and all constraints hold.
    fn may_run(&mut self, view: &View, id: WorkerId, common: &TaskCommon, facts: &ClassFacts) -> bool {
        let Some(worker) = view.workers.get(&id).filter(|worker| View::is_usable(worker)) else {
            return false;
        };
        // A task with a deadline also waits for the right kind of worker, which this does not decide.
        common.deadline.is_none()
            && !self.excluded.forbids(id)
            && self.facts.hold(&facts.ask, id, &worker.worker.spec)
    }

    /// The seats of the index if it fits once all stopping attempts have stopped.
    fn seats_later(
        &mut self,
        view: &View,
        workers: &BTreeSet<WorkerId>,
        common: &TaskCommon,
        facts: &ClassFacts,
        at: IndexRef,
    ) -> Option<Vec<Seat>> {
        if workers.is_empty() {
            return None;
        }
        if let Some(candidates) = &facts.candidates {
            self.looks += candidates.len();
            return self.gang_without(view, candidates, common, &[], at);
        }
        workers.iter().find_map(|worker| {
            let devices = self.devices_without(view, *worker, common, &[])?;
            Some(vec![Seat { worker: *worker, devices }])
        })
    }

    /// Workers that could run the task, with attempts that it can preempt. Those with the lowest priority
    /// are first, because a cycle cannot consider all attempts of a large cluster.
    fn workers_with_victims(
        &mut self,
        view: &View,
        tree: &mut QueueTree,
        claim: &Claim,
        common: &TaskCommon,
        facts: &ClassFacts,
    ) -> BTreeSet<WorkerId> {
        let mut workers = BTreeSet::new();
        let mut is_possible: BTreeMap<WorkerId, bool> = BTreeMap::new();
        for token in view.levels.values().flatten() {
            if self.preemptions.considered >= CONSIDERED_MAX {
                break;
            }
            let is_stopping = self.preemptions.stopping.contains(token);
            let Some(live) = view.live.get(token).filter(|_| !is_stopping) else { continue };
            if live.attempt.seats.iter().all(|seat| workers.contains(&seat.worker)) {
                // The known victims on these workers may not be enough without this attempt.
                self.look_again(view, live, claim);
                continue;
            }
            self.preemptions.considered += 1;
            if view.victim(tree, claim, *token, self.now).is_none() {
                self.look_again(view, live, claim);
                continue;
            }
            for seat in &live.attempt.seats {
                let may_run = is_possible
                    .entry(seat.worker)
                    .or_insert_with(|| self.may_run(view, seat.worker, common, facts));
                if *may_run {
                    workers.insert(seat.worker);
                }
            }
        }
        workers
    }
}

/// Whether the quotas allow the claim once these attempts have stopped.
fn fits_quota<'a>(
    tree: &mut QueueTree,
    claim: &Claim,
    user: &str,
    victims: impl Iterator<Item = &'a Victim> + Clone,
) -> bool {
    victims.clone().for_each(|victim| tree.give_back(victim.queue, &victim.user, &victim.in_use));
    let fits = tree.room(claim.queue, user, &claim.asked, 1) > 0;
    victims.for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
    fits
}
