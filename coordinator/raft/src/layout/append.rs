//! Append requests and their replies.

use openraft::AsyncRuntime;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use serde::{Deserialize, Serialize, Serializer};

use super::entry::Entry;
use super::id::{LogId, Vote};
use super::{DecodeError, Encoded, Leader};
use crate::machine::Answer;
use crate::types::{self, Blob, Types};

/// Entries for a follower. `E` is a list of them.
#[derive(Debug, Serialize, Deserialize)]
pub struct Append<E> {
    vote: Vote,
    /// The entry before the first of these.
    previous: Option<LogId>,
    entries: E,
    committed: Option<LogId>,
}

/// Entries to write. Each is converted when it is encoded, without a second list.
#[derive(Debug)]
pub struct Entries<'a>(&'a [types::Entry]);

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|entry| entry.to_layout()))
    }
}

impl<A: Answer, R: AsyncRuntime> Encoded for AppendEntriesRequest<Types<A, R>> {
    type Written<'a> = Append<Entries<'a>>;
    type Read = Append<Vec<Entry<Blob>>>;

    fn to_layout(&self) -> Append<Entries<'_>> {
        let Self { vote, prev_log_id, entries, leader_commit } = self;
        Append {
            vote: vote.to_layout(),
            previous: prev_log_id.to_layout(),
            entries: Entries(entries),
            committed: leader_commit.to_layout(),
        }
    }

    fn from_layout(read: Append<Vec<Entry<Blob>>>) -> Result<Self, DecodeError> {
        let Append { vote, previous, entries, committed } = read;
        let entries = entries.into_iter().map(types::Entry::from_layout);
        Ok(Self {
            vote: Encoded::from_layout(vote)?,
            prev_log_id: Encoded::from_layout(previous)?,
            entries: entries.collect::<Result<Vec<_>, DecodeError>>()?,
            leader_commit: Encoded::from_layout(committed)?,
        })
    }
}

/// Why a follower does not take the entries.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendError {
    /// The follower has a different entry at this position.
    Conflict(LogId),
    HigherVote(Vote),
}

/// The reply: the last entry that the follower has in common with the leader.
impl<A: Answer, R: AsyncRuntime> Encoded
    for Result<Option<openraft::LogId<Leader>>, StreamAppendError<Types<A, R>>>
{
    type Written<'a> = Result<Option<LogId>, AppendError>;
    type Read = Result<Option<LogId>, AppendError>;

    fn to_layout(&self) -> Result<Option<LogId>, AppendError> {
        match self {
            Ok(matched) => Ok(matched.to_layout()),
            Err(StreamAppendError::Conflict(id)) => Err(AppendError::Conflict(id.to_layout())),
            Err(StreamAppendError::HigherVote(vote)) => Err(AppendError::HigherVote(vote.to_layout())),
        }
    }

    fn from_layout(read: Result<Option<LogId>, AppendError>) -> Result<Self, DecodeError> {
        Ok(match read {
            Ok(matched) => Ok(Encoded::from_layout(matched)?),
            Err(AppendError::Conflict(id)) => Err(StreamAppendError::Conflict(Encoded::from_layout(id)?)),
            Err(AppendError::HigherVote(vote)) => {
                Err(StreamAppendError::HigherVote(Encoded::from_layout(vote)?))
            }
        })
    }
}
