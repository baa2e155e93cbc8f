//! Downloads one file from its server in parallel parts. A broken request continues at its last written byte,
//! and a later call with the missing parts. Out of scope: other workers, which `shared` brings in.

use super::partial::Partial;
use super::{Body, Fault, Listing, OutsideError, REQUESTS_MAX, RemoteFile, Result, Server, Source};
use crate::limits::{RETRIES, RETRY_PAUSE, WRITE_BYTES};
use futures::channel::mpsc::UnboundedSender;
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::Mutex;

struct Download<'a> {
    source: &'a Source,
    listing: &'a Listing,
    file: &'a RemoteFile,
    partial: &'a Partial<'a>,
    /// Where the hub has redirected to. It counts only the requests to itself against its limit.
    address: Mutex<Option<String>>,
    /// Gets the number of each completed part.
    completed: Option<UnboundedSender<u64>>,
}

impl Source {
    /// Downloads a file to `to`, which may have an earlier try for the same version. Adds its bytes to `arrived`.
    ///
    /// # Errors
    /// The pinned version cannot be read or written.
    pub async fn fetch(
        &self,
        listing: &Listing,
        file: &RemoteFile,
        to: &Path,
        arrived: &AtomicU64,
    ) -> Result<()> {
        let partial = Partial::open(file, to, arrived)?;
        self.complete(listing, &partial, None).await?;
        partial.cut()?;
        if let Server::Bucket(bucket) = &self.server
            && partial.begins_like_gzip()
            && bucket.is_compressed(file).await?
        {
            partial.inflate().await?;
        }
        partial.verify(listing).await
    }

    /// Downloads the parts that the file lacks.
    pub(super) async fn complete(
        &self,
        listing: &Listing,
        partial: &Partial<'_>,
        completed: Option<UnboundedSender<u64>>,
    ) -> Result<()> {
        let (file, missing) = (partial.file, partial.missing()?);
        let Some(first) = missing.first().map(|n| partial.range(*n).start) else { return Ok(()) };
        let mut download =
            Download { source: self, listing, file, partial, address: Mutex::new(None), completed };
        let mut is_one_request = file.is_whole;
        if matches!(self.server, Server::Hub(_)) && missing.len() > 1 {
            let address = download.resolve().await?;
            // A mirror that sends the file itself would count each part.
            is_one_request = address.is_none();
            download.address = Mutex::new(address);
        }
        if is_one_request {
            partial.count_before(first);
            return download.range(first..file.size).await;
        }
        let download = &download;
        let parts = stream::iter(missing).map(move |n| download.range(partial.range(n)));
        parts.buffer_unordered(REQUESTS_MAX / 2).try_collect::<()>().await
    }
}

impl Download<'_> {
    async fn resolve(&self) -> Result<Option<String>> {
        let Server::Hub(hub) = &self.source.server else { return Ok(None) };
        let url = hub.url_of(self.listing, self.file);
        let mut failures: usize = 0;
        loop {
            match hub.web.redirect_of(&url).await {
                Err(error) if error.is_worth_repeating() && failures < RETRIES => failures += 1,
                found => return found,
            }
            tokio::time::sleep(RETRY_PAUSE * (1_u32 << failures)).await;
        }
    }

    async fn read(&self, range: Range<u64>) -> Result<Body> {
        let mut address = self.address.lock().await.clone();
        let mut is_own = false;
        while let (Server::Hub(hub), Some(url)) = (&self.source.server, &address) {
            match hub.web.without_token().read(url, self.file, range.clone(), false).await {
                Err(error) if error.fault == Fault::Final && !is_own => {}
                // An address on the hub's own host can need the token.
                Err(error) if error.fault == Fault::Final => break,
                read => return read,
            }
            // The address has expired. The first part that finds this asks for all.
            let mut known = self.address.lock().await;
            if *known == address {
                *known = self.resolve().await?.filter(|new| new != url);
                is_own = true;
            }
            address = known.clone();
        }
        self.source.read(self.listing, self.file, range).await
    }

    async fn range(&self, mut left: Range<u64>) -> Result<()> {
        let _turn = self.source.requests.acquire().await;
        let mut failures: usize = 0;
        while !left.is_empty() {
            let before = left.start;
            let Err(error) = self.receive(&mut left).await else { break };
            failures = if left.start > before { 0 } else { failures + 1 };
            if !error.is_worth_repeating() || failures > RETRIES {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE * (1_u32 << failures)).await;
        }
        Ok(())
    }

    /// Makes one request, and removes what it has written from `left`.
    async fn receive(&self, left: &mut Range<u64>) -> Result<()> {
        let (mut at, mut body) = self.read(left.clone()).await?;
        // The connection reuses its own buffer only if no piece of it is kept. A copy costs less than the page
        // faults of a new one.
        let mut buffer = Vec::with_capacity((left.end - left.start).min(2 * WRITE_BYTES as u64) as usize);
        while at < left.end {
            let early = || Err(OutsideError::unreachable("its answer has ended early"));
            let bytes = match body.next().await.unwrap_or_else(early) {
                Ok(bytes) => bytes,
                Err(error) => return self.write(buffer, left).await.and(Err(error)),
            };
            self.source.received.fetch_add(bytes.len() as u64, Relaxed);
            // A server without ranges sends the whole file.
            let within = |offset: u64| {
                usize::try_from(offset.saturating_sub(at)).unwrap_or(usize::MAX).min(bytes.len())
            };
            let wanted = within(left.start)..within(left.end);
            self.partial.count(wanted.len() as u64);
            buffer.extend_from_slice(&bytes[wanted]);
            at += bytes.len() as u64;
            drop(bytes);
            if at >= left.end.min(left.start + WRITE_BYTES as u64) {
                buffer = self.write(buffer, left).await?;
            }
        }
        Ok(())
    }

    /// Writes the start of `left`, and returns the emptied buffer.
    async fn write(&self, buffer: Vec<u8>, left: &mut Range<u64>) -> Result<Vec<u8>> {
        let start = left.start;
        let mut buffer = self.partial.write(buffer, start).await?;
        left.start += buffer.len() as u64;
        for n in self.partial.mark_ends_in(start..left.start)? {
            if let Some(completed) = &self.completed {
                let _ = completed.unbounded_send(n);
            }
        }
        buffer.clear();
        Ok(buffer)
    }
}
