//! The positional layout of 0.1.0 and 0.2.0: postcard of the `serde` derives. It is frozen, so a later
//! field or variant of a released type has `#[serde(skip)]`, and is called *added*. Stored data and
//! hashes need this module for ever.

use crate::{Encode, Writer};
use serde::Serialize;
use std::convert::Infallible;

/// Why postcard cannot write a value into memory.
pub type WriteError = postcard::SerializerError<Infallible, Infallible>;
/// Why postcard cannot read a value from memory.
pub type ReadError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Appends a value without its added fields.
///
/// # Panics
/// The value has an added variant. The cluster version keeps those from this format.
pub fn append<T: Serialize + ?Sized>(mut bytes: Vec<u8>, value: &T) -> Vec<u8> {
    postcard::to_extend(value, &mut bytes).expect("a released variant");
    bytes
}

/// The bytes from which a stored hash is computed. They are those of 0.2.0 until an added field is set.
pub fn hashed<T: Encode + Serialize>(value: &T) -> Vec<u8> {
    let tagged = Writer::of(Vec::with_capacity(256), value);
    let (has_added, mut bytes) = (tagged.has_added, tagged.into_bytes());
    if has_added {
        return bytes;
    }
    bytes.clear();
    append(bytes, value)
}
