//! The workers that get their first user in this cycle. The view has them only when the plan is applied.

use crate::view::View;
use muster_model::command::Placement;
use muster_model::ids::WorkerId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct WorkerClaims {
    by_user: BTreeMap<String, BTreeSet<WorkerId>>,
    /// Number of the cycle's placements that are counted.
    counted: usize,
}

impl WorkerClaims {
    /// Adds the claims of the placements that are new since the last call.
    pub fn follow(&mut self, view: &View, placements: &[Placement]) {
        for placement in placements.iter().skip(self.counted) {
            for seat in &placement.seats {
                if view.workers.get(&seat.worker).is_some_and(|it| it.worker.is_unclaimed())
                    && let Some(job) = view.job(placement.at.job)
                {
                    self.by_user.entry(job.user.clone()).or_default().insert(seat.worker);
                }
            }
        }
        self.counted = placements.len();
    }

    fn others<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a BTreeSet<WorkerId>> {
        self.by_user.iter().filter(move |(other, _)| *other != user).map(|(_, workers)| workers)
    }

    /// The workers that other users have claimed.
    pub fn against(&self, user: &str) -> Vec<WorkerId> {
        self.others(user).flatten().copied().collect()
    }

    pub fn count_against(&self, user: &str) -> usize {
        self.others(user).map(BTreeSet::len).sum()
    }
}
