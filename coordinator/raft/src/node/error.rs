//! Errors of a member: at start, for proposals, for reads and for membership changes.

use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};

use crate::comparison::Verdict;
use crate::machine::Answer;
use crate::types::{Tokio, Types};
use muster_storage::StorageError;

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("invalid Raft timing: {0}")]
    Config(#[from] openraft::ConfigError),
    #[error("cannot start Raft: {reason}")]
    Raft { reason: String },
    #[error("cannot start a thread: {0}")]
    Thread(#[source] std::io::Error),
}

/// ID and address of the leader, to which callers are redirected. `None` if unknown.
pub type Leader = Option<(u64, String)>;

/// Why a proposal was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was proposed. Retry at `leader`.
    #[error("this member does not lead")]
    NotLeader { leader: Leader },
    /// The leader changed during the proposal, which may or may not be committed. Repeat it with
    /// the same request ID.
    #[error("the leader changed during the request, so it is unknown whether the change was made")]
    Unknown { leader: Leader },
    #[error("a log entry of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge { bytes: usize, limit: usize },
    /// This member has stopped permanently, after a disk failure or a shutdown.
    #[error("this member stopped: {reason}")]
    Fatal { reason: String },
}

/// Why a linearizable read is not possible now.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    #[error("this member does not lead")]
    NotLeader { leader: Leader },
    #[error("no leader is known")]
    NoLeader,
    #[error("the leader does not answer: {reason}")]
    LeaderUnreachable { reason: String },
    #[error("no majority answers")]
    NoQuorum,
    #[error("the state of this member is in doubt")]
    InDoubt(Verdict),
    #[error("this member stopped: {reason}")]
    Fatal { reason: String },
}

/// Why a membership change fails.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("this member does not lead")]
    NotLeader { leader: Leader },
    #[error("the cluster has already been created")]
    Bootstrapped,
    #[error("the cluster has no member {member}")]
    NotAMember { member: u64 },
    #[error("member {member} is the only member; a cluster needs at least one")]
    LastVoter { member: u64 },
    #[error("without member {member}, {voters} would vote, but only {alive} answer now; {needed} are needed")]
    LosesMajority { member: u64, voters: usize, alive: usize, needed: usize },
    #[error("{voters} members would remain, and the cluster would stop if {} fails", next(*.voters))]
    NoSpare { member: u64, voters: usize, spare: usize },
    #[error("member {member} is the leader: another member must become leader before it can be removed")]
    Leads { member: u64 },
    #[error("member {member} is not a voter, so it cannot lead")]
    NoVote { member: u64 },
    #[error("member {member} does not answer")]
    Silent { member: u64 },
    #[error("no other member can become the leader: none answers")]
    NoSuccessor,
    #[error("member {member} is {entries} log entries behind the leader")]
    Behind { member: u64, entries: u64 },
    #[error("no other member became leader within {ms} ms")]
    NotTaken { ms: u128 },
    #[error("refused: {reason}")]
    Refused { reason: String },
    #[error("this member stopped: {reason}")]
    Fatal { reason: String },
}

/// The member whose failure stops a cluster of `voters` without a spare one. If there are more than two,
/// others have already failed.
fn next(voters: usize) -> &'static str {
    if voters == 2 { "either" } else { "another one" }
}

impl MembershipError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::NotAMember { .. } => Some("`muster cluster status` lists the members"),
            Self::LastVoter { .. } => Some("add another member first: `muster cluster add ADDRESS`"),
            Self::LosesMajority { .. } => Some(
                "start the member that does not answer, or replace it first: `muster cluster add ADDRESS --replace ID`",
            ),
            Self::NoSpare { .. } => {
                Some("add a member first: `muster cluster add ADDRESS`; or remove it anyway with --force")
            }
            Self::NoVote { .. } | Self::Behind { .. } => {
                Some("wait until `muster cluster status` shows the member as follower")
            }
            Self::Silent { .. } => Some("start that member, or choose another one"),
            Self::NoSuccessor => Some("start another member, or add one: `muster cluster add ADDRESS`"),
            Self::NotTaken { .. } => Some("check the leader with `muster cluster status`, then try again"),
            Self::NotLeader { .. }
            | Self::Bootstrapped
            | Self::Leads { .. }
            | Self::Refused { .. }
            | Self::Fatal { .. } => None,
        }
    }
}

pub(super) fn leader<A: Answer>(to: ForwardToLeader<Types<A, Tokio>>) -> Leader {
    Some((to.leader_id?, to.leader_node?.addr))
}

pub(super) fn membership<A: Answer>(
    error: RaftError<Types<A, Tokio>, ClientWriteError<Types<A, Tokio>>>,
) -> MembershipError {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
        ) => MembershipError::NotLeader { leader: leader(to) },
        RaftError::APIError(error) => MembershipError::Refused { reason: error.to_string() },
        RaftError::Fatal(error) => MembershipError::Fatal { reason: error.to_string() },
    }
}
