//! The layout of openraft's types on the disk and between members.
//!
//! postcard writes positions, not names: a field that openraft adds to a type would change what
//! released members and their disks hold. So each type is converted to a struct or enum of this
//! module, and only those are encoded. A type that openraft changes no longer compiles or no longer
//! equals its comparison in `tests.rs`; its conversion then gives the new field a value.

mod append;
mod entry;
mod id;
mod membership;
mod snapshot;
#[cfg(test)]
mod tests;
mod transfer;
mod vote;

use muster_format::stored::WriteError;
use openraft::errors::MembershipError;
use openraft::vote::leader_id_std::CommittedLeaderId;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The leader in openraft's log IDs: a term has one leader at most, so it is the term.
type Leader = CommittedLeaderId<u64>;

/// A value of openraft that is stored or sent.
pub trait Encoded: Sized {
    /// The layout to write. It borrows the batches of entries.
    type Written<'a>: Serialize
    where
        Self: 'a;
    /// The layout to read, with the same bytes.
    type Read: DeserializeOwned;

    /// This value in its layout.
    fn to_layout(&self) -> Self::Written<'_>;

    /// The value that a layout holds.
    ///
    /// # Errors
    /// A value that openraft does not allow.
    fn from_layout(read: Self::Read) -> Result<Self, DecodeError>;
}

/// Why bytes are not a value of openraft.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Postcard(#[from] muster_format::stored::ReadError),
    #[error("a vote has no candidate")]
    NoCandidate,
    #[error("invalid membership: {0}")]
    Membership(#[from] MembershipError<u64>),
}

/// The bytes of a value.
///
/// # Errors
/// Those of postcard.
pub fn encode<T: Encoded>(value: &T) -> Result<Vec<u8>, WriteError> {
    postcard::to_vec(&value.to_layout())
}

/// Adds the bytes of a value to `bytes`.
///
/// # Errors
/// Those of postcard.
pub fn append_to<T: Encoded>(mut bytes: Vec<u8>, value: &T) -> Result<Vec<u8>, WriteError> {
    postcard::to_extend(&value.to_layout(), &mut bytes)?;
    Ok(bytes)
}

/// Reads a value.
///
/// # Errors
/// Bytes of another type, a value that openraft does not allow.
pub fn decode<T: Encoded>(bytes: &[u8]) -> Result<T, DecodeError> {
    T::from_layout(postcard::from_bytes(bytes)?)
}
