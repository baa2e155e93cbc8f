//! Stores the new output of one stream as a part (see `muster_model::jobs::log_parts`). Small parts are merged,
//! so that a log of weeks has few objects. Out of scope: when output is stored.
//!
//! A call may be dropped at any point. A part that it has stored is then covered by later ones.

use crate::logs::LogFile;
use bytes::Bytes;
use muster_blobs::{BlobError, Store};
use muster_failpoint::{Point, pass};
use muster_model::jobs::log_parts::{END_BYTES, HEAD_BYTES, StoredPart, parts_folder};
use muster_model::jobs::log_times::encode;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use tokio::sync::Semaphore;

/// Maximum size of the new output in one part. With its times, it is still one request.
pub(super) const NEW_BYTES: u64 = 6 << 20;
/// Maximum size of the output in a merged part.
const MERGED_BYTES: u64 = 16 << 20;
/// A part is only merged into one that is this many times larger. So a line of 40 bytes is written at most
/// seven times, and output of more than 2 MiB at once only once.
const GROWTH: u64 = 8;

/// Bounds the memory of all parts that this process is uploading. Streams take turns.
static UPLOADS: Semaphore = Semaphore::const_new(8);

/// The parts of one stream in the store.
#[derive(Debug)]
pub(super) struct Parts {
    key: String,
    /// In order.
    list: Vec<StoredPart>,
    /// Keys of objects that are still to be deleted.
    obsolete: Vec<String>,
    /// Whether this agent has written the empty object that leads readers to the parts.
    is_announced: bool,
    /// How much of the beginning and of the end is kept.
    head_bytes: u64,
    end_bytes: u64,
}

/// The content of a part.
#[derive(Debug, Default)]
struct Output {
    start: u64,
    bytes: Vec<u8>,
    /// Encoded.
    times: Vec<u8>,
}

impl Output {
    /// The first output in the range, up to a gap. Blocks.
    fn read(file: &LogFile, range: Range<u64>) -> io::Result<Self> {
        let first = file.read(range.clone(), NEW_BYTES as usize)?;
        let mut output = Self { start: first.offset, bytes: first.bytes, times: encode(&first.times) };
        loop {
            let next = file.read(output.end()..range.end, NEW_BYTES as usize - output.bytes.len())?;
            if next.bytes.is_empty() || next.skipped > 0 {
                return Ok(output);
            }
            output.bytes.extend(next.bytes);
            output.times.extend(encode(&next.times));
        }
    }

    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl Parts {
    /// Finds what earlier agents have stored of the log under `key`.
    pub async fn load(key: &str, store: &Store) -> Result<Self, BlobError> {
        let listed = store.list(&parts_folder(key)).await?;
        let list = StoredPart::in_order(&listed);
        let used: BTreeSet<String> = list.iter().map(|part| part.key(key)).collect();
        Ok(Self {
            key: key.to_owned(),
            list,
            obsolete: listed.into_iter().map(|(key, _)| key).filter(|key| !used.contains(key)).collect(),
            is_announced: false,
            head_bytes: HEAD_BYTES,
            end_bytes: END_BYTES,
        })
    }

    /// The offset after the stored output.
    pub fn end(&self) -> u64 {
        self.list.last().map_or(0, |part| part.end)
    }

    /// The keys of all objects.
    pub fn into_keys(self) -> Vec<String> {
        self.list.iter().map(|part| part.key(&self.key)).chain(self.obsolete).collect()
    }

    /// Stores the next part of the output before `until`. Returns the offset up to which nothing is left to do.
    pub async fn add(&mut self, file: &LogFile, until: u64, store: &Store) -> Result<u64, BlobError> {
        let _turn = UPLOADS.acquire().await.map_err(|_| BlobError::Stopped)?;
        // 1. Read the output. Beyond the limit, only its end counts.
        let mut from = self.end();
        if from >= self.head_bytes {
            from = from.max(until.saturating_sub(self.end_bytes));
        }
        let source = file.clone();
        let new = tokio::task::spawn_blocking(move || Output::read(&source, from..until))
            .await
            .map_err(|_| BlobError::Stopped)?
            .map_err(|source| BlobError::File { what: "read", path: file.path.clone(), source })?;
        if new.bytes.is_empty() {
            return Ok(until);
        }
        // 2. Store it, with the small parts before it.
        pass(Point::LogUploadBefore);
        if !self.is_announced {
            store.put_at(&self.key, Bytes::new()).await?;
            self.is_announced = true;
        }
        let (kept, mut output) = match self.merge(&new, store).await {
            Ok(Some(merged)) => merged,
            Ok(None) => (self.list.len(), new),
            // A rule of the bucket may delete old objects. The log then goes on without them.
            Err(BlobError::Missing { key }) => {
                self.list.retain(|part| part.key(&self.key) != key);
                (self.list.len(), new)
            }
            Err(error) => return Err(error),
        };
        let size = (output.bytes.len() + output.times.len()) as u64;
        let part = StoredPart { start: output.start, end: output.end(), size };
        output.bytes.append(&mut output.times);
        // The worker soon removes its own copy, so the part has to survive a power failure.
        store.put_at(&part.key(&self.key), output.bytes.into()).await?;
        // 3. Delete what it replaces.
        let mut replaced = self.list.split_off(kept);
        let is_middle =
            |old: &mut StoredPart| old.start >= self.head_bytes && old.end + self.end_bytes <= part.end;
        replaced.extend(self.list.extract_if(.., is_middle));
        self.list.push(part);
        self.obsolete.extend(replaced.iter().map(|old| old.key(&self.key)));
        // A truncated object may have had the same key.
        self.obsolete.retain(|key| *key != part.key(&self.key));
        store.delete(self.obsolete.clone()).await?;
        self.obsolete.clear();
        pass(Point::LogUploadAfter);
        Ok(part.end)
    }

    /// Joins the last parts and the new output, if that is due. Returns how many parts stay. They are read from
    /// the store, because the worker may no longer have their output.
    async fn merge(&self, new: &Output, store: &Store) -> Result<Option<(usize, Output)>, BlobError> {
        let kept = self.list.len() - merged_count(&self.list, new.start..new.end());
        let old = &self.list[kept..];
        let Some(first) = old.first() else { return Ok(None) };
        let mut all = Output { start: first.start, ..Output::default() };
        let keys: Vec<String> = old.iter().map(|part| part.key(&self.key)).collect();
        let objects = futures::future::try_join_all(keys.iter().map(|key| store.get_at(key))).await?;
        for ((part, object), key) in old.iter().zip(objects).zip(keys) {
            let (bytes, times) =
                object.split_at_checked(part.length() as usize).ok_or(BlobError::Missing { key })?;
            all.bytes.extend_from_slice(bytes);
            all.times.extend_from_slice(times);
        }
        all.bytes.extend_from_slice(&new.bytes);
        all.times.extend_from_slice(&new.times);
        Ok(Some((kept, all)))
    }
}

/// How many of the last parts are merged with the `new` output.
fn merged_count(parts: &[StoredPart], new: Range<u64>) -> usize {
    let mut start = new.start;
    let mut largest = 0;
    let mut count = 0;
    for (before, part) in parts.iter().rev().enumerate() {
        if part.end != start || new.end - part.start > MERGED_BYTES {
            break;
        }
        start = part.start;
        largest = part.length().max(largest);
        if largest * GROWTH <= new.end - start {
            count = before + 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_parts_stay_few_and_are_rarely_rewritten() {
        // Bytes of each copy, number of copies, most objects, and most times that a byte is written.
        for (bytes, copies, objects, writes) in [
            (40, 500_000, 50, 7),
            (20_000, 100_000, 250, 4),
            ((2 << 20) + 1, 5_120, 5_120, 1),
            (NEW_BYTES, 1_707, 1_707, 1),
        ] {
            let mut parts: Vec<StoredPart> = Vec::new();
            let mut written = 0;
            for end in (1..=copies).map(|copy| copy * bytes) {
                let kept = parts.len() - merged_count(&parts, end - bytes..end);
                let start = parts.get(kept).map_or(end - bytes, |part| part.start);
                parts.truncate(kept);
                parts.push(StoredPart { start, end, size: 0 });
                written += end - start;
                assert!(parts.len() <= objects, "{bytes}: {} objects", parts.len());
            }
            assert!(written <= writes * copies * bytes, "{bytes}: {written}");
        }
    }

    #[tokio::test]
    async fn log_beyond_the_limit_of_the_store_keeps_its_head_and_its_end() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let file = LogFile::new(top.path().join("stdout.log"), 1 << 20);
        std::fs::write(&file.path, [b'x'; 1_000]).unwrap();
        let mut parts =
            Parts { head_bytes: 200, end_bytes: 150, ..Parts::load("log", &store).await.unwrap() };
        for until in [100, 200, 300, 400, 900, 1_000] {
            assert_eq!(parts.add(&file, until, &store).await.unwrap(), until);
        }
        let stored = Parts::load("log", &store).await.unwrap();
        let ranges: Vec<_> = stored.list.iter().map(|part| part.start..part.end).collect();
        assert_eq!((ranges, stored.obsolete), (vec![0..100, 100..200, 750..900, 900..1_000], Vec::new()));
    }
}
