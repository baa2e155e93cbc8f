//! `SpecBytes`: the encoding of a resolved job in messages, in the log and on disk. It consists of
//! a version byte and the job, compressed with lz4. An array of a million indices
//! takes a few hundred bytes, and 100,000 explicit tasks about a megabyte.

use crate::stored;
use muster_format::Stored;
use muster_format::{Kind, Reader, TAGGED, Unreadable, Writer};
use serde::{Deserialize, Serialize};

use crate::jobs::job_spec::JobSpec;

/// Maximum size of the decoded data in bytes. No valid job is nearly as large, so a larger length
/// in the data is wrong.
const DECODED_BYTES: usize = 512 << 20;

/// An encoded [`JobSpec`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
#[serde(transparent)]
pub struct SpecBytes(#[serde(with = "as_bytes")] pub Vec<u8>);

/// Why an encoded job is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecBytesError {
    /// There is no data.
    #[error("the specification is empty")]
    Empty,
    /// The data has an unsupported version.
    #[error("the specification has version {0}; this program reads versions up to {TAGGED}")]
    Version(u8),
    /// The stated length is above the limit for a job.
    #[error("the specification would have {0} bytes; the maximum is {DECODED_BYTES}")]
    TooLarge(usize),
    /// The data is not valid lz4.
    #[error("the specification cannot be decompressed")]
    Compression,
    /// The data is not a job.
    #[error("the specification cannot be decoded: {0}")]
    Encoding(#[from] Unreadable),
    /// References in the job do not exist.
    #[error("the specification is inconsistent")]
    Unsound,
}

impl SpecBytes {
    /// Encodes a job.
    #[must_use]
    pub fn encode(spec: &JobSpec) -> Self {
        Self::compressed(TAGGED, &Writer::append(Vec::with_capacity(256), spec))
    }

    pub(crate) fn compressed(version: u8, plain: &[u8]) -> Self {
        let mut bytes = vec![version];
        bytes.extend(lz4_flex::block::compress_prepend_size(plain));
        Self(bytes)
    }

    /// Decodes the job and checks that it is sound.
    ///
    /// # Errors
    /// The data was not created by `encode`. Never panics.
    pub fn decode(&self) -> Result<JobSpec, SpecBytesError> {
        let (&version, rest) = self.0.split_first().ok_or(SpecBytesError::Empty)?;
        if version != TAGGED && version != Kind::Message as u8 {
            return Err(SpecBytesError::Version(version));
        }
        let (size, data) =
            lz4_flex::block::uncompressed_size(rest).map_err(|_| SpecBytesError::Compression)?;
        // lz4 compresses by at most 255 to 1. This check prevents a large allocation for a small
        // message.
        if size > DECODED_BYTES || size / 256 > data.len() {
            return Err(SpecBytesError::TooLarge(size));
        }
        let plain = lz4_flex::block::decompress(data, size).map_err(|_| SpecBytesError::Compression)?;
        let mut spec: JobSpec =
            if version == TAGGED { Reader::whole(&plain)? } else { stored::job::read(&plain)? };
        // The job stays in memory, so release the unused capacity that decoding left for up to
        // twice as many tasks.
        spec.tasks.shrink_to_fit();
        if spec.is_sound() { Ok(spec) } else { Err(SpecBytesError::Unsound) }
    }
}

impl std::fmt::Debug for SpecBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SpecBytes({} bytes)", self.0.len())
    }
}

/// Serializes a vector of bytes as one byte string instead of a sequence of numbers.
mod as_bytes {
    use serde::{Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        struct V;
        impl<'de> de::Visitor<'de> for V {
            type Value = Vec<u8>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: de::Error>(self, v: &[u8]) -> Result<Vec<u8>, E> {
                Ok(v.to_vec())
            }
            fn visit_byte_buf<E: de::Error>(self, v: Vec<u8>) -> Result<Vec<u8>, E> {
                Ok(v)
            }
            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<u8>, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = seq.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes)
            }
        }
        deserializer.deserialize_byte_buf(V)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases compress the same job, and compare the results.
    #[test]
    fn compression_gives_the_bytes_of_the_last_release() {
        let plain: String = (0..300).map(|number| format!("task-{} ", number * number % 97)).collect();
        let hash = blake3::hash(&SpecBytes::compressed(2, plain.as_bytes()).0);
        assert_eq!(hash.to_string(), "92a976bdea5f4e3fc557c5708a826e216d9fbb0a9639861699c67c9518124da7");
    }

    #[test]
    fn spec_bytes_reject_invalid_data() {
        assert_eq!(SpecBytes(vec![]).decode(), Err(SpecBytesError::Empty));
        assert_eq!(SpecBytes(vec![9, 1, 2]).decode(), Err(SpecBytesError::Version(9)));
        assert_eq!(SpecBytes(vec![1, 1, 2]).decode(), Err(SpecBytesError::Compression));
        let mut bomb = vec![1];
        bomb.extend(u32::MAX.to_le_bytes());
        bomb.extend([0; 8]);
        assert!(matches!(SpecBytes(bomb).decode(), Err(SpecBytesError::TooLarge(_))));
        let mut noise = vec![1];
        noise.extend(lz4_flex::block::compress_prepend_size(&[255; 40]));
        assert!(matches!(SpecBytes(noise).decode(), Err(SpecBytesError::Encoding(_))));
    }
}
