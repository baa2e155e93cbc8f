//! Backups: everything that was acknowledged before the call, as the bytes of one file, and when the last
//! one was written.

use crate::service::{Service, request};
use muster_documents::figures::size;
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::command::Command;
use muster_node::backup::{Chunks, StateCopy};
use muster_node::error::ApiError;

impl Service {
    /// Copies the state of this member after it has caught up, and reads the copy. Returns the
    /// approximate size of the file, its bytes and its last log entry.
    ///
    /// # Errors
    /// There is no leader within 5 s, or disk errors.
    pub async fn backup(&self) -> Result<(u64, Chunks, u64), ApiError> {
        let copy = StateCopy::take(&self.forward, &self.cluster_id, self.store.url()).await?;
        let index = copy.head.index;
        let (size, chunks) = copy.stream().await.map_err(ApiError::Backup)?;
        Ok((size, chunks, index))
    }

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
