//! A backup of this member's state as a stream of bytes, for a client or for the store. Out of scope: the layout of
//! these bytes (`format`).

use super::format::{Head, write};
use crate::error::ApiError;
use crate::forward::Forward;
use bytes::Bytes;
use muster_model::values::rfc3339::rfc3339;
use muster_proto::supervise;
use muster_raft::Copy;
use muster_storage::Checkpoint;
use muster_storage::util::background;
use muster_storage::util::clock::wall_ms;
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum number of chunks of about 1 MiB that wait for a slow reader.
const CHUNKS: usize = 4;
/// Maximum read rate. A backup shares the CPUs and the disk with submissions, and the receiver must
/// write the file.
const BYTES_PER_S: u64 = 32 << 20;

/// The bytes of a backup. An error is the last item.
pub type Chunks = mpsc::Receiver<io::Result<Bytes>>;

/// A copy of the state with everything that was acknowledged before it was taken.
pub struct StateCopy {
    pub(super) files: Checkpoint,
    pub head: Head,
}

impl StateCopy {
    /// Copies the state of this member after it has caught up.
    ///
    /// # Errors
    /// There is no leader within 5 s, or disk errors.
    pub async fn take(forward: &Forward, cluster_id: &str, store_url: &str) -> Result<Self, ApiError> {
        forward.catch_up().await?;
        let Copy { files, index, term } = forward.node().copy_state().await.map_err(ApiError::Backup)?;
        // A restore only relies on a record that is at least as new as its backup.
        forward.record_credentials().await;
        let head = Head {
            cluster_id: cluster_id.to_owned(),
            member: forward.member(),
            index,
            term,
            created: rfc3339(wall_ms()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            store_url: store_url.to_owned(),
            ..Head::default()
        };
        Ok(Self { files, head })
    }

    /// Reads the copy on a thread. Returns the approximate size of the backup, and its bytes.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub async fn stream(self) -> io::Result<(u64, Chunks)> {
        let Self { files, head } = self;
        let (send, receive) = mpsc::channel(CHUNKS);
        let (sized, size) = tokio::sync::oneshot::channel();
        let start = Instant::now();
        let mut sent = 0;
        background::spawn("muster-backup", move || {
            let sending = send.clone();
            let mut sized = Some(sized);
            let write_all = || {
                write(&files, head, |total, bytes| {
                    if let Some(sized) = sized.take() {
                        let _ = sized.send(total);
                    }
                    sent += bytes.len() as u64;
                    let goes_on = sending.blocking_send(Ok(bytes)).is_ok();
                    std::thread::sleep(due(sent).saturating_sub(start.elapsed()));
                    goes_on
                })
            };
            // After a panic, the stream must not end as if the backup were complete.
            let written = supervise::caught_blocking("backup", write_all);
            if let Err(error) = written.unwrap_or_else(|panic| Err(io::Error::other(panic))) {
                let _ = send.blocking_send(Err(error));
            }
        })?;
        // If an error occurs before the first byte, the stream contains only this error.
        Ok((size.await.unwrap_or_default(), receive))
    }
}

/// The earliest time, relative to the start, at which this number of bytes may have been read.
fn due(bytes: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_S)
}
