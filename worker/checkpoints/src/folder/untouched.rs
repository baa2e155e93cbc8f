//! Shows that a rank has no part of a save of rank 0, although it has failed before it could say so.

use super::history::History;
use super::tracker::Tracker;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time for which the looks have seen a rank run without any write to its folder, ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UntouchedSpan {
    from_ms: i64,
    until_ms: i64,
}

impl UntouchedSpan {
    /// The span after a look. `running_ms`: its time, if the rank is running and has not been told to stop.
    pub fn after_look(before: Option<Self>, tracker: &Tracker, running_ms: Option<i64>) -> Option<Self> {
        // A new directory may be the beginning of a save, and an earlier attempt may have saved.
        let is_untouched = tracker.rank > 0
            && tracker.changed == 0
            && tracker.history == History::default()
            && tracker.now.tree.keys().all(|path| tracker.start.contains_key(path));
        let longer = running_ms
            .map(|until_ms| Self { from_ms: before.map_or(until_ms, |span| span.from_ms), until_ms });
        longer.or(before).filter(|_| is_untouched)
    }

    /// Whether the rank has run for `lag` after a save that ended at this time. What was before the first
    /// look does not count: the rank may have died while no agent ran.
    pub fn outlasts(self, ended_ms: i64, lag: Duration) -> bool {
        let lived_ms = self.until_ms.saturating_sub(ended_ms.max(self.from_ms));
        u128::try_from(lived_ms).is_ok_and(|lived_ms| lived_ms >= lag.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_rank_has_no_part_only_if_it_was_seen_to_run_long_after_the_save() {
        let outlasts =
            |from_ms, until_ms| UntouchedSpan { from_ms, until_ms }.outlasts(3_000, Duration::from_secs(5));
        assert!(outlasts(0, 11_000));
        assert!(!outlasts(0, 7_999), "it may have died just before its own write");
        assert!(!outlasts(0, 2_000), "it has died before the save");
        assert!(!outlasts(60_000, 60_100), "a new agent has found it dead");
    }
}
