//! The key of a file in the manifest of a checkpoint or of its results: an object, or a range of a pack.
//!
//! ```text
//! checkpoints/7/0/0/99/500/rank-0/NAME                      an object of its own
//! checkpoints/7/0/0/99/500/rank-0/pack-NAME.START-END-SIZE  the bytes START..END of a pack with SIZE bytes
//! ```
//!
//! A client passes either to a member and gets the file, so it needs to know nothing of packs. Code that removes or
//! copies objects must use [`FileKey::object`].

use super::pack::PACK_BYTES_MAX;
use std::fmt;
use std::ops::Range;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileKey<'a> {
    /// The key in the store.
    pub object: &'a str,
    /// `None` if the file is the whole object.
    pub packed: Option<PackRange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackRange {
    pub range: Range<u64>,
    pub pack_bytes: u64,
}

impl<'a> FileKey<'a> {
    /// A key without a valid range is that of an object.
    #[must_use]
    pub fn parse(key: &'a str) -> Self {
        let packed = key.rsplit_once('.').and_then(|(object, end)| Some((object, PackRange::parse(end)?)));
        match packed {
            Some((object, packed)) => Self { object, packed: Some(packed) },
            None => Self { object: key, packed: None },
        }
    }
}

impl PackRange {
    fn parse(text: &str) -> Option<Self> {
        let (start, rest) = text.split_once('-')?;
        let (end, size) = rest.split_once('-')?;
        let range: Range<u64> = start.parse().ok()?..end.parse().ok()?;
        let pack_bytes: u64 = size.parse().ok()?;
        let is_valid = !range.is_empty() && range.end <= pack_bytes && pack_bytes <= PACK_BYTES_MAX as u64;
        is_valid.then_some(Self { range, pack_bytes })
    }
}

impl fmt::Display for FileKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.object)?;
        match &self.packed {
            Some(PackRange { range, pack_bytes }) => write!(f, ".{}-{}-{pack_bytes}", range.start, range.end),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_key_names_a_range_of_a_pack() {
        let text = "c/rank-0.v2/pack-ab.84-89-92";
        let packed = Some(PackRange { range: 84..89, pack_bytes: 92 });
        assert_eq!(FileKey::parse(text), FileKey { object: "c/rank-0.v2/pack-ab", packed });
        assert_eq!(FileKey::parse(text).to_string(), text);
    }

    #[test]
    fn file_key_without_a_valid_range_is_an_object() {
        for key in
            ["c/rank-0/ab", "c/rank-0.v2/ab", "c/rank-0.json", "p.9-8-10", "p.1-11-10", "p.1-2-999999999"]
        {
            assert_eq!(FileKey::parse(key), FileKey { object: key, packed: None });
        }
    }
}
