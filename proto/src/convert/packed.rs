//! Core types in the `bytes` fields of messages.

use muster_format::{Decode, Encode, Format, Kind, Unreadable};
use serde::{Serialize, de::DeserializeOwned};

/// The bytes have an unknown format or contain another type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unreadable message: {0}")]
pub struct BadBytes(Unreadable);

/// Encodes a value in a format that its receiver reads.
#[must_use]
pub fn pack<T: Encode + Serialize>(format: Format, value: &T) -> bytes::Bytes {
    format.encode(Kind::Message, value).into()
}

/// Decodes a value of any format.
///
/// # Errors
/// [`BadBytes`].
pub fn unpack<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Result<T, BadBytes> {
    muster_format::decode(Kind::Message, bytes).map_err(BadBytes)
}
