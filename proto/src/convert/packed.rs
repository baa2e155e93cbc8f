//! Core types in the `bytes` fields of messages.

use muster_format::{Decode, Encode, Format, Kind, Reader, Unreadable, Writer};
use serde::{Serialize, de::DeserializeOwned};

/// The bytes have an unknown format or contain another type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unreadable message: {0}")]
pub struct BadBytes(pub Unreadable);

/// Encodes a value in a format that its receiver reads.
#[must_use]
pub fn pack<T: Encode + Serialize>(format: Format, value: &T) -> bytes::Bytes {
    format.encode(Kind::Message, value).into()
}

/// Encodes a value that has no positional layout, and so needs no version byte.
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

/// Decodes a value of any format.
///
/// # Errors
/// [`BadBytes`].
pub fn unpack<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Result<T, BadBytes> {
    muster_format::decode(Kind::Message, bytes).map_err(BadBytes)
}
