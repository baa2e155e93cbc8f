//! What a waiting task may take from running ones: those with a lower priority, and those that use the
//! quota of its queue. No task can take what another queue uses of its own quota.

use super::in_use::InUse;
use super::tree::{QueueTree, ROOT};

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
        Self { queue, priority, asked, taker: None, is_guaranteed, owed_levels }
    }

    /// Whether it fits in the quota of its queue, so that some others have to give back what they borrow.
    #[must_use]
    pub fn is_owed(&self) -> bool {
        self.is_guaranteed || self.owed_levels != 0
    }

    /// Whether it fits in the quotas on its path below the lowest queue that includes the holder too.
    fn is_owed_by(&self, tree: &QueueTree, holder: usize) -> bool {
        let apart = tree.path(self.queue).take_while(|at| tree.path(holder).all(|other| other != *at));
        let Some((level, top)) = apart.enumerate().last() else { return false };
        self.owed_levels & (1 << level) != 0 || (self.is_guaranteed && tree.parent(top) == ROOT)
    }

    /// Whether it may preempt a task of this queue with this priority.
    #[must_use]
    pub fn may_take(&self, tree: &QueueTree, holder: usize, priority: u8) -> bool {
        let may_want = priority < self.priority || (self.is_owed() && self.is_owed_by(tree, holder));
        may_want && self.finds_surplus(tree, holder)
    }

    /// Whether the log accepts such a preemption. Older entries include some between queues that only have
    /// the quota of a queue above both. The scheduler plans none, because each would preempt the other.
    #[must_use]
    pub fn is_accepted(&self, tree: &QueueTree, holder: usize, priority: u8) -> bool {
        self.may_take(tree, holder, priority)
            || (self.is_guaranteed && holder != self.queue && self.finds_surplus(tree, holder))
    }

    fn finds_surplus(&self, tree: &QueueTree, holder: usize) -> bool {
        tree.surplus(holder, self.queue, &self.asked) != Some(0)
    }
}
