//! The values of the state's rows. A row of a newer format stops the member.

use muster_format::{Decode, Kind};
use serde::de::DeserializeOwned;

pub use muster_format::encode;

/// The value in `bytes`.
///
/// # Errors
/// A description of why the bytes are not such a value.
pub fn decode<T: Decode + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    muster_format::decode(Kind::Row, bytes).map_err(|error| error.to_string())
}
