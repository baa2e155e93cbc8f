//! Transfers the leadership to another member, on request or before this member stops. The cluster
//! does not have to wait for an election timeout.

use std::time::{Duration, Instant};

use super::Node;
use super::error::MembershipError;
use super::status::{Peer, Role};
use crate::machine::Machine;

/// Maximum number of entries that the successor may lack at the start of a transfer. It receives
/// them while no new entries are accepted, in far less than a heartbeat interval.
const BEHIND_MAX: u64 = 2_000;
/// How long to wait for a successor that lacks more entries.
const CATCH_UP: Duration = Duration::from_secs(3);

/// The old and the new leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    pub from: u64,
    pub to: u64,
    /// Time until this member knew the new leader.
    pub took: Duration,
}

impl<M: Machine> Node<M> {
    /// Transfers the leadership to `to` and waits until another member leads. `None` selects the
    /// member with the most entries.
    ///
    /// A transfer cannot be cancelled: this member accepts no more entries in this term. If the
    /// successor dies at that moment, the others elect a leader as usual.
    ///
    /// # Errors
    /// Those of [`MembershipError`], among them a successor that does not vote or does not respond
    /// within the minimum election timeout.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<Transfer, MembershipError> {
        let from = self.0.config.member;
        let begun = Instant::now();
        if to == Some(from) && self.0.status.borrow().role == Role::Leader {
            return Ok(Transfer { from, to: from, took: Duration::ZERO });
        }
        let changing = self.0.changing.lock().await;
        let to = loop {
            let peers = self.peers().ok_or_else(|| self.not_leader())?;
            let successor = match successor(&peers, from, to) {
                // A new leader has no acknowledgements yet. Running members respond to its first
                // heartbeats.
                Err(MembershipError::Silent { .. } | MembershipError::NoSuccessor)
                    if begun.elapsed() < self.0.config.election.0
                        && peers.iter().any(|peer| peer.voter && peer.id != from) =>
                {
                    tokio::time::sleep(self.0.config.heartbeat / 4).await;
                    continue;
                }
                chosen => chosen?,
            };
            let entries = self.last_index().saturating_sub(successor.matched);
            if entries <= BEHIND_MAX {
                break successor.id;
            }
            if begun.elapsed() > CATCH_UP {
                return Err(MembershipError::Behind { member: successor.id, entries });
            }
            tokio::time::sleep(self.0.config.heartbeat / 4).await;
        };
        let asked = Instant::now();
        self.0
            .raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|error| MembershipError::Fatal { reason: error.to_string() })?;
        drop(changing);
        let mut status = self.0.status.clone();
        let another = status.wait_for(|status| {
            status.role == Role::Stopped || status.leader.as_ref().is_some_and(|(leader, _)| *leader != from)
        });
        let limit = self.0.config.election.1 * 2;
        match tokio::time::timeout(limit, another).await {
            Ok(Ok(status)) => match &status.leader {
                Some((leader, _)) => Ok(Transfer { from, to: *leader, took: asked.elapsed() }),
                None => Err(MembershipError::Fatal { reason: "Raft has stopped".to_owned() }),
            },
            Ok(Err(_)) => Err(MembershipError::Fatal { reason: "Raft has stopped".to_owned() }),
            Err(_) => Err(MembershipError::NotTaken { ms: limit.as_millis() }),
        }
    }

    /// Transfers the leadership before a planned stop, if this member leads and another can take
    /// over.
    pub async fn hand_over(&self) {
        if self.0.status.borrow().role != Role::Leader {
            return;
        }
        // Longer than all steps together. Only a membership change that has lost its majority takes
        // longer, possibly forever.
        let limit = CATCH_UP + self.0.config.election.1 * 2 + Duration::from_secs(1);
        match tokio::time::timeout(limit, self.transfer_leader(None)).await {
            Ok(Ok(Transfer { to, took, .. })) => {
                tracing::info!(to, ms = took.as_millis(), "handed the leadership over");
            }
            // This is the only running member, so no other can take over.
            Ok(Err(MembershipError::NoSuccessor)) => {}
            Ok(Err(error)) => {
                tracing::warn!(
                    %error,
                    "cannot transfer the leadership before the stop; the other members elect a new leader"
                )
            }
            Err(_) => tracing::warn!(
                "a membership change is still in progress, so the leadership is not transferred; the other \
                members elect a new leader"
            ),
        }
    }
}

/// The requested member, or the responding voter with the most entries. If several have the same
/// number, the one with the lowest ID.
fn successor(peers: &[Peer], from: u64, to: Option<u64>) -> Result<Peer, MembershipError> {
    let Some(member) = to else {
        let able = peers.iter().filter(|peer| peer.id != from && peer.voter && peer.alive);
        return able
            .min_by_key(|peer| (u64::MAX - peer.matched, peer.id))
            .copied()
            .ok_or(MembershipError::NoSuccessor);
    };
    let peer = peers.iter().find(|peer| peer.id == member).ok_or(MembershipError::NotAMember { member })?;
    match (peer.voter, peer.alive) {
        (false, _) => Err(MembershipError::NoVote { member }),
        (true, false) => Err(MembershipError::Silent { member }),
        (true, true) => Ok(*peer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_is_the_responding_voter_with_the_most_entries() {
        let peer = |id, voter, alive, matched| Peer { id, voter, alive, matched };
        let peers = [
            peer(1, true, true, 90),
            peer(2, true, true, 80),
            peer(3, true, false, 99),
            peer(4, false, true, 99),
            peer(5, true, true, 80),
        ];
        let chosen = |to| successor(&peers, 1, to).map(|peer| peer.id);
        assert_eq!(chosen(None).ok(), Some(2));
        assert_eq!(chosen(Some(5)).ok(), Some(5));
        assert!(matches!(chosen(Some(3)), Err(MembershipError::Silent { member: 3 })));
        assert!(matches!(chosen(Some(4)), Err(MembershipError::NoVote { member: 4 })));
        assert!(matches!(chosen(Some(9)), Err(MembershipError::NotAMember { member: 9 })));
        assert!(matches!(successor(&peers[2..4], 1, None), Err(MembershipError::NoSuccessor)));
    }
}
