//! Encodes the values of the state's rows: a version byte, then postcard. A row of another version
//! stops the member, because its layout cannot be guessed.

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;

/// The version that this binary reads and writes.
const VERSION: u8 = 2;
/// Maximum size of a row that is copied out of the buffer. A larger row takes the buffer with it.
const COPIED_MAX: usize = 1024;

thread_local! {
    /// Rows are encoded here, because a copy is cheaper than a vector that grows several times.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Appends to a vector. `postcard::to_extend` passes each byte through an iterator, which is slow in a
/// crate that is optimised for size.
struct Appender(Vec<u8>);

impl Flavor for Appender {
    type Output = Vec<u8>;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most numbers have one byte.
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}

/// The bytes of a value.
///
/// # Panics
/// Never for the types of the core: their serialization cannot fail.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    finish(postcard::serialize_with_flavor(value, Appender(begin())).expect("rows always serialise"))
}

fn begin() -> Vec<u8> {
    let mut buffer = BUFFER.take();
    buffer.clear();
    buffer.push(VERSION);
    buffer
}

fn finish(buffer: Vec<u8>) -> Vec<u8> {
    if buffer.len() > COPIED_MAX {
        return buffer;
    }
    let row = buffer.clone();
    BUFFER.set(buffer);
    row
}

/// The value in `bytes`.
///
/// # Errors
/// A description of why the bytes are not such a value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(|error| error.to_string()),
        Some((version, _)) => {
            Err(format!("written in version {version}, but this binary supports {VERSION}"))
        }
        None => Err("empty".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_contains_nothing_of_earlier_rows() {
        for length in [100, 3, 2 * COPIED_MAX, 5, 0] {
            let text = "x".repeat(length);
            assert_eq!(Ok(encode(&text)), postcard::to_extend(&text, vec![VERSION]));
        }
    }

    #[test]
    fn row_of_another_version_is_refused() {
        assert_eq!(decode::<u32>(&encode(&7_u32)), Ok(7));
        let newer = VERSION + 1;
        let reason = format!("written in version {newer}, but this binary supports {VERSION}");
        assert_eq!(decode::<u32>(&[newer, 1]), Err(reason));
        assert_eq!(decode::<u32>(&[]), Err("empty".into()));
    }
}
