//! Stops the clocks of a leader while no majority answers it.
//!
//! A leader keeps its role until another member is elected, which needs a majority too. Until then it
//! can confirm no heartbeat of a worker, so their silence has another cause. The time counts like one
//! without a leader.

use super::thread::{LeaderHandle, ToLeader};
use crate::core_machine::CoreMachine;
use muster_raft::{Node, Role};
use muster_storage::util::clock::{TermClock, boot_ms};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two looks.
const LOOK: Duration = Duration::from_millis(250);
/// Time without an answer of a majority after which it is missing, ms. Longer than an election
/// timeout, and much shorter than the lease of a worker.
const MISSING_MS: u64 = 2_000;

/// A change of the majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// No majority has answered for this time, ms. Repeated at each look.
    Lost(u64),
    /// A majority answers again, after this time, ms.
    Returned(u64),
}

/// What this member knows about its majority.
#[derive(Debug, Default)]
struct Watch {
    /// Boot time at which this member began to lead, ms. `None` if it does not lead.
    leads_since: Option<u64>,
    /// Boot time of the last answer before the majority was missing, ms.
    missing_since: Option<u64>,
}

impl Watch {
    /// `silent`: how long no majority has answered, ms. `None` if this member does not lead.
    fn look(&mut self, now: u64, silent: Option<u64>) -> Option<Change> {
        let Some(silent) = silent else {
            *self = Self::default();
            return None;
        };
        // A new leader has no answers yet.
        let leads_since = *self.leads_since.get_or_insert(now);
        let silent = silent.min(now.saturating_sub(leads_since));
        if silent >= MISSING_MS {
            self.missing_since.get_or_insert(now.saturating_sub(silent));
            return Some(Change::Lost(silent));
        }
        self.missing_since.take().map(|since| Change::Returned(now.saturating_sub(since)))
    }
}

/// Watches the majority until the member stops.
pub async fn run(node: Node<CoreMachine>, clock: Arc<TermClock>, leader: LeaderHandle) {
    let mut watch = Watch::default();
    while node.status().borrow().role != Role::Stopped {
        tokio::time::sleep(LOOK).await;
        let silent = node.majority_silence();
        let silent = silent.map(|silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX));
        match watch.look(boot_ms(), silent) {
            Some(Change::Lost(silent)) => {
                clock.stop(silent);
                leader.send(ToLeader::MajorityLost);
            }
            Some(Change::Returned(away_ms)) => {
                clock.resume();
                leader.send(ToLeader::MajorityReturned { away_ms });
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_majority_is_found_and_its_return_has_the_duration() {
        let mut watch = Watch::default();
        for (now, silent, expected) in [
            (10_000, None, None),
            // Elected, and no member has answered yet.
            (10_250, Some(u64::MAX), None),
            (10_500, Some(100), None),
            (20_000, Some(MISSING_MS - 1), None),
            (20_001, Some(MISSING_MS), Some(Change::Lost(MISSING_MS))),
            (30_001, Some(MISSING_MS + 10_000), Some(Change::Lost(MISSING_MS + 10_000))),
            (32_001, Some(50), Some(Change::Returned(MISSING_MS + 12_000))),
            (32_251, Some(100), None),
            (40_000, Some(5_000), Some(Change::Lost(5_000))),
            // Another member leads.
            (40_250, None, None),
            (50_000, Some(0), None),
        ] {
            assert_eq!(watch.look(now, silent), expected, "at {now}");
        }
    }
}
