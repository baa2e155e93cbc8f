//! Machines for what queues keep free instead of lending it. The waiting tasks of others can only start if
//! there are machines for both. If the limits of the pools do not allow that, none are added.

use super::{Demand, Packer, capacity};
use crate::Ask;
use crate::autoscale::pools::{Left, Pool};
use crate::autoscale::situation::Situation;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;
use muster_state::Unit;
use std::collections::{BTreeMap, BTreeSet};

/// How many indices of a task can start with what others lend. Tasks without an entry have no such limit.
pub(super) type Lent = BTreeMap<(JobId, TaskNo), u64>;

impl<'a> Packer<'a> {
    /// The tasks that have to wait until others lend more, because there cannot be enough machines.
    pub(super) fn lent(&self, situation: &Situation<'a>, pools: &[Pool<'a>], left: &Left<'a>) -> Lent {
        let kept = &situation.kept;
        let is_possible = |(request, kept, asked): &(Resources, u64, u64)| {
            self.possible(request, pools, left) >= kept.saturating_add(*asked)
        };
        if kept.amounts.iter().all(is_possible) { Lent::new() } else { kept.tasks.clone() }
    }

    /// How many of these requests fit on all machines, with those that can be added.
    fn possible(&self, request: &Resources, pools: &[Pool<'a>], left: &Left<'a>) -> u64 {
        let there = self.bins.iter().map(|bin| (bin.count, capacity(request, bin.spec, &bin.used)));
        let new = pools.iter().filter_map(|pool| {
            let room = pool.room.min(left.room(pool).0);
            Some((room, capacity(request, pool.like?, &Used::default())))
        });
        there.chain(new).map(|(machines, each)| u64::from(machines) * each).sum()
    }

    /// Adds machines for what stays free, unless no pool can run any of the tasks that wait.
    pub(super) fn keep(&mut self, situation: &Situation<'a>, pools: &mut [Pool<'a>], left: &mut Left<'a>) {
        let unmet = self.packed.unmet.iter().map(|unmet| (unmet.job, unmet.task));
        let unmet: BTreeSet<(JobId, TaskNo)> = unmet.collect();
        let Some((job, task)) = situation.kept.tasks.keys().copied().find(|task| !unmet.contains(task))
        else {
            return;
        };
        for (request, count, _) in situation.kept.amounts.iter().filter(|(_, count, _)| *count > 0) {
            let ask = Ask { resources: request.clone(), constraints: Vec::new(), is_gang: false };
            let (count, since, jobs) = (*count, situation.now, vec![(job, task, 0)]);
            let unit = Unit::Index(IndexRef::new(job, task, 0));
            let places = Vec::new();
            let demand = Demand {
                ask,
                avoids_spot: false,
                gang: None,
                count,
                run_ms: None,
                since,
                refused_by: 0,
                user: None,
                unit,
                jobs,
                places,
            };
            self.assign(&demand, pools, left);
        }
    }
}
