//! Reads a log that the store has in parts (see `muster_model::jobs::log_parts`), a few MiB at a time.

use super::out::{Out, TAIL_BYTES};
use super::waits::Waits;
use crate::service::Service;
use bytes::Bytes;
use futures::future::try_join_all;
use muster_model::jobs::log_parts::{StoredPart, parts_folder};
use muster_model::jobs::log_times::{LogTime, decode};
use muster_node::error::ApiError;
use muster_node::store::StoreError;

/// Small parts are read together, up to this size and this number.
const BATCH_BYTES: u64 = 8 << 20;
const BATCH_PARTS: usize = 16;
/// How often a part may be missing without any progress in between. Its worker has usually just merged it.
const MISSES_MAX: u32 = 3;

/// The output in a part from an offset on.
struct Output {
    offset: u64,
    bytes: Bytes,
    times: Vec<LogTime>,
}

impl Service {
    /// Sends the stored output that follows what `out` has. `until`: the offset from which the worker has the
    /// rest.
    pub(super) async fn send_parts(
        &self,
        key: &str,
        until: Option<u64>,
        out: &mut Out<'_>,
    ) -> Result<(), ApiError> {
        let waits = out.waits.clone();
        let mut parts = self.parts(key, until, &waits).await?;
        if let (Some(last), None, Some(_)) = (parts.last(), until, &out.tail) {
            out.skip_to(last.end.saturating_sub(TAIL_BYTES as u64));
        }
        let mut misses = 0;
        loop {
            let offset = out.offset;
            let batch = next_batch(&parts, offset);
            if batch.is_empty() || until.is_some_and(|until| batch[0].start.max(offset) >= until) {
                return Ok(());
            }
            let read =
                try_join_all(batch.iter().map(|part| self.read_part(key, *part, offset, &waits))).await;
            match read {
                Ok(outputs) => {
                    misses = 0;
                    for output in outputs {
                        out.take(output.offset, output.bytes, &output.times).await?;
                    }
                }
                Err(StoreError::Missing { .. }) if misses < MISSES_MAX => {
                    misses += 1;
                    parts = self.parts(key, until, &waits).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The last `bytes` that the store has of the log under `key`. `None` if it has no such log.
    pub(crate) async fn stored_log_end(&self, key: &str, bytes: u64) -> Result<Option<Bytes>, StoreError> {
        let Some(size) = self.store.size_at(key).await? else { return Ok(None) };
        if size > 0 {
            return self.store.read_range(key, size.saturating_sub(bytes), size).await.map(Some);
        }
        let waits = Waits::default();
        let parts = self.parts(key, None, &waits).await?;
        let from = parts.last().map_or(0, |last| last.end.saturating_sub(bytes));
        let mut offset = from;
        let mut end = Vec::new();
        for part in parts.into_iter().filter(|part| part.end > from) {
            end.extend_from_slice(&self.read_part(key, part, offset, &waits).await?.bytes);
            offset = part.end;
        }
        Ok(Some(end.into()))
    }

    /// A listing that overlaps a merge can lack both the old parts and the new one, so a gap gets a second look.
    async fn parts(
        &self,
        key: &str,
        until: Option<u64>,
        waits: &Waits,
    ) -> Result<Vec<StoredPart>, StoreError> {
        let folder = parts_folder(key);
        let mut listed = waits.ask(|| self.store.list(&folder)).await?;
        let parts = StoredPart::in_order(&listed);
        let end = parts.iter().try_fold(0, |end, part| (part.start <= end).then_some(part.end));
        if end.is_some_and(|end| end >= until.unwrap_or(1)) {
            return Ok(parts);
        }
        listed.extend(waits.ask(|| self.store.list(&folder)).await?);
        Ok(StoredPart::in_order(&listed))
    }

    async fn read_part(
        &self,
        key: &str,
        part: StoredPart,
        from: u64,
        waits: &Waits,
    ) -> Result<Output, StoreError> {
        let key = part.key(key);
        let offset = from.max(part.start);
        let mut bytes = waits.ask(|| self.store.read_range(&key, offset - part.start, part.size)).await?;
        let length = usize::try_from(part.end - offset).unwrap_or(usize::MAX);
        if bytes.len() < length {
            return Err(StoreError::Missing { key });
        }
        let times = decode(&bytes.split_off(length));
        Ok(Output { offset, bytes, times })
    }
}

/// The next parts with output from `offset` on. Empty if there are none.
fn next_batch(parts: &[StoredPart], offset: u64) -> &[StoredPart] {
    let rest = &parts[parts.partition_point(|part| part.end <= offset)..];
    let Some(first) = rest.first() else { return rest };
    let further =
        rest[1..].iter().take(BATCH_PARTS - 1).take_while(|part| part.end - first.start <= BATCH_BYTES);
    &rest[..=further.count()]
}
