//! The running attempts that a waiting task can preempt, and the cheapest choice among them. The cost of an
//! attempt is the work that it loses: GPU time since its last checkpoint, and the time of a restart.

use crate::view::View;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::queues::{Claim, Holder, InUse, QueueTree};
use muster_model::time::Tick;
use muster_model::training::lineage::newest_complete;
use muster_model::workers::spot::RESTART_MS;
use muster_model::workers::used_resources::Used;
use muster_state::LiveDelta;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of choices that are checked for one worker. It is enough for all choices among eight
/// attempts. With more, the result is a good choice without superfluous attempts.
const CHECKS_MAX: usize = 512;
/// The lost time of this number of CPUs counts as that of a GPU.
const CPUS_PER_GPU: u64 = 16;

/// An attempt that can be preempted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Victim {
    pub token: Token,
    pub cost: u64,
    pub priority: u8,
    /// Number of its queue, its user, and what it uses.
    pub queue: usize,
    pub user: String,
    pub in_use: InUse,
    /// What it needs to start again.
    pub asked: InUse,
    /// A task with a deadline preempts no others.
    pub has_deadline: bool,
}

impl Victim {
    fn as_holder(&self) -> Holder<'_> {
        Holder { queue: self.queue, priority: self.priority, asked: &self.asked, in_use: &self.in_use }
    }
}

/// The work that an attempt loses if it stops now, in thousandths of GPUs × ms.
pub(crate) fn lost_work(live: &LiveDelta, in_use: &InUse, now: Tick) -> u64 {
    let attempt = &live.attempt;
    let own = newest_complete(&live.kept).filter(|checkpoint| checkpoint.saver() == attempt.token);
    let since = own.map(|checkpoint| checkpoint.committed).or(attempt.started);
    let lost_ms = since.map_or(0, |since| now.since(since.tick)).saturating_add(RESTART_MS);
    let units = in_use.gpu_milli.max(in_use.cpu_milli / CPUS_PER_GPU).max(1);
    lost_ms.saturating_mul(units)
}

impl View {
    /// A live attempt, its cost and what it holds.
    pub(crate) fn holder(&self, tree: &mut QueueTree, token: Token, now: Tick) -> Option<Victim> {
        let live = self.live.get(&token)?;
        let job = self.jobs.get(&live.attempt.at.job)?;
        let queue = tree.number(&job.spec.queue);
        let in_use = self.in_use(&live.attempt);
        let priority = job.spec.priority;
        let task = &job.spec.tasks[live.attempt.at.task.0 as usize];
        let common = job.spec.common(task);
        // A small task can stop a large group, so it has the cost and the protection of the whole.
        let group = job.spec.group_of(live.attempt.at.task).filter(|_| common.restarts_group());
        let whole = group.map(|group| job.spec.asked_by(group));
        let cost = lost_work(live, whole.as_ref().unwrap_or(&in_use), now);
        let asked = whole.unwrap_or_else(|| InUse::asked(&common.resources, common.ranks().into()));
        let has_deadline = common.deadline.is_some();
        Some(Victim { token, cost, priority, queue, user: job.user.clone(), in_use, asked, has_deadline })
    }

    /// The attempt as a victim of this claim. `None` if it must not or cannot be preempted now, unless the
    /// claim waits for the end of its time slice.
    pub(crate) fn victim(
        &self,
        tree: &mut QueueTree,
        claim: &Claim,
        token: Token,
        now: Tick,
    ) -> Option<Victim> {
        let LiveDelta { attempt, kept, .. } = &**self.live.get(&token)?;
        let job = self.jobs.get(&attempt.at.job)?;
        if attempt.is_storing() || attempt.stop.is_some() || attempt.failed.is_some() {
            return None;
        }
        if let Some(cost) = self.slices.cost(claim.taker, token) {
            return self.holder(tree, token, now).map(|victim| Victim { cost, ..victim });
        }
        let min_run_ms = self.specs.min_run_ms(&job.spec.queue);
        let has_run = attempt.started.is_some_and(|started| started.tick.plus(min_run_ms) <= now);
        let queue = tree.number(&job.spec.queue);
        let may = has_run
            && self.specs.is_preemptible(&job.spec.queue)
            && claim.outranks(tree, queue, job.spec.priority)
            && !(kept.is_empty() && self.specs.protects_unsaved(&job.spec.queue));
        if may
            && let Some(victim) = self.holder(tree, token, now)
            && claim.may_take(tree, victim.as_holder())
        {
            return Some(victim);
        }
        let cost = self.slices.later_cost(claim.taker, token)?;
        self.holder(tree, token, now).map(|victim| Victim { cost, ..victim })
    }

    /// What a live attempt uses.
    pub(crate) fn in_use(&self, attempt: &Attempt) -> InUse {
        let Some(job) = self.jobs.get(&attempt.at.job) else { return InUse::default() };
        let resources = &job.spec.common(&job.spec.tasks[attempt.at.task.0 as usize]).resources;
        InUse::of_attempt(attempt, resources, |id| self.workers.get(&id).map(|view| &view.worker.spec))
    }

    /// Takes the resources of a live attempt on one worker out of `used`.
    pub(crate) fn take_out(&self, token: Token, worker: WorkerId, used: &mut Used) {
        let Some(attempt) = self.live.get(&token).map(|live| &live.attempt) else { return };
        let Some((job, (_, seat))) = self.jobs.get(&attempt.at.job).zip(attempt.seat_on(worker)) else {
            return;
        };
        let resources = &job.spec.common(&job.spec.tasks[attempt.at.task.0 as usize]).resources;
        used.give_back_seat(attempt, resources, seat);
    }

    /// The attempts on a worker that the claim can preempt together, cheapest first. A queue never loses
    /// more than it has borrowed, except for the last attempt.
    pub(crate) fn victims_on(
        &self,
        tree: &mut QueueTree,
        claim: &Claim,
        worker: WorkerId,
        stopping: &BTreeSet<Token>,
        now: Tick,
    ) -> Vec<Victim> {
        let tokens = self.tokens_of(worker).filter(|token| !stopping.contains(token));
        let all = tokens.filter_map(|token| self.victim(tree, claim, token, now)).collect();
        self.takeable_together(tree, claim, all)
    }

    /// The same among these victims.
    pub(crate) fn takeable_together(
        &self,
        tree: &mut QueueTree,
        claim: &Claim,
        mut all: Vec<Victim>,
    ) -> Vec<Victim> {
        all.sort_by_key(|victim| (victim.cost, victim.token));
        all.retain(|victim| {
            // The queue may have nothing left that it has borrowed.
            let may = claim.may_take(tree, victim.as_holder())
                || self.slices.cost(claim.taker, victim.token).is_some()
                || victim.ends_later();
            if may {
                tree.give_back(victim.queue, &victim.user, &victim.in_use);
            }
            may
        });
        all.iter().for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
        all
    }

    /// Whether the claim of this user may preempt all these attempts. No quota may protect one of them at its
    /// turn, in the order in which the log stops them. And none may be able to preempt the claim once that
    /// runs in their place, because this would repeat without end.
    pub(crate) fn may_stop_together<'a>(
        &self,
        tree: &mut QueueTree,
        claim: &Claim,
        user: &str,
        victims: impl Iterator<Item = &'a Victim>,
    ) -> bool {
        let mut all: Vec<&Victim> = victims.collect();
        if all.iter().all(|victim| tree.path(victim.queue).all(|at| tree.nominal(at).is_empty())) {
            return true;
        }
        all.sort_by_key(|victim| (victim.cost, victim.token));
        let mut may_take = true;
        for victim in &all {
            // Quotas do not matter within a queue, where time slices end too.
            may_take &= victim.queue == claim.queue || claim.may_take(tree, victim.as_holder());
            tree.give_back(victim.queue, &victim.user, &victim.in_use);
        }
        tree.take(claim.queue, user, &claim.asked);
        let running = Holder {
            queue: claim.queue,
            priority: claim.priority,
            asked: &claim.asked,
            in_use: &claim.asked,
        };
        let is_undone = self.specs.is_preemptible(tree.name(claim.queue))
            && all.iter().filter(|victim| victim.queue != claim.queue && !victim.has_deadline).any(
                |victim| {
                    Claim::new(tree, victim.queue, victim.priority, victim.asked.clone())
                        .may_take(tree, running)
                },
            );
        tree.give_back(claim.queue, user, &claim.asked);
        all.iter().for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
        may_take && !is_undone
    }
}

/// Cheap attempts among `all` without which the quotas and limits allow the claim of this user. None of them
/// is superfluous. `None` if all that it can preempt together are not enough.
pub(crate) fn freeing_limits(
    tree: &mut QueueTree,
    claim: &Claim,
    user: &str,
    mut all: Vec<Victim>,
) -> Option<Vec<Victim>> {
    let fits = |tree: &QueueTree| tree.room(claim.queue, user, &claim.asked, 1) > 0;
    all.sort_by_key(|victim| (victim.cost, victim.token));
    all.retain(|victim| {
        let stops = !fits(tree) && claim.may_take(tree, victim.as_holder());
        if stops {
            tree.give_back(victim.queue, &victim.user, &victim.in_use);
        }
        stops
    });
    let is_enough = fits(tree);
    // The most expensive ones continue if the others are enough.
    all.reverse();
    all.retain(|victim| {
        tree.take(victim.queue, &victim.user, &victim.in_use);
        let is_needed = is_enough && !fits(tree);
        if is_needed {
            tree.give_back(victim.queue, &victim.user, &victim.in_use);
        }
        is_needed
    });
    all.iter().for_each(|victim| tree.take(victim.queue, &victim.user, &victim.in_use));
    is_enough.then_some(all)
}

/// The choice with the lowest total cost below `limit` that `fits` and `is_allowed`, as positions in `costs`,
/// and its cost. If a choice fits, it also fits with more, but may not be allowed. `None` if there is none.
pub(crate) fn cheapest(
    costs: &[u64],
    limit: u64,
    mut fits: impl FnMut(&BTreeSet<usize>) -> bool,
    mut is_allowed: impl FnMut(&BTreeSet<usize>) -> bool,
) -> Option<(u64, BTreeSet<usize>)> {
    let mut order: Vec<usize> = (0..costs.len()).collect();
    order.sort_by_key(|at| Reverse((costs[*at], *at)));
    let chosen: BTreeSet<usize> = order.iter().copied().collect();
    if !fits(&chosen) {
        return None;
    }
    let mut search = Search {
        costs,
        order: &order,
        fits: &mut fits,
        is_allowed: &mut is_allowed,
        checks: 1,
        limit,
        best: None,
    };
    search.decide(0, 0, chosen);
    search.best.map(|best| (search.limit, best))
}

/// A search over all choices, the most expensive attempt first.
struct Search<'a> {
    costs: &'a [u64],
    order: &'a [usize],
    fits: &'a mut dyn FnMut(&BTreeSet<usize>) -> bool,
    is_allowed: &'a mut dyn FnMut(&BTreeSet<usize>) -> bool,
    checks: usize,
    /// Only lower costs matter. That of `best`, if there is one.
    limit: u64,
    best: Option<BTreeSet<usize>>,
}

impl Search<'_> {
    /// Decides about the attempts from position `next` on. `chosen` contains all of them, and `cost` is that
    /// of the others.
    fn decide(&mut self, next: usize, cost: u64, mut chosen: BTreeSet<usize>) {
        if cost >= self.limit {
            return;
        }
        let Some(at) = self.order.get(next).copied() else {
            if (self.is_allowed)(&chosen) {
                (self.limit, self.best) = (cost, Some(chosen));
            }
            return;
        };
        // 1. The attempt continues, if the others are enough.
        chosen.remove(&at);
        self.checks += 1;
        let can_continue = (self.fits)(&chosen);
        if can_continue {
            self.decide(next + 1, cost, chosen.clone());
        }
        // 2. It stops.
        if !can_continue || self.checks < CHECKS_MAX {
            chosen.insert(at);
            self.decide(next + 1, cost.saturating_add(self.costs[at]), chosen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The cheapest choice by trying all of them.
    fn exhaustive(costs: &[u64], fits: impl Fn(&BTreeSet<usize>) -> bool) -> Option<u64> {
        let choices = (0_u32..1 << costs.len())
            .map(|bits| (0..costs.len()).filter(|at| bits >> at & 1 == 1).collect::<BTreeSet<usize>>());
        choices.filter(|choice| fits(choice)).map(|choice| choice.iter().map(|at| costs[*at]).sum()).min()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn cheapest_victims_match_the_exhaustive_search(
            attempts in prop::collection::vec((1_u64..50, 1_u64..5, 0_u64..4), 0..8),
            cpus in 0_u64..12,
            gpus in 0_u64..8,
        ) {
            let costs: Vec<u64> = attempts.iter().map(|(cost, ..)| *cost).collect();
            let fits = |choice: &BTreeSet<usize>| {
                let free = |of: fn(&(u64, u64, u64)) -> u64| choice.iter().map(|at| of(&attempts[*at])).sum::<u64>();
                free(|attempt| attempt.1) >= cpus && free(|attempt| attempt.2) >= gpus
            };
            let found = cheapest(&costs, u64::MAX, fits, |_| true);
            prop_assert_eq!(found.as_ref().map(|(cost, _)| *cost), exhaustive(&costs, fits));
            if let Some((cost, choice)) = found {
                prop_assert!(fits(&choice));
                prop_assert_eq!(choice.iter().map(|at| costs[*at]).sum::<u64>(), cost);
            }
        }
    }

    #[test]
    fn cheapest_victims_cost_less_than_the_limit() {
        let fits = |choice: &BTreeSet<usize>| choice.len() > 1;
        assert_eq!(cheapest(&[5, 1, 3], 5, fits, |_| true), Some((4, BTreeSet::from([1, 2]))));
        assert_eq!(cheapest(&[5, 1, 3], 4, fits, |_| true), None);
        assert_eq!(cheapest(&[5], 9, fits, |_| true), None);
    }

    #[test]
    fn cheapest_victims_are_an_allowed_choice() {
        let fits = |choice: &BTreeSet<usize>| choice.len() > 1;
        let is_allowed = |choice: &BTreeSet<usize>| !choice.contains(&1) || !choice.contains(&2);
        assert_eq!(cheapest(&[5, 1, 3], 9, fits, is_allowed), Some((6, BTreeSet::from([0, 1]))));
        assert_eq!(cheapest(&[5, 1, 3], 9, fits, |_| false), None);
    }
}
