//! The values in the records of the journal: an attempt, and its result.

use super::stored;
use muster_format::{Decode, Encode, Read, Reader, TAGGED, Writer};
use serde::de::DeserializeOwned;

/// Begins each value. Positional ones have no version, but begin with a number that is never written so.
const MARK: [u8; 3] = [0x80, 0, TAGGED];

pub(crate) fn encode(value: &impl Encode) -> Vec<u8> {
    Writer::append(MARK.to_vec(), value)
}

pub(crate) fn decode<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Read<T> {
    bytes.strip_prefix(&MARK).map_or_else(|| stored::value(bytes), Reader::whole)
}

/// Like [`decode`], for a pair whose second part an earlier release has not written.
pub(crate) fn decode_pair<A, B>(bytes: &[u8]) -> Read<(A, B)>
where
    A: Decode + DeserializeOwned,
    B: Decode + DeserializeOwned + Default,
{
    bytes.strip_prefix(&MARK).map_or_else(|| stored::pair(bytes), Reader::whole)
}
