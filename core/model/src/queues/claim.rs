//! What a waiting task may take from running ones: those with a lower priority and no shield, and those that
//! use the quota of its queue. No task can take what another queue uses of its own quota.

use super::in_use::InUse;
use super::tree::QueueTree;
use crate::ids::JobId;
use std::collections::BTreeMap;

/// A running attempt, as a claim sees it.
#[derive(Debug, Clone, Copy)]
pub struct Holder<'a> {
    /// Number of its queue in the tree.
    pub queue: usize,
    pub priority: u8,
    /// Whether it has a [`Shield`](super::Shield), so that only a quota takes it.
    pub is_shielded: bool,
    /// What it has asked for, and what it has got. Only the kinds of resources and the GPU models matter.
    pub asked: &'a InUse,
    pub in_use: &'a InUse,
}

/// A waiting request that does not fit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Number of its queue in the tree.
    pub queue: usize,
    pub priority: u8,
    pub asked: InUse,
    /// Its position in the order of a queue with time slices, if slices can end for it. Only the scheduler
    /// sets it.
    pub taker: Option<usize>,
    /// By queue, the priority above which its tasks are the last choice. Only the scheduler sets it.
    pub first_priorities: BTreeMap<usize, u8>,
    /// The job of a waiting task, to which the idle attempts of all other jobs yield. Only the scheduler sets it.
    pub waiting_job: Option<JobId>,
    /// Whether the task has a deadline, and so preempts nothing else. Only the scheduler sets it.
    pub takes_only_idle: bool,
    /// Whether it fits in all quotas from its queue to the top.
    is_guaranteed: bool,
    /// See [`QueueTree::owed_levels`].
    owed_levels: u64,
}

impl Claim {
    #[must_use]
    pub fn new(tree: &QueueTree, queue: usize, priority: u8, asked: InUse) -> Self {
        let is_guaranteed = tree.guaranteed(queue, &asked) > 0;
        let owed_levels = tree.owed_levels(queue, &asked);
        Self {
            queue,
            priority,
            asked,
            taker: None,
            first_priorities: BTreeMap::new(),
            waiting_job: None,
            takes_only_idle: false,
            is_guaranteed,
            owed_levels,
        }
    }

    /// The claim of a gang for workers above its `min`. Only a quota gives a right to those, and no priority.
    #[must_use]
    pub fn of_quota(tree: &QueueTree, queue: usize, asked: InUse) -> Self {
        Self::new(tree, queue, 0, asked)
    }

    /// The same claim with the rights that it has in this tree. A stop in a queue above it can create some.
    #[must_use]
    pub fn judged_again(&self, tree: &QueueTree) -> Self {
        let is_guaranteed = tree.guaranteed(self.queue, &self.asked) > 0;
        Self { is_guaranteed, owed_levels: tree.owed_levels(self.queue, &self.asked), ..self.clone() }
    }

    /// Whether more queues owe it what they borrow than the `other` one.
    #[must_use]
    pub fn reaches_beyond(&self, other: &Self) -> bool {
        self.owed_levels > other.owed_levels
    }

    /// Whether it fits in the quota of its queue, so that some others have to give back what they borrow.
    #[must_use]
    pub fn is_owed(&self) -> bool {
        self.owed_levels != 0
    }

    /// Whether it fits in the quotas on its path below the lowest queue that includes the holder too.
    #[must_use]
    pub fn is_owed_by(&self, tree: &QueueTree, holder: usize) -> bool {
        let level = tree.apart(self.queue, holder).count().checked_sub(1);
        level.is_some_and(|level| self.owed_levels & (1 << level) != 0)
    }

    /// Whether it may preempt the tasks of this queue with this priority that nothing protects.
    #[must_use]
    pub fn outranks(&self, tree: &QueueTree, holder: usize, priority: u8) -> bool {
        (priority < self.priority && tree.shares_priorities(self.queue, holder))
            || (self.is_owed() && self.is_owed_by(tree, holder))
    }

    /// Whether it may preempt this attempt unless a quota protects that.
    #[must_use]
    pub fn has_right_to(&self, tree: &QueueTree, holder: Holder<'_>) -> bool {
        if holder.is_shielded {
            self.is_owed_by(tree, holder.queue)
        } else {
            self.outranks(tree, holder.queue, holder.priority)
        }
    }

    /// Whether it may preempt this attempt.
    #[must_use]
    pub fn may_take(&self, tree: &QueueTree, holder: Holder<'_>) -> bool {
        self.has_right_to(tree, holder) && !self.is_kept_from(tree, holder)
    }

    /// Whether a gang may take its spare back from this attempt. One with a higher priority or within its quota
    /// has not borrowed the spare, but taken it. So has shielded work of another namespace.
    #[must_use]
    pub fn may_recall(&self, tree: &QueueTree, holder: Holder<'_>) -> bool {
        let has_taken = if tree.shares_priorities(self.queue, holder.queue) {
            holder.priority > self.priority
        } else {
            holder.is_shielded
        };
        !has_taken && !self.is_kept_from(tree, holder)
    }

    /// Whether the log accepts such a preemption. Older entries include some between queues that only have
    /// the quota of a queue above both. The scheduler plans none, because each would preempt the other.
    #[must_use]
    pub fn is_accepted(&self, tree: &QueueTree, holder: Holder<'_>) -> bool {
        self.may_take(tree, holder)
            || (self.is_guaranteed && holder.queue != self.queue && !self.is_kept_from(tree, holder))
    }

    /// Whether a quota protects the attempt. Its request counts too, because it would preempt with that.
    fn is_kept_from(&self, tree: &QueueTree, holder: Holder<'_>) -> bool {
        [holder.in_use, holder.asked].into_iter().any(|task| tree.protects(holder.queue, self.queue, task))
    }
}
