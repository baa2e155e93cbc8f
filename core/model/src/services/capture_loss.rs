//! The record of captured requests that never became a version. It outlives the gateway that has lost them.

use crate::time::Wall;
use muster_format::Stored;

/// Number of IDs that are kept to recognise a repeated loss.
const RECENT_MAX: usize = 64;

/// Requests that one gateway has lost.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct CaptureLoss {
    /// Random. A gateway repeats a loss until a member has confirmed it.
    pub id: u64,
    pub count: u64,
    pub why: String,
}

/// All losses of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct LostCaptures {
    pub count: u64,
    /// When the first and the last loss were recorded.
    pub first: Wall,
    pub last: Wall,
    /// The cause of the last one.
    pub why: String,
    pub recent: Vec<u64>,
}

impl LostCaptures {
    /// Counts a loss, unless it is a repetition.
    pub fn add(&mut self, loss: CaptureLoss, now: Wall) {
        if self.recent.contains(&loss.id) {
            return;
        }
        if self.recent.is_empty() {
            self.first = now;
        } else if self.recent.len() >= RECENT_MAX {
            self.recent.remove(0);
        }
        self.recent.push(loss.id);
        self.count = self.count.saturating_add(loss.count);
        self.last = now;
        self.why = loss.why;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capture_loss_counts_once() {
        let mut all = LostCaptures::default();
        for (id, ms) in [(1, 10), (2, 20), (1, 30)] {
            all.add(CaptureLoss { id, count: 3, why: "down".to_owned() }, Wall(ms));
        }
        assert_eq!((all.count, all.first, all.last), (6, Wall(10), Wall(20)));
    }
}
