//! The journal of an agent of 0.2.0, and errors in version 2 of the shim's protocol.

use muster_format::{Decode, Encode, Format, Read, Reader, TAGGED, Unreadable, Writer, compat::append};
use serde::{Serialize, de::DeserializeOwned};

/// Begins a tagged record. Positional ones have no version, but begin with a number that is never written so.
const MARK: [u8; 3] = [0x80, 0, TAGGED];

pub(crate) fn write_record(format: Format, value: &(impl Encode + Serialize)) -> Vec<u8> {
    match format {
        Format::Tagged => Writer::append(MARK.to_vec(), value),
        Format::Positional => append(Vec::new(), value),
    }
}

pub(crate) fn read_record<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Read<T> {
    bytes
        .strip_prefix(&MARK)
        .map_or_else(|| postcard::from_bytes(bytes).map_err(Unreadable::new), Reader::whole)
}

/// Reads a record whose second part 0.1.0 has not written.
pub(crate) fn read_pair<A, B>(bytes: &[u8]) -> Read<(A, B)>
where
    A: Decode + DeserializeOwned,
    B: Decode + DeserializeOwned + Default,
{
    read_record(bytes).or_else(|error| match postcard::take_from_bytes(bytes) {
        Ok((first, [])) => Ok((first, B::default())),
        _ => Err(error),
    })
}

/// The number of a kernel's error, which a shim sends as text. Only its end counts, which is never a user's.
pub(crate) fn shim_errno(error: &str) -> Option<i32> {
    error.strip_suffix(')')?.rsplit_once("(os error ")?.1.parse().ok()
}
