//! The part of the cluster that each queue with work has by its weight. The order of the queues uses it, and so
//! does a gang that gives workers back. Out of scope: past use, which only orders (`turns`).

use crate::view::View;
use muster_model::queues::{InUse, QueueTree, WHOLE_SHARE, share_now};
use std::cell::OnceCell;

/// Parts and uses are rounded down in different steps, so equal ones can differ by this much.
const ROUNDING: u64 = WHOLE_SHARE / 1_000_000_000;

/// The parts of one cycle by the numbers of the queues, in units of [`WHOLE_SHARE`].
#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// With the queues below.
    parts: Vec<u64>,
    /// Of a queue's own jobs, which count as a queue of weight 1 beside those below it.
    own_parts: Vec<u64>,
    capacity: OnceCell<InUse>,
}

impl Shares {
    /// `waiting` are the queues with waiting tasks.
    pub fn new(tree: &QueueTree, waiting: impl Iterator<Item = usize>) -> Self {
        let mut has_own_work: Vec<bool> =
            (0..tree.count()).map(|queue| queue > 0 && *tree.own_use(queue) != InUse::default()).collect();
        waiting.for_each(|queue| has_own_work[queue] = true);
        let mut weights: Vec<u64> = has_own_work.iter().map(|has_work| u64::from(*has_work)).collect();
        let mut is_active = vec![false; tree.count()];
        for queue in (1..tree.count()).filter(|queue| has_own_work[*queue]) {
            for at in tree.path(queue) {
                if !std::mem::replace(&mut is_active[at], true) {
                    weights[tree.parent(at)] += u64::from(tree.weight(at));
                }
            }
        }
        let mut parts = vec![0; tree.count()];
        let mut own_parts = vec![0; tree.count()];
        for queue in (1..tree.count()).filter(|queue| is_active[*queue]) {
            let part =
                |whole: u64, at: usize| whole * u64::from(tree.weight(at)) / weights[tree.parent(at)].max(1);
            parts[queue] = tree.path(queue).fold(WHOLE_SHARE, part);
            own_parts[queue] = parts[queue] / weights[queue].max(1);
        }
        Self { parts, own_parts, capacity: OnceCell::new() }
    }

    pub fn part(&self, queue: usize) -> u64 {
        self.parts.get(queue).copied().unwrap_or(0)
    }

    fn own_part(&self, queue: usize) -> u64 {
        self.own_parts.get(queue).copied().unwrap_or(0)
    }

    /// Machines that are lost, or drained and empty, are no queue's part. They would let a gang keep all others.
    fn share_of(&self, view: &View, in_use: &InUse) -> u64 {
        let capacity = self.capacity.get_or_init(|| {
            let mut sum = InUse::default();
            for (id, known) in &view.workers {
                if known.worker.takes_work() || view.tokens_of(*id).next().is_some() {
                    sum.add(&InUse::capacity(&known.worker.spec));
                }
            }
            sum
        });
        share_now(in_use, capacity)
    }

    /// Whether the queue has less than its part, on the level of the tree where it competes with the `other` one.
    pub fn is_below(&self, view: &View, tree: &QueueTree, queue: usize, other: usize) -> bool {
        let (in_use, part) = match tree.apart(queue, other).last() {
            Some(side) => (tree.in_use(side), self.part(side)),
            None => (tree.own_use(queue), self.own_part(queue)),
        };
        self.share_of(view, in_use) + ROUNDING < part
    }

    /// Whether the jobs of the queue have at most their part if they also use `more`. A sibling may keep their parent
    /// above its own, which only counts against the queues outside.
    fn has_room(&self, view: &View, tree: &QueueTree, queue: usize, more: &InUse) -> bool {
        let mut all = tree.own_use(queue).clone();
        all.add(more);
        self.share_of(view, &all) <= self.own_part(queue) + ROUNDING
    }

    /// The right of a queue to use `more`.
    pub fn right_to(&self, view: &View, tree: &QueueTree, queue: usize, more: &InUse) -> Right {
        if tree.owed_levels(queue, more) != 0 {
            Right::Quota
        } else if self.has_room(view, tree, queue, more) {
            Right::Share
        } else {
            Right::Loan
        }
    }
}

/// Why a gang may have further workers, the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Right {
    Quota,
    Share,
    /// No other queue wants them now.
    Loan,
}
