//! Requests to become the leader and their replies.

use openraft::AsyncRuntime;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest};
use serde::{Deserialize, Serialize};

use super::id::{LogId, Vote};
use super::{DecodeError, Encoded};
use crate::machine::Answer;
use crate::types::Types;

/// The leader's request to its successor.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    from: Vote,
    to: u64,
    /// What the successor's log must contain.
    last: Option<LogId>,
}

impl<A: Answer, R: AsyncRuntime> Encoded for TransferLeaderRequest<Types<A, R>> {
    type Written<'a> = Transfer;
    type Read = Transfer;

    fn to_layout(&self) -> Transfer {
        Transfer {
            from: self.from_leader().to_layout(),
            to: *self.to_node_id(),
            last: self.last_log_id().map(|id| id.to_layout()),
        }
    }

    fn from_layout(Transfer { from, to, last }: Transfer) -> Result<Self, DecodeError> {
        Ok(Self::new(Encoded::from_layout(from)?, to, Encoded::from_layout(last)?))
    }
}

/// Why the successor does not start an election.
#[derive(Debug, Serialize, Deserialize)]
pub enum TransferError {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl<A: Answer, R: AsyncRuntime> Encoded for Result<(), TransferLeaderError<Types<A, R>>> {
    type Written<'a> = Result<(), TransferError>;
    type Read = Result<(), TransferError>;

    fn to_layout(&self) -> Result<(), TransferError> {
        match self {
            Ok(()) => Ok(()),
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Err(TransferError::VoteChanged { expected: expected.to_layout(), actual: actual.to_layout() })
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Err(TransferError::LogNotFlushed {
                    expected: expected.to_layout(),
                    actual: actual.to_layout(),
                })
            }
        }
    }

    fn from_layout(read: Result<(), TransferError>) -> Result<Self, DecodeError> {
        Ok(match read {
            Ok(()) => Ok(()),
            Err(TransferError::VoteChanged { expected, actual }) => Err(TransferLeaderError::VoteChanged {
                expected: Encoded::from_layout(expected)?,
                actual: Encoded::from_layout(actual)?,
            }),
            Err(TransferError::LogNotFlushed { expected, actual }) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: Encoded::from_layout(expected)?,
                    actual: Encoded::from_layout(actual)?,
                })
            }
        })
    }
}
