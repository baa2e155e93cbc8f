//! Log IDs and votes.

use openraft::impls::leader_id_std::LeaderId;
use serde::{Deserialize, Serialize};

use super::{DecodeError, Encoded, Leader};
use crate::log_format::Hash;

/// A position in the log.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogId {
    term: u64,
    index: u64,
}

impl Encoded for openraft::LogId<Leader> {
    type Written<'a> = LogId;
    type Read = LogId;

    fn to_layout(&self) -> LogId {
        let Self { leader_id: Leader { term }, index } = *self;
        LogId { term, index }
    }

    fn from_layout(LogId { term, index }: LogId) -> Result<Self, DecodeError> {
        Ok(Self { leader_id: Leader { term }, index })
    }
}

impl Encoded for Option<openraft::LogId<Leader>> {
    type Written<'a> = Option<LogId>;
    type Read = Option<LogId>;

    fn to_layout(&self) -> Option<LogId> {
        self.as_ref().map(|id| id.to_layout())
    }

    fn from_layout(read: Option<LogId>) -> Result<Self, DecodeError> {
        read.map(openraft::LogId::from_layout).transpose()
    }
}

/// The last purged log ID, with the hash of its record.
impl Encoded for (openraft::LogId<Leader>, Hash) {
    type Written<'a> = (LogId, Hash);
    type Read = (LogId, Hash);

    fn to_layout(&self) -> (LogId, Hash) {
        (self.0.to_layout(), self.1)
    }

    fn from_layout((id, hash): (LogId, Hash)) -> Result<Self, DecodeError> {
        Ok((Encoded::from_layout(id)?, hash))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Vote {
    term: u64,
    /// Always set. It is an option because it was one when openraft defined these bytes.
    candidate: Option<u64>,
    committed: bool,
}

impl Encoded for openraft::Vote<LeaderId<u64, u64>> {
    type Written<'a> = Vote;
    type Read = Vote;

    fn to_layout(&self) -> Vote {
        let Self { leader_id: LeaderId { term, voted_for }, committed } = *self;
        Vote { term, candidate: Some(voted_for), committed }
    }

    fn from_layout(Vote { term, candidate, committed }: Vote) -> Result<Self, DecodeError> {
        let voted_for = candidate.ok_or(DecodeError::NoCandidate)?;
        Ok(Self { leader_id: LeaderId { term, voted_for }, committed })
    }
}
