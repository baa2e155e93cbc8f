//! The loop in which the leader removes unused copies of downloads from the store.

use crate::core_machine::CoreMachine;
use crate::store::Store;
use muster_raft::{Node, Role};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// Delay of the first run after a start.
const FIRST: Duration = Duration::from_secs(60);
/// Interval between runs, which need a list for each file.
const EVERY: Duration = Duration::from_secs(12 * 3_600);
/// Interval between checks whether a run is due and this member leads.
const LOOK: Duration = Duration::from_secs(1);

/// Runs until the member stops.
pub async fn run(node: Node<CoreMachine>, store: Store) {
    let mut due = Instant::now() + FIRST;
    while node.status().borrow().role != Role::Stopped {
        tokio::time::sleep(LOOK).await;
        if Instant::now() < due || !node.leads_undisputed() {
            continue;
        }
        due = Instant::now() + EVERY;
        if let Err(error) = muster_store::outside::remove_unused_copies(&store, SystemTime::now()).await {
            tracing::warn!(%error, "cannot remove unused copies of downloads from the object store");
        }
    }
}
