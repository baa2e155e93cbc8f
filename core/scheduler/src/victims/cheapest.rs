//! The cheapest choice among the victims on one worker.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of choices that are checked for one worker. It is enough for all choices among eight
/// attempts. With more, the result is a good choice without superfluous attempts.
const CHECKS_MAX: usize = 512;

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
