//! Reads one stream from the object store, and tells the reader if the store lacks the end of the output.

use super::attempts::One;
use super::out::{Out, TAIL_BYTES};
use super::unavailable::key;
use super::waits::Waits;
use super::{LogItem, LogQuery, Sink};
use crate::service::Service;
use crate::views::attempt_name;
use muster_model::jobs::log_parts::{continuation_key, open_key};
use muster_model::jobs::log_times::{decode, log_times_key};
use muster_node::error::ApiError;
use muster_node::store::StoreError;
use muster_node::store::events::past_outages;
use muster_storage::util::clock::wall_ms;

/// Maximum size of one read of a log that is one object. Under the default cap, it needs only one.
const READ_BYTES: u64 = 80 << 20;

/// How much of the output was sent. Of two streams, the later variant counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    All,
    /// More may follow.
    SoFar,
    /// The store lacks the end, and the worker cannot send it.
    Cut,
}

impl Service {
    /// Whether the worker has yet to store the end of the output.
    pub(super) async fn is_log_open(&self, one: One, waits: &Waits) -> Result<bool, ApiError> {
        let key = open_key(one.at, one.number, one.rank);
        Ok(waits.ask(|| self.store.exists_at(&key)).await?)
    }

    /// Whether the attempt ended while its worker could not even mark its output as open.
    pub(super) async fn ended_in_outage(&self, one: One) -> bool {
        let Some(ended) = one.ended_ms.map(|ms| wall_ms() - ms) else { return false };
        past_outages(&self.forward, &self.store).await.is_ok_and(|outages| outages.contain(ended))
    }

    /// Sends what the store has, with the continuations of a log that `is_open`. Returns whether it has the stream.
    pub(super) async fn send_stored(
        &self,
        one: One,
        is_open: bool,
        out: &mut Out<'_>,
    ) -> Result<bool, ApiError> {
        let key = key(one, out.stderr);
        let Some(mut end) = out.waits.ask(|| self.store.size_at(&key)).await? else { return Ok(false) };
        if end == 0 {
            self.send_parts(&key, None, out).await?;
            // At the end of a short log, one object replaces its parts.
            let whole = if is_open { out.waits.ask(|| self.store.size_at(&key)).await? } else { None };
            let Some(size @ 1..) = whole else { return Ok(true) };
            end = size;
        }
        let mut times = Vec::new();
        if out.has_times && out.offset < end {
            let key = log_times_key(&key);
            times = decode(&out.waits.ask(|| self.store.read_from(&key, 0)).await?.unwrap_or_default());
        }
        let (mut object, mut start) = (key.clone(), 0);
        if out.tail.is_some() {
            out.skip_to(end.saturating_sub(TAIL_BYTES as u64));
        }
        loop {
            while out.offset < end {
                let (from, to) = (out.offset - start, end.min(out.offset + READ_BYTES) - start);
                let read = out.waits.ask(|| self.store.read_range(&object, from, to)).await;
                match read {
                    Ok(bytes) if !bytes.is_empty() => out.take(out.offset, bytes, &times).await?,
                    // The worker has just replaced the continuations.
                    Ok(_) | Err(StoreError::Missing { .. }) => return Ok(true),
                    Err(error) => return Err(error.into()),
                }
            }
            (object, start) = (continuation_key(&key, end), end);
            let size = if is_open { out.waits.ask(|| self.store.size_at(&object)).await? } else { None };
            let Some(size @ 1..) = size else { return Ok(true) };
            end += size;
        }
    }

    /// Sends the output before `until`, which the worker has removed from its disk.
    pub(super) async fn fill_gap(&self, one: One, until: u64, out: &mut Out<'_>) -> Result<(), ApiError> {
        self.send_parts(&key(one, out.stderr), Some(until), out).await?;
        out.pass_dropped(until).await
    }

    /// Ends a stream that its worker cannot send with what the store has.
    pub(super) async fn finish_stored(
        &self,
        one: One,
        was_connected: bool,
        mut out: Out<'_>,
    ) -> Result<Reach, ApiError> {
        // The mark is read first, because the worker removes it last.
        let is_open = self.is_log_open(one, &out.waits).await?;
        let mut reach = if is_open { Reach::Cut } else { Reach::All };
        if !self.send_stored(one, is_open, &mut out).await? && !is_open && !was_connected {
            let other = key(one, !out.stderr);
            if let Some(why) = self.unavailable(one, out.stderr, &out.waits).await? {
                out.note(why).await;
                reach = Reach::SoFar;
            } else if self.ended_in_outage(one).await && !self.store.exists_at(&other).await? {
                reach = Reach::Cut;
            }
        }
        out.finish().await.map(|()| reach)
    }
}

/// Ends the output of a rank with a note if it is cut. Returns whether it is complete.
pub(super) async fn conclude(reach: Reach, one: One, query: &LogQuery, sink: &Sink) -> bool {
    if reach == Reach::Cut {
        let attempt = query.spec.as_deref().map_or_else(
            || format!("job {}", one.at.job),
            |spec| attempt_name(spec, one.at.job, one.at.task, one.at.index, one.number),
        );
        let rank = if one.rank > 0 { format!(" rank {}", one.rank) } else { String::new() };
        let note = format!(
            "the output of {attempt}{rank} may be incomplete: its end is not stored, and its worker cannot \
             send it"
        );
        let _ = sink.send(Ok(LogItem::Note(note))).await;
    }
    reach == Reach::All
}
