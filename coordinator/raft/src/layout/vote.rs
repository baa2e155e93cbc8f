//! Requests for a vote and their replies. Pre-votes have the same layout.

use openraft::{AsyncRuntime, raft};
use serde::{Deserialize, Serialize};

use super::id::{LogId, Vote};
use super::{DecodeError, Encoded};
use crate::machine::Answer;
use crate::types::Types;

/// A candidate's request.
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    vote: Vote,
    /// The end of the candidate's log.
    last: Option<LogId>,
    /// The leader asked for this election.
    transfer: bool,
}

impl<A: Answer, R: AsyncRuntime> Encoded for raft::VoteRequest<Types<A, R>> {
    type Written<'a> = VoteRequest;
    type Read = VoteRequest;

    fn to_layout(&self) -> VoteRequest {
        let Self { vote, last_log_id, leadership_transfer } = self;
        VoteRequest { vote: vote.to_layout(), last: last_log_id.to_layout(), transfer: *leadership_transfer }
    }

    fn from_layout(VoteRequest { vote, last, transfer }: VoteRequest) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: Encoded::from_layout(vote)?,
            last_log_id: Encoded::from_layout(last)?,
            leadership_transfer: transfer,
        })
    }
}

/// A member's reply.
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteReply {
    /// The member's vote after the request.
    vote: Vote,
    granted: bool,
    /// The end of the member's log.
    last: Option<LogId>,
}

impl<A: Answer, R: AsyncRuntime> Encoded for raft::VoteResponse<Types<A, R>> {
    type Written<'a> = VoteReply;
    type Read = VoteReply;

    fn to_layout(&self) -> VoteReply {
        let Self { vote, vote_granted, last_log_id } = self;
        VoteReply { vote: vote.to_layout(), granted: *vote_granted, last: last_log_id.to_layout() }
    }

    fn from_layout(VoteReply { vote, granted, last }: VoteReply) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: Encoded::from_layout(vote)?,
            vote_granted: granted,
            last_log_id: Encoded::from_layout(last)?,
        })
    }
}
