//! The save of an attempt that is asked to stop: what limits its time, and why it was not stored.
//!
//! ```text
//! signal ── grace ──▶ ── only while the task writes a save ──▶ SIGTERM ── upload ──▶ deadline
//! ```

use crate::jobs::job_spec::{StopSpec, TaskCommon};
use muster_format::Stored;

/// Longest time from the signal of a stop to the end of a save, for a task without its own grace, ms.
pub const SAVE_GRACE_MAX_MS: u64 = 300_000;

impl TaskCommon {
    /// Whether the user has chosen the grace. Otherwise it is extended while the task writes a save.
    #[must_use]
    pub fn has_own_grace(&self) -> bool {
        let grace_ms = self.uncut_grace_ms.map_or(self.stop.grace_ms, u64::from);
        self.stop.has_stated_grace || grace_ms != StopSpec::default().grace_ms
    }

    /// Longest time from the signal of a stop to the end of a save, ms.
    #[must_use]
    pub fn longest_grace_ms(&self) -> u64 {
        if self.has_own_grace() { self.stop.grace_ms } else { SAVE_GRACE_MAX_MS }
    }
}

/// What ends the extension of a grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum GraceLimit {
    /// [`SAVE_GRACE_MAX_MS`].
    Longest,
    /// The deadline of a notice or a drain.
    Deadline,
    /// The `--max-grace` of the queue, after the time limit.
    MaxGrace,
    /// An operator has reserved the worker.
    Reservation,
    /// The worker is the spare of a gang.
    Spare,
    /// No attempt could resume from the save.
    Useless,
}

/// Why the last save of an attempt is no complete checkpoint, as its worker knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum UnsavedCause {
    StoreUnreachable,
    /// The store answers, but is full or denies access.
    StoreRefuses,
    SlowUpload,
    CoordinatorsAway,
    /// The other ranks have not stored the same save.
    OtherRanks,
    /// The program ended in the middle of the save.
    Cut,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_is_extended_only_if_the_user_has_not_chosen_it() {
        for (grace_ms, has_stated_grace, uncut_grace_ms, expected) in [
            (10_000, false, None, SAVE_GRACE_MAX_MS),
            (10_000, true, None, 10_000),
            (3_000, false, None, 3_000),
            (2_000, false, Some(10_000), SAVE_GRACE_MAX_MS),
            (2_000, false, Some(5_000), 2_000),
        ] {
            let stop = StopSpec { grace_ms, has_stated_grace, ..StopSpec::default() };
            let common = TaskCommon { stop, uncut_grace_ms, ..TaskCommon::default() };
            assert_eq!(common.longest_grace_ms(), expected, "{stop:?} {uncut_grace_ms:?}");
        }
    }
}
