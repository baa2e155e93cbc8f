//! Memberships.

use std::collections::{BTreeMap, BTreeSet};

use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use super::id::LogId;
use super::{DecodeError, Encoded, Leader};

#[derive(Debug, Serialize, Deserialize)]
pub struct Membership {
    /// The voters; two sets during a change.
    voters: Vec<BTreeSet<u64>>,
    /// All members, learners too.
    nodes: BTreeMap<u64, Node>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Node {
    address: String,
}

impl Encoded for openraft::Membership<u64, BasicNode> {
    type Written<'a> = Membership;
    type Read = Membership;

    fn to_layout(&self) -> Membership {
        let node = |BasicNode { addr }: &BasicNode| Node { address: addr.clone() };
        let nodes = self.nodes().map(|(id, of)| (*id, node(of))).collect();
        Membership { voters: self.get_joint_config().clone(), nodes }
    }

    fn from_layout(Membership { voters, nodes }: Membership) -> Result<Self, DecodeError> {
        let nodes = nodes.into_iter().map(|(id, Node { address })| (id, BasicNode { addr: address }));
        Ok(Self::new(voters, nodes.collect::<BTreeMap<_, _>>())?)
    }
}

/// A membership and its position in the log.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl Encoded for openraft::StoredMembership<Leader, u64, BasicNode> {
    type Written<'a> = StoredMembership;
    type Read = StoredMembership;

    fn to_layout(&self) -> StoredMembership {
        StoredMembership { log_id: self.log_id().to_layout(), membership: self.membership().to_layout() }
    }

    fn from_layout(StoredMembership { log_id, membership }: StoredMembership) -> Result<Self, DecodeError> {
        Ok(Self::new(Encoded::from_layout(log_id)?, Encoded::from_layout(membership)?))
    }
}
