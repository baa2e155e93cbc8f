//! Log entries. `B` is the encoded batch: borrowed to write it, owned to read it.

use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};

use super::id::LogId;
use super::membership::Membership;
use super::{DecodeError, Encoded, Leader};
use crate::types::Blob;

#[derive(Debug, Serialize, Deserialize)]
pub struct Entry<B> {
    log_id: LogId,
    payload: Payload<B>,
}

/// What an entry carries.
#[derive(Debug, Serialize, Deserialize)]
pub enum Payload<B> {
    /// The first entry of a leader.
    Blank,
    Normal(B),
    Membership(Membership),
}

impl Encoded for EntryPayload<Blob, u64, BasicNode> {
    type Written<'a> = Payload<&'a Blob>;
    type Read = Payload<Blob>;

    fn to_layout(&self) -> Payload<&Blob> {
        match self {
            Self::Blank => Payload::Blank,
            Self::Normal(batch) => Payload::Normal(batch),
            Self::Membership(membership) => Payload::Membership(membership.to_layout()),
        }
    }

    fn from_layout(read: Payload<Blob>) -> Result<Self, DecodeError> {
        Ok(match read {
            Payload::Blank => Self::Blank,
            Payload::Normal(batch) => Self::Normal(batch),
            Payload::Membership(membership) => Self::Membership(Encoded::from_layout(membership)?),
        })
    }
}

impl Encoded for openraft::Entry<Leader, EntryPayload<Blob, u64, BasicNode>> {
    type Written<'a> = Entry<&'a Blob>;
    type Read = Entry<Blob>;

    fn to_layout(&self) -> Entry<&Blob> {
        let Self { log_id, payload } = self;
        Entry { log_id: log_id.to_layout(), payload: payload.to_layout() }
    }

    fn from_layout(Entry { log_id, payload }: Entry<Blob>) -> Result<Self, DecodeError> {
        Ok(Self { log_id: Encoded::from_layout(log_id)?, payload: Encoded::from_layout(payload)? })
    }
}
