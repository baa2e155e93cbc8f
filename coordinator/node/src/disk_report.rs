//! Reports to the leader whether this member's disk is full. [`muster_storage::disk_space`] evaluates the
//! reports.

use crate::peers::{Leadership, Peers};
use muster_proto::member::ReportRequest;
use muster_storage::disk_space::Room;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between reports. The leader ignores reports that are older than 10 s.
const EVERY: Duration = Duration::from_secs(1);
/// Timeout of a report.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Sends reports until the member stops.
pub async fn run(member: u64, room: Room, peers: Peers, leadership: watch::Receiver<Leadership>) {
    let mut reported = false;
    while leadership.has_changed().is_ok() {
        tokio::time::sleep(EVERY).await;
        let leader = leadership.borrow().leader.clone();
        let full = room.is_full();
        // No report has the same effect as "not full", so only a full disk and its recovery are
        // reported.
        let Some((_, address)) = leader.filter(|(id, _)| *id != member && (full || reported)) else {
            continue;
        };
        let Ok(mut peer) = peers.at(&address) else { continue };
        let call = peer.report(ReportRequest { member, disk_full: full, certificates: Vec::new() });
        if matches!(tokio::time::timeout(ANSWER_WITHIN, call).await, Ok(Ok(_))) {
            reported = full;
        }
    }
}
