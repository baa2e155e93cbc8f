//! The positional values that earlier releases have written to the journal.

use muster_format::{Read, Unreadable};
use serde::de::DeserializeOwned;

pub(super) fn value<T: DeserializeOwned>(bytes: &[u8]) -> Read<T> {
    postcard::from_bytes(bytes).map_err(Unreadable::new)
}

/// 0.1.0 has written only the first part.
pub(super) fn pair<A: DeserializeOwned, B: DeserializeOwned + Default>(bytes: &[u8]) -> Read<(A, B)> {
    value(bytes).or_else(|error| match postcard::take_from_bytes(bytes) {
        Ok((first, [])) => Ok((first, B::default())),
        _ => Err(error),
    })
}
