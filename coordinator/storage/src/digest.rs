//! A digest of all rows of the state. It is updated with each row and stored in the same write as
//! the rows.
//!
//! Block checksums find a flipped bit, but not missing rows, as after a log or manifest that ends
//! early. The digest finds them, at every start and before a snapshot is installed. Members that
//! applied the same entries have the same digest (invariant I15). The digest is a sum, so the order
//! of the rows does not matter, and a change costs two hashes instead of a pass over all rows.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};

/// Key for the hashes of row keys, random for each process. Users choose parts of row keys; with a
/// known key, a user could create two row keys with the same hash and so prevent members from
/// starting.
static NAMES: std::sync::LazyLock<RandomState> = std::sync::LazyLock::new(RandomState::new);

/// A hasher for keys that are hashes already.
#[derive(Debug, Default, Clone, Copy)]
pub struct Same(u64);

impl Hasher for Same {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }
    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

/// The digest of a set of rows.
#[derive(Debug, Default, Clone)]
pub struct Digest {
    sum: u128,
    /// What each row adds to the sum, by the hash of its key. This takes 28 to 58 bytes per row and
    /// avoids reading the old row for every change. The value is stored in halves, because a `u128`
    /// with its key would be padded to 32 bytes.
    rows: HashMap<u64, [u64; 2], BuildHasherDefault<Same>>,
}

impl Digest {
    /// Updates the digest for a new value of a row. `None` if the row was deleted.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let name = NAMES.hash_one(key);
        let old = match value {
            Some(value) => {
                let mut hasher = blake3::Hasher::new();
                hasher.update(&(key.len() as u64).to_be_bytes());
                hasher.update(key);
                hasher.update(value);
                let new = wide(&hasher.finalize());
                self.sum = self.sum.wrapping_add(new);
                self.rows.insert(name, halves(new))
            }
            None => self.rows.remove(&name),
        };
        self.sum = self.sum.wrapping_sub(old.map_or(0, whole));
    }

    /// The digest and the number of rows, in the stored format.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        [&self.sum.to_be_bytes()[..], &(self.rows.len() as u64).to_be_bytes()[..]].concat()
    }
}

fn halves(number: u128) -> [u64; 2] {
    #[allow(clippy::cast_possible_truncation)] // the lower half is intended
    [(number >> 64) as u64, number as u64]
}

fn whole([high, low]: [u64; 2]) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

fn wide(hash: &blake3::Hash) -> u128 {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash.as_bytes()[..16]);
    u128::from_be_bytes(bytes)
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}/{}", self.sum, self.rows.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_the_rows_and_not_on_their_history() {
        let mut a = Digest::default();
        a.set(b"k", Some(b"old"));
        a.set(b"gone", Some(b"x"));
        a.set(b"k", Some(b"new"));
        a.set(b"l", Some(b"1"));
        a.set(b"gone", None);
        a.set(b"never", None);
        let mut b = Digest::default();
        b.set(b"l", Some(b"1"));
        b.set(b"k", Some(b"new"));
        assert_eq!(a.bytes(), b.bytes());
        for (key, value) in [(b"k", None), (b"k", Some(&b"old"[..])), (b"m", Some(&b"new"[..]))] {
            let mut other = b.clone();
            other.set(key, value);
            assert_ne!(other.bytes(), b.bytes());
        }
        // The boundary between key and value counts.
        let (mut c, mut d) = (Digest::default(), Digest::default());
        c.set(b"ab", Some(b"c"));
        d.set(b"a", Some(b"bc"));
        assert_ne!(c.bytes(), d.bytes());
    }
}
