//! How values are stored and sent: a version byte, then CBOR with a tag for each field (format 3), or
//! the positional layout of earlier releases ([`stored`]).
//!
//! `#[derive(Stored)]` numbers fields and variants in their order, so a new one is the last. After a
//! removed one, `#[stored(tag = N)]` continues with N. `#[stored(skip)]` keeps a field in memory only.
//! `tags.txt` of this crate pins each number, and a test compares it with the source.
//!
//! A field that is zero, false, empty or `None` is *unset*, and is left out. So a value keeps its bytes
//! when its type gets a field, and members with different programs have equal rows. A reader skips
//! unknown fields. An unknown variant, and a missing field that cannot be unset, are errors.

#[cfg(test)]
extern crate self as muster_format;

#[cfg(test)]
mod format_test;
mod reader;
mod standard;
pub mod stored;
mod writer;

pub use muster_format_derive::Stored;
pub use reader::{Decode, Read, Reader, Unreadable};
pub use writer::{Encode, Writer};

use serde::de::DeserializeOwned;

/// The version byte of the tagged format.
pub const TAGGED: u8 = 3;

/// What a value is. Each kind has its own version byte in the positional format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Message = 1,
    Row = 2,
}

/// The version byte and the value.
pub fn encode<T: Encode + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(TAGGED);
    Writer::append(bytes, &value)
}

/// Reads what [`encode`] or an earlier release has written.
///
/// # Errors
/// The format is unknown, or the bytes are no such value.
pub fn decode<T: Decode + DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Read<T> {
    match bytes.split_first() {
        Some((&TAGGED, rest)) => Reader::whole(rest),
        Some((version, rest)) if *version == kind as u8 => {
            postcard::from_bytes(rest).map_err(Unreadable::new)
        }
        Some((version, _)) => Err(Unreadable::format(*version)),
        None => Err(Unreadable::new("the value is empty")),
    }
}
