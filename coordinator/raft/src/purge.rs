//! Deletes the beginning of the log once a snapshot has it. It replaces openraft's own rule, which
//! keeps a fixed number of entries. If a member needed longer for a snapshot than these entries
//! lasted, it got the next snapshot, and never caught up while the load was steady.
//!
//! The leader keeps the entries that such a member needs next, up to `KEPT_BYTES_MAX`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, Raft, RaftMetrics};
use parking_lot::Mutex;

use crate::machine::Answer;
use crate::types::Types;

/// Interval between checks.
const LOOK: Duration = Duration::from_millis(50);
/// How much the log may grow, in bytes, while the leader keeps it for one member.
const KEPT_BYTES_MAX: u64 = 1 << 30;

/// The members that receive a snapshot from this one, or the entries after it.
#[derive(Debug, Default)]
pub struct CatchingUp(Mutex<BTreeMap<u64, Need>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Need {
    /// The last entry that the member has, or will have after the snapshot.
    from: u64,
    /// The size of all entries that were ever written, when this need was first considered.
    written: Option<u64>,
}

/// What a member knows about the log.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Log {
    /// The last entry in the newest snapshot.
    snapshot: u64,
    last: u64,
    /// The size of all entries that were written since the start.
    written: u64,
    /// On the leader: up to which entry the log of each member equals its own.
    matched: Option<BTreeMap<u64, u64>>,
}

impl CatchingUp {
    /// Keeps the entries after `from`, because a snapshot that ends there is sent to `member`.
    pub fn begin(&self, member: u64, from: u64) {
        self.0.lock().insert(member, Need { from, written: None });
    }

    /// The snapshot did not arrive. The next attempt begins with the newest one.
    pub fn give_up(&self, member: u64) {
        self.0.lock().remove(&member);
    }

    /// The last entry that may be deleted, if `keep` entries before the end of the snapshot remain.
    fn purge_through(&self, log: &Log, keep: u64) -> Option<u64> {
        let through = log.snapshot.checked_sub(keep)?;
        let mut needs = self.0.lock();
        let Some(matched) = &log.matched else {
            needs.clear();
            return Some(through);
        };
        needs.retain(|member, need| {
            // A removed member needs nothing.
            let Some(has) = matched.get(member) else { return false };
            // From here on, the member is like the others: it has what a purge leaves.
            if has.saturating_add(keep) >= log.last {
                return false;
            }
            need.from = need.from.max(*has);
            let grown = log.written.saturating_sub(*need.written.get_or_insert(log.written));
            if grown > KEPT_BYTES_MAX {
                tracing::warn!(
                    member,
                    kept_mib = grown >> 20,
                    "a member is too slow to catch up, and the log is not kept for it any longer; it gets \
                     another snapshot; check its disk and its network"
                );
            }
            grown <= KEPT_BYTES_MAX
        });
        Some(needs.values().map(|need| need.from).fold(through, u64::min))
    }
}

/// The snapshot, the log and the first entry of the log. `None` before the first snapshot.
fn look<A: Answer, R: AsyncRuntime>(metrics: &RaftMetrics<Types<A, R>>, written: u64) -> Option<(Log, u64)> {
    let matched = metrics.replication.as_ref().map(|replication| {
        replication.iter().map(|(id, matched)| (*id, matched.as_ref().map_or(0, |last| last.index))).collect()
    });
    let log = Log {
        snapshot: metrics.snapshot.as_ref()?.index,
        last: metrics.last_log_index.unwrap_or_default(),
        written,
        matched,
    };
    Some((log, metrics.purged.as_ref().map_or(0, |purged| purged.index + 1)))
}

/// Purges the log of `raft` until `raft` stops. `written` counts the bytes of all written entries.
pub async fn run<A: Answer, R: AsyncRuntime, S>(
    raft: Raft<Types<A, R>, S>,
    keep: u64,
    catching_up: Arc<CatchingUp>,
    written: Arc<AtomicU64>,
) where
    S: openraft::storage::RaftStateMachine<Types<A, R>>,
{
    // Each purge syncs the state, so entries are purged in batches.
    let batch = keep.clamp(1, 1_024);
    // openraft purges later if the entries are being sent.
    let mut asked = 0;
    loop {
        Types::<A, R>::sleep(LOOK).await;
        let seen = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            if metrics.running_state.is_err() {
                return;
            }
            look(&metrics, written.load(Ordering::Relaxed))
        };
        let Some((log, begins)) = seen else { continue };
        let Some(through) = catching_up.purge_through(&log, keep) else { continue };
        if through + 1 < begins.max(asked) + batch {
            continue;
        }
        asked = through + 1;
        if raft.trigger().purge_log(through).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(snapshot: u64, last: u64, written: u64, matched: &[(u64, u64)]) -> Log {
        Log { snapshot, last, written, matched: Some(matched.iter().copied().collect()) }
    }

    #[test]
    fn purge_keeps_what_a_member_needs_after_its_snapshot() {
        let members = CatchingUp::default();
        assert_eq!(members.purge_through(&log(3, 4, 0, &[]), 5), None);
        assert_eq!(members.purge_through(&log(100, 110, 0, &[(2, 110), (3, 0)]), 5), Some(95));
        // Member 3 gets the snapshot that ends at 100. Two newer ones are made meanwhile.
        members.begin(3, 100);
        assert_eq!(members.purge_through(&log(200, 210, 0, &[(2, 210), (3, 0)]), 5), Some(100));
        assert_eq!(members.purge_through(&log(300, 310, 0, &[(2, 310), (3, 0)]), 5), Some(100));
        // It has installed the snapshot and receives entries.
        assert_eq!(members.purge_through(&log(300, 310, 0, &[(2, 310), (3, 180)]), 5), Some(180));
        // It has caught up, and is then treated like member 2.
        assert_eq!(members.purge_through(&log(300, 310, 0, &[(2, 310), (3, 306)]), 5), Some(295));
        assert_eq!(members.purge_through(&log(400, 410, 0, &[(2, 410), (3, 306)]), 5), Some(395));
    }

    #[test]
    fn purge_waits_neither_for_removed_members_nor_without_limit() {
        let members = CatchingUp::default();
        members.begin(3, 100);
        assert_eq!(members.purge_through(&log(200, 210, 7, &[(2, 210)]), 5), Some(195), "removed");
        members.begin(3, 100);
        let behind = |written| log(200, 210, written, &[(2, 210), (3, 0)]);
        assert_eq!(members.purge_through(&behind(7), 5), Some(100));
        assert_eq!(members.purge_through(&behind(7 + KEPT_BYTES_MAX), 5), Some(100));
        assert_eq!(members.purge_through(&behind(8 + KEPT_BYTES_MAX), 5), Some(195));
        members.begin(3, 100);
        members.give_up(3);
        assert_eq!(members.purge_through(&behind(0), 5), Some(195));
        // Another member leads, and decides about its own log.
        members.begin(3, 100);
        assert_eq!(members.purge_through(&Log { matched: None, ..behind(0) }, 5), Some(195));
        assert_eq!(members.purge_through(&behind(0), 5), Some(195));
    }
}
