//! Compares each layout with what postcard makes of openraft's own type.
//!
//! The two are equal for the version of openraft that defined the layouts. Once openraft changes a
//! type, remove its comparison here: the bytes must not follow openraft, and `raft::golden` guards
//! them.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use super::{DecodeError, Encoded, decode, encode};
use crate::golden::{blob, members};
use crate::types::{Blob, Entry, LogId, Membership, SnapshotMeta, Tokio, Types, Vote};
use muster_golden::variants;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, EntryPayload};
use serde::Serialize;

type C = Types<(), Tokio>;
type Members = openraft::Membership<u64, BasicNode>;
type Payload = EntryPayload<Blob, u64, BasicNode>;
type AppendError = StreamAppendError<C>;
type TransferError = TransferLeaderError<C>;

/// A log ID whose numbers differ from each other and from those of its neighbours.
fn id(number: u64) -> LogId {
    LogId::new_term_index(number, number + 1)
}

fn vote(number: u64, committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term: number, voted_for: number + 1 }, committed }
}

/// Both encodings are equal, and nothing is lost on the way back. The values are compared by their
/// bytes, because not every type can be compared.
fn compare<T: Encoded + Serialize>(value: &T) {
    let theirs = postcard::to_vec(value).expect("openraft's type encodes");
    let ours = encode(value).expect("the layout encodes");
    assert_eq!(ours, theirs, "layout of {}", type_name::<T>());
    let read: T = decode(&ours).expect("the layout decodes");
    assert_eq!(postcard::to_vec(&read).expect("encodes"), theirs, "value of {}", type_name::<T>());
}

#[test]
fn layouts_of_log_ids_and_votes_equal_openraft() {
    compare(&id(301));
    compare(&Some(id(303)));
    compare(&None::<LogId>);
    compare(&(id(305), std::array::from_fn::<u8, 32, _>(|byte| byte as u8)));
    compare(&vote(307, true));
    compare(&vote(309, false));
}

#[test]
fn layouts_of_memberships_equal_openraft() {
    let alone = BTreeMap::from([(7, BasicNode::new("10.0.0.7:7000"))]);
    let alone = Members::new(vec![BTreeSet::from([7])], alone).expect("a member with a node");
    compare(&members());
    compare(&alone);
    compare(&Members::default());
    compare(&Membership::new(Some(id(311)), members()));
    compare(&Membership::default());
}

#[test]
fn layouts_of_entries_equal_openraft() {
    let payloads =
        [Payload::Blank, Payload::Normal(Blob(vec![7_u8; 300].into())), Payload::Membership(members())];
    for (_, payload) in variants!(Payload { Blank, Normal, Membership }, payloads) {
        compare(&payload);
        compare(&Entry::new(id(313), payload));
    }
}

#[test]
fn layouts_of_appends_equal_openraft() {
    let heartbeat = AppendEntriesRequest::<C> {
        vote: vote(315, true),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let entries =
        vec![Entry::new_blank(id(317)), Entry::new_normal(id(319), blob()), Entry::new_blank(id(321))];
    let (prev_log_id, leader_commit) = (Some(id(323)), Some(id(325)));
    compare(&heartbeat);
    compare(&AppendEntriesRequest::<C> { prev_log_id, entries, leader_commit, ..heartbeat });

    let matched: [StreamAppendResult<C>; 2] = [Ok(Some(id(327))), Ok(None)];
    matched.iter().for_each(compare);
    let errors = [AppendError::Conflict(id(329)), AppendError::HigherVote(vote(331, false))];
    for (_, error) in variants!(AppendError { Conflict, HigherVote }, errors) {
        let refused: StreamAppendResult<C> = Err(error);
        compare(&refused);
    }
}

#[test]
fn layouts_of_vote_requests_equal_openraft() {
    let (vote, last_log_id) = (vote(333, false), Some(id(335)));
    compare(&VoteRequest::<C> { vote, last_log_id, leadership_transfer: true });
    compare(&VoteRequest::<C> { vote, last_log_id: None, leadership_transfer: false });
    compare(&VoteResponse::<C> { vote, vote_granted: true, last_log_id });
    compare(&VoteResponse::<C> { vote, vote_granted: false, last_log_id: None });
}

#[test]
fn layouts_of_leadership_transfers_equal_openraft() {
    compare(&TransferLeaderRequest::<C>::new(vote(337, true), 339, Some(id(341))));
    compare(&TransferLeaderRequest::<C>::new(vote(343, true), 345, None));
    let accepted: TransferLeaderResponse<C> = Ok(());
    compare(&accepted);
    let errors = [
        TransferError::VoteChanged { expected: vote(347, true), actual: vote(349, false) },
        TransferError::LogNotFlushed { expected: Some(id(351)), actual: Some(id(353)) },
        TransferError::LogNotFlushed { expected: Some(id(355)), actual: None },
    ];
    for (_, error) in variants!(TransferError { VoteChanged, LogNotFlushed }, errors) {
        let refused: TransferLeaderResponse<C> = Err(error);
        compare(&refused);
    }
}

#[test]
fn layout_of_a_snapshot_head_equals_openraft() {
    let last_membership = Membership::new(Some(id(357)), members());
    compare(&(vote(359, true), SnapshotMeta { last_log_id: Some(id(361)), last_membership }));
    compare(&(vote(363, true), SnapshotMeta::default()));
}

#[test]
fn vote_without_a_candidate_is_refused() {
    let bytes = postcard::to_vec(&(5_u64, None::<u64>, true)).expect("encodes");
    assert!(matches!(decode::<Vote>(&bytes), Err(DecodeError::NoCandidate)));
}

#[test]
fn membership_with_an_unknown_voter_is_refused() {
    let (voters, nodes) = (vec![BTreeSet::from([5_u64])], BTreeMap::<u64, String>::new());
    let bytes = postcard::to_vec(&(voters, nodes)).expect("encodes");
    assert!(matches!(decode::<Members>(&bytes), Err(DecodeError::Membership(_))));
}
