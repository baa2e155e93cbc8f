//! Hands the leadership over while the leader's disk is full, so that the cluster still accepts jobs.
//!
//! Only the leader rejects jobs for its own disk. Any other voter with space can therefore take them.
//! If the disks of all voters are full, the leader stays, and jobs are rejected with the reason.

use crate::core_machine::CoreMachine;
use crate::forward::Forward;
use crate::membership::own_events::announce_hand_over;
use muster_raft::{Node, Peer, Role};
use muster_storage::disk_space::Room;
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// Interval between checks.
const EVERY: Duration = Duration::from_millis(500);
/// How long a new leader waits for the reports of the others, which arrive every second. Without them,
/// two members with full disks would hand the leadership to each other.
const REPORTS_WITHIN: Duration = Duration::from_secs(3);

/// Hands the leadership over whenever this member leads with a full disk, until it stops.
pub async fn run(forward: Forward) {
    let (node, room) = (forward.node(), forward.room());
    let mut led: Option<(u64, Instant)> = None;
    let mut announced = 0;
    loop {
        tokio::time::sleep(EVERY).await;
        let (role, term) = {
            let status = node.status();
            let status = status.borrow();
            (status.role, status.term)
        };
        match role {
            Role::Stopped => return,
            Role::Leader => {}
            Role::Learner | Role::Follower | Role::Candidate => continue,
        }
        let since = match led {
            Some((known, since)) if known == term => since,
            _ => led.insert((term, Instant::now())).1,
        };
        if since.elapsed() < REPORTS_WITHIN {
            continue;
        }
        let Some(to) = successor(node, room) else { continue };
        if announced != term {
            announced = term;
            announce_hand_over(&forward, "its disk is full").await;
        }
        match node.transfer_leader(Some(to)).await {
            Ok(done) => {
                tracing::warn!(to = done.to, "disk full; handed the leadership to a member with space");
            }
            Err(error) => tracing::warn!(to, %error, "disk full; cannot hand the leadership over yet"),
        }
    }
}

/// The member to which this leader hands over because of its disk. `None` if its disk has space, if no
/// other voter has any, or if this member does not lead.
#[must_use]
pub fn successor(node: &Node<CoreMachine>, room: &Room) -> Option<u64> {
    if !room.is_full() {
        return None;
    }
    let own = node.status().borrow().member;
    with_space(&node.peers()?, own, |id| room.is_other_full(id))
}

/// The responding voter with space and the most entries. If several have the same number, the one with
/// the lowest ID.
fn with_space(peers: &[Peer], own: u64, is_full: impl Fn(u64) -> bool) -> Option<u64> {
    let able = peers.iter().filter(|peer| peer.id != own && peer.voter && peer.alive && !is_full(peer.id));
    able.max_by_key(|peer| (peer.matched, Reverse(peer.id))).map(|peer| peer.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_handover_selects_a_responding_voter_with_space() {
        let peer = |id, voter, alive, matched| Peer { id, voter, alive, matched };
        let peers = [
            peer(1, true, true, 90),
            peer(2, true, true, 80),
            peer(3, true, true, 85),
            peer(4, true, false, 90),
            peer(5, false, true, 90),
            peer(6, true, true, 80),
        ];
        let to = |full: &[u64]| with_space(&peers, 1, |id| full.contains(&id));
        assert_eq!(to(&[]), Some(3));
        assert_eq!(to(&[3]), Some(2));
        assert_eq!(to(&[2, 3, 6]), None);
    }
}
