//! What a waiting task may take from running ones: those with a lower priority, and those that use the
//! quota of its queue. No task can take what another queue uses of its own quota.

use super::in_use::InUse;
use super::tree::QueueTree;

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
    /// Whether it fits in the quota of its queue, so that others have to give back what they borrow.
    is_owed: bool,
}

impl Claim {
    #[must_use]
    pub fn new(tree: &QueueTree, queue: usize, priority: u8, asked: InUse) -> Self {
        let is_owed = tree.guaranteed(queue, &asked) > 0;
        Self { queue, priority, asked, taker: None, is_owed }
    }

    /// Whether it fits in the quota of its queue.
    #[must_use]
    pub fn is_owed(&self) -> bool {
        self.is_owed
    }

    /// Whether it may preempt a task of this queue with this priority.
    #[must_use]
    pub fn may_take(&self, tree: &QueueTree, holder: usize, priority: u8) -> bool {
        let may_want = priority < self.priority || (self.is_owed && holder != self.queue);
        may_want && tree.surplus(holder, self.queue, &self.asked) != Some(0)
    }
}
