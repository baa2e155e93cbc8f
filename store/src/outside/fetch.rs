//! Downloads one file in parallel parts. A broken request continues at its last written byte, and a later
//! call with the missing parts. Out of scope: a power failure, because nothing is synced.

use super::{Listing, OutsideError, REQUESTS_MAX, RemoteFile, Result, Source};
use crate::limits::{PART_BYTES, RETRIES, RETRY_PAUSE, WRITE_BYTES};
use futures::{StreamExt, TryStreamExt, stream};
use muster_model::jobs::checkpoint::Sha256;
use sha2::Digest as _;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::Mutex;

struct Download<'a> {
    source: &'a Source,
    listing: &'a Listing,
    file: &'a RemoteFile,
    /// After the content, it has one byte for each part, which is 1 if the part is complete.
    out: Arc<File>,
    /// The kernel allows one write to a file at a time, and lets the others spin.
    writing: Mutex<()>,
    arrived: &'a AtomicU64,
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
        let out = Arc::new(File::options().read(true).write(true).create(true).truncate(false).open(to)?);
        let download =
            &Download { source: self, listing, file, out: out.clone(), writing: Mutex::new(()), arrived };
        let (size, has_digest) = (file.size, file.sha256.is_some());
        let step = if file.is_whole { size.max(1) } else { PART_BYTES };
        let parts = stream::iter(0..size.div_ceil(step));
        let parts = parts.map(move |n| download.part(n * step..size.min((n + 1) * step), size + n));
        parts.buffer_unordered(REQUESTS_MAX / 2).try_collect::<()>().await?;
        out.set_len(size)?;
        if has_digest {
            let found = blocking(move || sha256(&out)).await?;
            if Some(&found) != file.sha256.as_ref() {
                fs::remove_file(to)?;
                let reason = format!("{:?} is not the pinned content: its SHA-256 is {found}", file.path);
                return Err(OutsideError::new(reason, "check the digest, or submit the job again"));
            }
        }
        Ok(())
    }
}

impl Download<'_> {
    async fn part(&self, mut left: Range<u64>, mark_at: u64) -> Result<()> {
        let mut mark = [0];
        if self.out.read_at(&mut mark, mark_at)? == 1 && mark == [1] {
            self.arrived.fetch_add(left.end - left.start, Relaxed);
            return Ok(());
        }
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
        let out = self.out.clone();
        blocking(move || out.write_all_at(&[1], mark_at)).await
    }

    /// Makes one request, and removes what it has written from `left`.
    async fn receive(&self, left: &mut Range<u64>) -> Result<()> {
        let (mut at, mut body) = self.source.read(self.listing, self.file, left.clone()).await?;
        // The connection reuses its own buffer only if no piece of it is kept. A copy costs less than the page
        // faults of a new one.
        let mut buffer = Vec::with_capacity((left.end - left.start).min(2 * WRITE_BYTES as u64) as usize);
        while at < left.end {
            let early = || Err(OutsideError::unreachable("its answer has ended early"));
            let bytes = match body.next().await.unwrap_or_else(early) {
                Ok(bytes) => bytes,
                Err(error) => return self.write(buffer, left).await.and(Err(error)),
            };
            // A server without ranges sends the whole file.
            let within = |offset: u64| {
                usize::try_from(offset.saturating_sub(at)).unwrap_or(usize::MAX).min(bytes.len())
            };
            buffer.extend_from_slice(&bytes[within(left.start)..within(left.end)]);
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
        let (out, start) = (self.out.clone(), left.start);
        let _turn = self.writing.lock().await;
        let mut buffer = blocking(move || out.write_all_at(&buffer, start).map(|()| buffer)).await?;
        left.start += buffer.len() as u64;
        self.arrived.fetch_add(buffer.len() as u64, Relaxed);
        buffer.clear();
        Ok(buffer)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::other)??)
}

fn sha256(mut file: &File) -> io::Result<String> {
    let (mut hasher, mut buffer) = (sha2::Sha256::new(), vec![0; WRITE_BYTES]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(Sha256(hasher.finalize().into()).to_string()),
            count => hasher.update(&buffer[..count]),
        }
    }
}
