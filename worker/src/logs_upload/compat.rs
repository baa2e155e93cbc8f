//! The running log of an attempt that began while members of 0.6.0 could read it. They know no parts: the log is
//! one object with what the cap has left, which is replaced or continued.

use super::{Sent, WHOLE_BYTES, read, upload};
use crate::logs::LogFile;
use muster_blobs::{BlobError, Store};
use muster_model::jobs::log_parts::continuation_key;

/// The last continuation is replaced until it has this size, so that a slow log has few objects.
const CONTINUATION_BYTES: u64 = 1 << 20;

/// Stores the new output. A large log is copied as a whole only when it has grown by a quarter.
pub(super) async fn copy(file: &LogFile, key: &str, store: &Store, sent: &mut Sent) -> Result<(), BlobError> {
    let length = file.end().unwrap_or(0);
    if length <= sent.length {
        return Ok(());
    }
    if length.min(file.cap) <= WHOLE_BYTES || length > sent.whole + (sent.whole / 4).min(file.cap) {
        return upload(file, key, store, sent, false).await;
    }
    let log = read(file, sent.continued.0, false).await?;
    // The new output may be the beginning of a secret.
    if log.length <= sent.length {
        return Ok(());
    }
    let key = continuation_key(key, sent.continued.1);
    if sent.pieces.last() != Some(&key) {
        sent.pieces.push(key.clone());
    }
    let next = (log.length, sent.continued.1 + log.size);
    let is_full = log.size >= CONTINUATION_BYTES;
    log.put(&key, store).await?;
    sent.length = next.0;
    if is_full {
        sent.continued = next;
    }
    Ok(())
}

/// The keys of the continuations that an earlier agent has stored.
pub(super) async fn continuations(key: &str, store: &Store) -> Result<Vec<String>, BlobError> {
    let mut keys = Vec::new();
    let mut end = store.size_at(key).await?.unwrap_or(0);
    while let Some(size @ 1..) = store.size_at(&continuation_key(key, end)).await? {
        keys.push(continuation_key(key, end));
        end += size;
    }
    Ok(keys)
}
