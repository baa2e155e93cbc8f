//! Core types in the `bytes` fields of messages.

use muster_format::{Decode, Encode, Kind, Reader, Unreadable, Writer};
use serde::de::DeserializeOwned;

/// The bytes have an unknown format or contain another type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unreadable message: {0}")]
pub struct BadBytes(pub Unreadable);

/// Encodes a value, after the version byte of the format.
#[must_use]
pub fn pack<T: Encode>(value: &T) -> bytes::Bytes {
    muster_format::encode(value).into()
}

/// Encodes a value without a version byte.
#[must_use]
pub fn pack_tagged(value: &dyn Encode) -> bytes::Bytes {
    Writer::append(Vec::new(), value).into()
}

/// Decodes what [`pack_tagged`] has written.
///
/// # Errors
/// The bytes are no such value.
pub fn unpack_tagged<T: Decode>(bytes: &[u8]) -> Result<T, BadBytes> {
    Reader::whole(bytes).map_err(BadBytes)
}

/// Decodes what [`pack`] has written.
///
/// # Errors
/// [`BadBytes`].
pub fn unpack<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Result<T, BadBytes> {
    muster_format::decode(Kind::Message, bytes).map_err(BadBytes)
}
