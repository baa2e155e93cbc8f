//! What to tell the user of a task whose grace period has ended before its save.

use muster_model::jobs::attempt::{PEER_GRACE_MS, QUICK_GRACE_MS};
use muster_model::values::duration::Millis;

/// A grace period that ended before the task did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GraceOver {
    pub grace_ms: u64,
    /// `checkpoint.grace`. A drain, a notice or the end of another rank can leave less time. All other stops
    /// give the whole of it, or none.
    pub wanted_ms: u64,
    /// A drain or a notice has set a time by which the task must be gone.
    pub has_deadline: bool,
}

impl GraceOver {
    /// The line for a task that committed nothing after the request to stop, and saves on its own.
    #[must_use]
    pub fn without_a_save(self) -> String {
        let then = "committed no checkpoint after the request to stop";
        match self.cut() {
            Some(cut) => format!("the task {then}: {cut}"),
            None => format!(
                "the task {then}, and still ran when its grace period of {} ended; if a save takes longer, set \
                 a longer `checkpoint.grace`",
                Millis(self.grace_ms)
            ),
        }
    }

    /// The end of a sentence about a save that was not finished.
    pub(crate) fn hint(self) -> String {
        self.cut().unwrap_or_else(|| {
            let grace = Millis(self.grace_ms);
            format!("its grace period of {grace} was too short: set a longer `checkpoint.grace`")
        })
    }

    /// How much time the stop has left and why, if it is less than the grace period.
    fn cut(self) -> Option<String> {
        let left = Millis(if self.grace_ms < 1_000 { self.grace_ms } else { self.grace_ms / 1_000 * 1_000 });
        // A rank can also fail long before the deadline of a notice.
        let is_for_peer = !self.has_deadline || [PEER_GRACE_MS, QUICK_GRACE_MS].contains(&self.grace_ms);
        (self.grace_ms < self.wanted_ms).then(|| {
            if is_for_peer {
                format!("another rank of the gang failed or was lost, so this one was stopped within {left}")
            } else {
                format!(
                    "the drain or the notice left it only {left} to save, and `checkpoint.grace` is {}",
                    Millis(self.wanted_ms)
                )
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_grace_period_names_its_cause() {
        for (grace_ms, has_deadline, cause) in [
            (PEER_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (PEER_GRACE_MS, true, "another rank of the gang failed or was lost"),
            (QUICK_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (20_400, true, "the drain or the notice left it only 20s"),
            // A preemption, the end of a time slice, or a cancel.
            (60_000, false, "set a longer `checkpoint.grace`"),
            (60_000, true, "set a longer `checkpoint.grace`"),
        ] {
            let over = GraceOver { grace_ms, wanted_ms: 60_000, has_deadline };
            for line in [over.hint(), over.without_a_save()] {
                assert!(line.contains(cause), "{line}");
            }
        }
    }
}
