//! BLAKE3 of a file from the hashes of its segments, which any thread can compute in any order. Each segment is a
//! subtree of BLAKE3, so the result is the ordinary hash. Out of scope: reading the bytes.

use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use muster_model::artifacts::blob::BlobId;
use std::ops::Range;

/// The size of all segments but the last. A range of a download is one segment.
const SEGMENT_BYTES: u64 = crate::limits::PART_BYTES;
const _: () = assert!(SEGMENT_BYTES.is_power_of_two(), "only then is a segment a subtree");

/// The hash of one segment. That of a file's only segment is the hash of the file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentHash {
    start: u64,
    value: ChainingValue,
}

/// Hashes the bytes of one segment, in order.
pub(crate) struct SegmentHasher {
    hasher: Box<blake3::Hasher>,
    start: u64,
    is_whole_file: bool,
}

impl SegmentHasher {
    pub(crate) fn new(start: u64, file_bytes: u64) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.set_input_offset(start);
        Self { hasher: Box::new(hasher), start, is_whole_file: file_bytes <= SEGMENT_BYTES }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    pub(crate) fn finish(self) -> SegmentHash {
        let value = if self.is_whole_file {
            *self.hasher.finalize().as_bytes()
        } else {
            self.hasher.finalize_non_root()
        };
        SegmentHash { start: self.start, value }
    }
}

/// The segments of a file. An empty file has none.
pub(crate) fn ranges(file_bytes: u64) -> Vec<Range<u64>> {
    let starts = (0..file_bytes).step_by(SEGMENT_BYTES as usize);
    starts.map(|start| start..file_bytes.min(start + SEGMENT_BYTES)).collect()
}

/// Hashes `bytes`, which are whole segments of a file from `start` on.
pub(crate) fn hash_all(bytes: &[u8], start: u64, file_bytes: u64) -> Vec<SegmentHash> {
    let mut hashes = Vec::new();
    for (number, segment) in bytes.chunks(SEGMENT_BYTES as usize).enumerate() {
        let mut hasher = SegmentHasher::new(start + number as u64 * SEGMENT_BYTES, file_bytes);
        hasher.update(segment);
        hashes.push(hasher.finish());
    }
    hashes
}

/// The hash of the file that has these segments, in any order.
pub(crate) fn root(mut segments: Vec<SegmentHash>) -> BlobId {
    segments.sort_unstable_by_key(|segment| segment.start);
    match &segments[..] {
        [] => BlobId::of(&[]),
        [only] => BlobId(only.value),
        several => {
            let [left, right] = children(several);
            BlobId(*merge_subtrees_root(&left, &right, Mode::Hash).as_bytes())
        }
    }
}

/// The subtrees of two or more segments. The left one has the largest power of two that leaves one for the right.
fn children(segments: &[SegmentHash]) -> [ChainingValue; 2] {
    let (left, right) = segments.split_at(segments.len().next_power_of_two() / 2);
    [subtree(left), subtree(right)]
}

fn subtree(segments: &[SegmentHash]) -> ChainingValue {
    if let [only] = segments {
        return only.value;
    }
    let [left, right] = children(segments);
    merge_subtrees_non_root(&left, &right, Mode::Hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_in_any_order_give_the_ordinary_hash() {
        let segment = SEGMENT_BYTES as usize;
        let bytes = b"1234567".repeat(segment);
        for size in [0, 1, segment, segment + 1, 2 * segment, 3 * segment, 6 * segment + 1_025] {
            let mut hashes = hash_all(&bytes[..size], 0, size as u64);
            hashes.reverse();
            assert_eq!(hashes.len(), ranges(size as u64).len());
            assert_eq!(root(hashes), BlobId::of(&bytes[..size]), "{size}");
        }
    }
}
