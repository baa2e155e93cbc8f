//! The head of a snapshot that a leader sends. The reply is a vote.

use openraft::BasicNode;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::SnapshotMeta;
use serde::{Deserialize, Serialize};

use super::id::{LogId, Vote};
use super::membership::StoredMembership;
use super::{DecodeError, Encoded, Leader};

/// The leader's vote and what the snapshot contains.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotHead {
    vote: Vote,
    last: Option<LogId>,
    membership: StoredMembership,
    /// Written empty and ignored when read: older versions of openraft had a snapshot ID here.
    reserved: String,
}

impl Encoded for (openraft::Vote<LeaderId<u64, u64>>, SnapshotMeta<Leader, u64, BasicNode>) {
    type Written<'a> = SnapshotHead;
    type Read = SnapshotHead;

    fn to_layout(&self) -> SnapshotHead {
        let (vote, SnapshotMeta { last_log_id, last_membership }) = self;
        SnapshotHead {
            vote: vote.to_layout(),
            last: last_log_id.to_layout(),
            membership: last_membership.to_layout(),
            reserved: String::new(),
        }
    }

    fn from_layout(read: SnapshotHead) -> Result<Self, DecodeError> {
        let SnapshotHead { vote, last, membership, reserved: _ } = read;
        let meta = SnapshotMeta {
            last_log_id: Encoded::from_layout(last)?,
            last_membership: Encoded::from_layout(membership)?,
        };
        Ok((Encoded::from_layout(vote)?, meta))
    }
}
