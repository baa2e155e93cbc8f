//! Downloads files from a cloud in ranges: several in parallel, written and hashed in order.

use crate::StoreError;
use crate::digest::{Check, Digest};
use crate::limits::{FETCH_TRIES, IN_FLIGHT_BYTES, PART_BYTES, PIECE_BYTES};
use crate::local::blocking;
use crate::open::Client;
use crate::room::{Room, Space};
use crate::target::Target;
use crate::upload::tried;
use futures::{StreamExt, stream};
use object_store::path::Path as Key;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// Downloads the object to `to`. If the digest does not match, it downloads the object again,
/// because the bytes may have been damaged in transit.
pub(crate) async fn fetch(
    client: &Client,
    path: &Key,
    key: &str,
    to: &Path,
    expected: (u64, Digest),
    room: &Arc<Room>,
) -> Result<(), StoreError> {
    for _ in 1..FETCH_TRIES {
        match fetch_once(client, path, key, to, expected, room).await {
            Err(error @ StoreError::Damaged { .. }) => tracing::info!(%error, "fetched again"),
            done => return done,
        }
    }
    fetch_once(client, path, key, to, expected, room).await
}

async fn fetch_once(
    client: &Client,
    path: &Key,
    key: &str,
    to: &Path,
    (size, digest): (u64, Digest),
    room: &Arc<Room>,
) -> Result<(), StoreError> {
    let (mut target, mut check) = (Target::beside(to)?, Check::new(digest));
    if size == 0 {
        // An empty object has no valid range to request.
        let found = client.objects.head(path).await.map_err(|error| StoreError::of(key, &error))?.size;
        is_as_long(key, found, size)?;
    }
    let ranges = (0..size.div_ceil(PART_BYTES)).map(|n| n * PART_BYTES..((n + 1) * PART_BYTES).min(size));
    let at_once = usize::try_from(IN_FLIGHT_BYTES / PART_BYTES).unwrap_or(1);
    let mut parts = stream::iter(ranges)
        .map(|range| {
            let part = Part {
                objects: client.objects.clone(),
                path: path.clone(),
                key: key.to_owned(),
                size,
                range,
            };
            // A separate task continues the download while earlier parts are written.
            AbortOnDropHandle::new(tokio::spawn(part.fetch(room.clone())))
        })
        .buffered(at_once);
    while let Some(part) = parts.next().await {
        let (bytes, space) =
            part.unwrap_or_else(|error| Err(StoreError::unreachable(key, error.to_string())))?;
        let place = to.to_owned();
        (target, check) = blocking(move |_| {
            // The piece is still in the cache of the processor when it is written.
            for piece in bytes.chunks(PIECE_BYTES) {
                check.update(piece);
                target.file.write_all(piece).map_err(StoreError::local("write", &place))?;
            }
            space.give_back(bytes);
            Ok((target, check))
        })
        .await?;
    }
    check.finish(key)?;
    target.keep_as(to)
}

fn is_as_long(key: &str, found: u64, size: u64) -> Result<(), StoreError> {
    let damaged = || StoreError::damaged(key, format!("it has {found} bytes, not {size}"));
    if found == size { Ok(()) } else { Err(damaged()) }
}

/// One range of an object.
struct Part {
    objects: Arc<dyn ObjectStore>,
    path: Key,
    key: String,
    /// The size of the whole object.
    size: u64,
    range: Range<u64>,
}

impl Part {
    async fn fetch(self, room: Arc<Room>) -> Result<(Vec<u8>, Space), StoreError> {
        let length = self.range.end - self.range.start;
        let (space, mut buffer) = room.take(length).await?;
        buffer.reserve_exact(usize::try_from(length).unwrap_or_default());
        // Each try fills the same buffer.
        let buffer = Mutex::new(buffer);
        tried(|| async {
            let options = GetOptions { range: Some(self.range.clone().into()), ..GetOptions::default() };
            let got = self.objects.get_opts(&self.path, options).await.map_err(|error| self.said(&error))?;
            is_as_long(&self.key, got.meta.size, self.size)?;
            let (mut body, mut bytes) = (got.into_stream(), buffer.lock().await);
            bytes.clear();
            while let Some(piece) = body.next().await {
                bytes.extend_from_slice(&piece.map_err(|error| self.said(&error))?);
            }
            if bytes.len() as u64 == length {
                Ok(())
            } else {
                Err(StoreError::unreachable(&self.key, format!("{} of {length} bytes came", bytes.len())))
            }
        })
        .await?;
        Ok((buffer.into_inner(), space))
    }

    fn said(&self, error: &object_store::Error) -> StoreError {
        match StoreError::of(&self.key, error) {
            // The object ends before the range begins.
            StoreError::Unreachable { key, reason } if reason.starts_with("416") => {
                StoreError::Damaged { key, reason: format!("it has less than {} bytes", self.size) }
            }
            error => error,
        }
    }
}
