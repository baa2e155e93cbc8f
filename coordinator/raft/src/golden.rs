//! Golden bytes of openraft's types in the layout in which a member stores or sends them: votes,
//! log IDs, memberships, entries and messages. They stay the same when openraft changes a type.

use crate::layout::{self, Encoded};
use crate::log_format::{self, NO_HASH};
use crate::machine;
use crate::types::{Blob, Entry, LogId, Membership, SnapshotMeta, Tokio, Types, Vote};
use muster_format::Kind;
use muster_format::stored::append;
use muster_golden::{Codec, Golden, variants};
use muster_model::command::{Batch, Command};
use muster_model::time::{Stamp, Tick, Wall};
use openraft::BasicNode;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use std::collections::{BTreeMap, BTreeSet};

type C = Types<(), Tokio>;
type Payload = openraft::EntryPayload<Blob, u64, BasicNode>;
type AppendError = StreamAppendError<C>;
type TransferError = TransferLeaderError<C>;

/// The index of the sampled entry, which its record is checked against.
const INDEX: u64 = 1_001;

fn open(family: &str) -> Golden {
    Golden::open(family)
}

/// The layout of a type of openraft.
fn codec<T: Encoded>() -> Codec<T> {
    Codec {
        encode: |value| layout::encode(value).expect("encodes"),
        decode: |bytes| layout::decode(bytes).map_err(|error| error.to_string()),
    }
}

fn leader() -> LeaderId<u64, u64> {
    LeaderId { term: 301, voted_for: 302 }
}

fn log_id(index: u64) -> LogId {
    LogId::new(RaftLeaderId::to_committed(&leader()), index)
}

fn vote() -> Vote {
    Vote { leader_id: leader(), committed: true }
}

/// Two voters, of a change that is under way, and a learner.
pub(crate) fn members() -> openraft::Membership<u64, BasicNode> {
    let node = |id: u64| (id, BasicNode::new(format!("10.0.0.{id}:7000")));
    let voters = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
    openraft::Membership::new(voters, BTreeMap::from([node(1), node(2), node(3)])).expect("all have a node")
}

fn membership() -> Membership {
    Membership::new(Some(log_id(303)), members())
}

fn batch() -> Batch {
    Batch { stamp: Stamp { wall: Wall(304), tick: Tick(305) }, commands: vec![Command::Settle] }
}

pub(crate) fn blob() -> Blob {
    Blob(append(vec![Kind::Message as u8], &batch()).into())
}

#[test]
fn golden_encoding_of_the_raft_log() {
    let mut golden = open("raft_log");
    let stored_batch = Codec::<Batch> {
        encode: |batch| append(vec![Kind::Message as u8], batch),
        decode: |bytes| machine::decode(bytes).map_err(|error| error.to_string()),
    };
    golden.coded("batch", &batch(), &stored_batch);
    let payloads = [Payload::Blank, Payload::Normal(blob()), Payload::Membership(members())];
    golden.coded_variants("payload", &variants!(Payload { Blank, Normal, Membership }, payloads), &codec());
    let stored_entry = Codec::<Entry> {
        encode: |entry| log_format::encode(entry, &NO_HASH).expect("encodes").0,
        decode: |bytes| match log_format::decode(INDEX, bytes) {
            Ok(record) => Ok(record.entry),
            Err(error) => Err(error.to_string()),
        },
    };
    golden.coded("record", &Entry::new_normal(log_id(INDEX), blob()), &stored_entry);
    golden.bytes("record_key", &log_format::key(INDEX));
    golden.coded("vote", &vote(), &codec());
    golden.coded("committed", &Some(log_id(311)), &codec());
    golden.coded("purged", &(log_id(312), [0xaa_u8; 32]), &codec());
    golden.coded("applied", &log_id(313), &codec());
    golden.coded("membership", &membership(), &codec());
    golden.finish();
}

#[test]
fn golden_encoding_of_messages_between_members() {
    let mut golden = open("raft_message");
    let append = AppendEntriesRequest::<C> {
        vote: vote(),
        prev_log_id: Some(log_id(321)),
        entries: vec![Entry::new_blank(log_id(322)), Entry::new_normal(log_id(323), blob())],
        leader_commit: Some(log_id(324)),
    };
    golden.coded("append", &append, &codec());
    let appended: StreamAppendResult<C> = Ok(Some(log_id(325)));
    golden.coded("append_reply", &appended, &codec());
    let errors = [AppendError::Conflict(log_id(326)), AppendError::HigherVote(vote())];
    let errors: Vec<(&str, StreamAppendResult<C>)> = variants!(AppendError { Conflict, HigherVote }, errors)
        .into_iter()
        .map(|(name, error)| (name, Err(error)))
        .collect();
    golden.coded_variants("append_reply", &errors, &codec());

    let asked = VoteRequest::<C> { vote: vote(), last_log_id: Some(log_id(331)), leadership_transfer: true };
    golden.coded("vote", &asked, &codec());
    let answered = VoteResponse::<C> { vote: vote(), vote_granted: true, last_log_id: Some(log_id(332)) };
    golden.coded("vote_reply", &answered, &codec());

    golden.coded("transfer", &TransferLeaderRequest::<C>::new(vote(), 333, Some(log_id(334))), &codec());
    let transferred: TransferLeaderResponse<C> = Ok(());
    golden.coded("transfer_reply", &transferred, &codec());
    let refusals = [
        TransferError::VoteChanged { expected: vote(), actual: Vote { committed: false, ..vote() } },
        TransferError::LogNotFlushed { expected: Some(log_id(335)), actual: Some(log_id(336)) },
    ];
    let refusals: Vec<(&str, TransferLeaderResponse<C>)> =
        variants!(TransferError { VoteChanged, LogNotFlushed }, refusals)
            .into_iter()
            .map(|(name, error)| (name, Err(error)))
            .collect();
    golden.coded_variants("transfer_reply", &refusals, &codec());

    let meta = SnapshotMeta { last_log_id: Some(log_id(337)), last_membership: membership() };
    golden.coded("snapshot_head", &(vote(), meta), &codec());
    golden.finish();
}

#[test]
fn fuzz_raft_message() {
    fn read<T: Encoded>(bytes: &[u8]) -> String {
        muster_fuzz::result(layout::decode::<T>(bytes))
    }
    muster_fuzz::Fuzz::new("raft_message").golden("raft_message").golden("raft_log").run(|bytes| {
        let requests = [
            read::<AppendEntriesRequest<C>>(bytes),
            read::<VoteRequest<C>>(bytes),
            read::<TransferLeaderRequest<C>>(bytes),
            read::<(Vote, SnapshotMeta)>(bytes),
        ];
        let answers = [read::<StreamAppendResult<C>>(bytes), read::<VoteResponse<C>>(bytes)];
        format!("{requests:?} {answers:?}").replace('"', "")
    });
}
