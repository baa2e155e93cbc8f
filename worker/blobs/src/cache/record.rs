//! What the cache knows about a complete tree without reading its list. The file is written last.

use super::changes::ENTRY_COST;
use super::listing::Listing;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::CHUNK_BYTES;
use std::collections::HashSet;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "record";
/// A sample of this size rarely misses a twentieth of a tree.
const SAMPLE_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// The size of its own layer.
    pub bytes: u64,
    /// The tree over which that lies.
    pub parent: Option<BlobId>,
    /// Whether a view can show it.
    pub is_mountable: bool,
    pub sample: Sample,
}

/// Some chunks of a tree, drawn by their hashes and weighted by their cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sample {
    /// The cost of all chunks.
    cost: u64,
    keys: Vec<u64>,
}

impl Record {
    pub fn write(&self, top: &Path) -> io::Result<()> {
        let parent = self.parent.map_or_else(|| "none".to_owned(), |id| id.to_string());
        let keys: Vec<String> = self.sample.keys.iter().map(u64::to_string).collect();
        let Self { bytes, is_mountable, sample: Sample { cost, .. }, .. } = self;
        fs::write(top.join(FILE), format!("{bytes} {parent} {is_mountable} {cost} {}\n", keys.join(" ")))
    }

    /// `None` for an incomplete tree, and for one of 0.6.0.
    pub fn read(top: &Path) -> Option<Self> {
        let text = fs::read_to_string(top.join(FILE)).ok()?;
        let mut words = text.strip_suffix('\n')?.split_whitespace();
        let bytes = words.next()?.parse().ok()?;
        let parent = match words.next()? {
            "none" => None,
            id => Some(id.parse().ok()?),
        };
        let is_mountable = words.next()?.parse().ok()?;
        let cost = words.next()?.parse().ok()?;
        let keys = words.map(|key| key.parse().ok()).collect::<Option<_>>()?;
        Some(Self { bytes, parent, is_mountable, sample: Sample { cost, keys } })
    }

    /// Makes the tree incomplete for the next agent.
    pub fn remove(top: &Path) {
        // Otherwise that agent finds the damage itself.
        let _ = fs::remove_file(top.join(FILE));
    }
}

impl Sample {
    pub fn of(listing: &Listing) -> Self {
        let mut drawn: Vec<(u64, u64)> = Vec::new();
        let mut all = 0;
        for shown in listing.shown() {
            let cost = shown.entry.size().min(CHUNK_BYTES as u64) + ENTRY_COST;
            all += cost * shown.entry.chunks().len() as u64;
            drawn.extend(shown.entry.chunks().iter().map(key_of).map(|key| (key / cost, key)));
        }
        drawn.sort_unstable();
        drawn.dedup();
        Self { cost: all, keys: drawn.into_iter().take(SAMPLE_MAX).map(|(_, key)| key).collect() }
    }

    /// Estimates the cost of the chunks that its tree shares with one that has these `keys`.
    pub fn shared(&self, keys: &HashSet<u64>) -> u64 {
        let found = self.keys.iter().filter(|key| keys.contains(*key)).count() as u64;
        (self.cost * found).checked_div(self.keys.len() as u64).unwrap_or(0)
    }
}

/// The keys of all chunks, for [`Sample::shared`].
pub(super) fn keys_of(listing: &Listing) -> HashSet<u64> {
    listing.shown().flat_map(|shown| shown.entry.chunks()).map(key_of).collect()
}

fn key_of(id: &BlobId) -> u64 {
    u64::from_le_bytes(*id.0.first_chunk().expect("a hash has 32 bytes"))
}
