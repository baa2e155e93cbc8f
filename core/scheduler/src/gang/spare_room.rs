//! Among equally close seats for a gang, prefers those whose domains have room left for its spares. Out of scope:
//! choosing the spares (`spares`).

use super::fewest::{NestedLevel, SeatChoice, fewest};
use muster_model::jobs::gang::Gang;
use std::collections::BTreeMap;

/// What the spares lack beside some seats, the most important first. The default if the gang has none.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SpareShortage {
    /// Domains of segments in which no worker is left to replace a rank.
    full_domains: usize,
    /// Spares without room in the required domain.
    missing: usize,
    /// Spares without room in the domains of the ranks, by level, the narrowest first.
    distant: Vec<usize>,
}

/// The seats of one required domain, for a gang.
pub(super) struct SpareRoom<'a> {
    pub gang: &'a Gang,
    pub levels: &'a [NestedLevel],
    /// The same levels without steps, and with weights for the ranks and the spares together.
    pub wider_levels: &'a [NestedLevel],
    /// They ascend, so the best are first.
    pub seats: &'a [usize],
}

impl SpareRoom<'_> {
    /// As [`fewest`], and at the same cost.
    pub fn closest(&self, size: usize) -> Option<SeatChoice> {
        let within = |mut seats: Vec<usize>| {
            seats.sort_unstable();
            fewest(self.levels, &mut seats, size)
        };
        let tightest = within(self.seats.to_vec())?;
        let shortage = self.shortage(&tightest);
        if shortage.full_domains == 0 && shortage.distant.iter().all(|count| *count == 0) {
            return Some(tightest);
        }
        // Room for some of the spares is better than none. Halving keeps the number of searches small.
        let mut spares = (self.gang.spares as usize).min(self.seats.len() - size);
        let mut choices = vec![tightest];
        while spares > 0 {
            let together = fewest(self.wider_levels, &mut self.seats.to_vec(), size + spares);
            choices.extend(together.and_then(|it| within(it.seats)));
            choices.extend(self.segment_level().and_then(|level| within(self.without_worst(level, spares))));
            spares /= 2;
        }
        choices.into_iter().min_by_key(|it| (it.cost, self.shortage(it)))
    }

    pub fn shortage(&self, choice: &SeatChoice) -> SpareShortage {
        let spares = self.gang.spares as usize;
        if spares == 0 {
            return SpareShortage::default();
        }
        let full =
            |level: &NestedLevel| self.left(level, choice).into_values().filter(|left| *left == 0).count();
        let distant =
            |level: &NestedLevel| spares.saturating_sub(self.left(level, choice).into_values().sum());
        SpareShortage {
            full_domains: self.segment_level().map_or(0, full),
            missing: spares.saturating_sub(self.seats.len() - choice.seats.len()),
            distant: self.levels.iter().rev().map(distant).collect(),
        }
    }

    /// `None` also for segments of one rank, which a worker of any domain can replace.
    fn segment_level(&self) -> Option<&NestedLevel> {
        self.levels.iter().find(|level| level.step > 1)
    }

    /// The number of the free seats in each domain that the choice uses.
    fn left(&self, level: &NestedLevel, choice: &SeatChoice) -> BTreeMap<u32, usize> {
        let all = counted(level, self.seats);
        counted(level, &choice.seats)
            .into_iter()
            .map(|(domain, taken)| (domain, all[&domain] - taken))
            .collect()
    }

    /// The seats without the last `count` of each domain.
    fn without_worst(&self, level: &NestedLevel, count: usize) -> Vec<usize> {
        let mut seen: BTreeMap<u32, usize> = BTreeMap::new();
        let others = self.seats.iter().rev().copied().filter(|seat| {
            let number = seen.entry(level.domains[*seat]).or_default();
            *number += 1;
            *number > count
        });
        others.collect()
    }
}

/// The number of these seats in each domain.
fn counted(level: &NestedLevel, seats: &[usize]) -> BTreeMap<u32, usize> {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    for seat in seats {
        *counts.entry(level.domains[*seat]).or_default() += 1;
    }
    counts
}
