//! Backups: everything that was acknowledged before the call, as the bytes of one file, and when the last
//! one was written.

use crate::service::{Service, request};
use bytes::Bytes;
use muster_documents::figures::size;
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::command::Command;
use muster_model::values::rfc3339::rfc3339;
use muster_node::backup::{self, Head};
use muster_node::error::ApiError;
use muster_proto::supervise;
use muster_raft::Copy;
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

impl Service {
    /// Copies the state of this member after it has caught up, and reads the copy. Returns the
    /// approximate size of the file, its bytes and its last log entry.
    ///
    /// # Errors
    /// There is no leader within 5 s, or disk errors.
    pub async fn backup(&self) -> Result<(u64, mpsc::Receiver<io::Result<Bytes>>, u64), ApiError> {
        self.forward.catch_up().await?;
        let Copy { files, index, term } = self.forward.node().copy_state().await.map_err(ApiError::Backup)?;
        // A restore only relies on a record that is at least as new as its backup.
        self.forward.record_credentials().await;
        let head = Head {
            cluster_id: self.cluster_id.to_string(),
            member: self.forward.member(),
            index,
            term,
            created: rfc3339(wall_ms()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            store_url: self.store.url().to_owned(),
            ..Head::default()
        };
        let (send, receive) = mpsc::channel(CHUNKS);
        let (sized, size) = tokio::sync::oneshot::channel();
        let start = Instant::now();
        let mut sent = 0;
        background::spawn("muster-backup", move || {
            let sending = send.clone();
            let mut sized = Some(sized);
            let write = || {
                backup::write(&files, head, |total, bytes| {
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
            let written = supervise::caught_blocking("backup", write);
            if let Err(error) = written.unwrap_or_else(|panic| Err(io::Error::other(panic))) {
                let _ = send.blocking_send(Err(error));
            }
        })
        .map_err(ApiError::Backup)?;
        // If an error occurs before the first byte, the stream contains only this error.
        Ok((size.await.unwrap_or_default(), receive, index))
    }
}

impl Service {
    /// Records that a client has written a backup and checked it. `checksum` identifies the file, so that
    /// a repeated call adds no second event.
    ///
    /// # Errors
    /// There is no leader, or the values are impossible.
    pub async fn confirm_backup(
        &self,
        last_applied: u64,
        bytes: u64,
        checksum: &str,
        user: String,
    ) -> Result<(), ApiError> {
        let request = request(format!("backup-{checksum}"), user)?;
        self.forward.catch_up().await?;
        if bytes == 0 || checksum.is_empty() || last_applied > *self.forward.node().applied().borrow() {
            let values = format!("{bytes} bytes, log entry {last_applied} and checksum {checksum:?}");
            return Err(ApiError::BadRequest(format!("no backup has {values}: give those of a download")));
        }

        let event = Happened::new(Kind::BackupWritten, last_applied.to_string(), size(bytes));
        self.forward.propose(vec![Command::RecordEvent { request, event }]).await?;
        Ok(())
    }
}

/// The earliest time, relative to the start, at which this number of bytes may have been read.
fn due(bytes: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_S)
}
