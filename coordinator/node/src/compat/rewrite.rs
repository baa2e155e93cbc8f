//! Writes the rows of the state again in the tagged format, so that all members have the same bytes,
//! whichever program wrote them. Each step is a log entry, and rows of both formats are readable, so no
//! progress is stored: a new leader looks for the rows that are left. History keeps its format.

use crate::error::ApiError;
use crate::forward::Forward;
use muster_format::Format;
use muster_model::command::Command;
use muster_model::row_key::Key;
use muster_raft::Rows;
use muster_storage::keys;
use std::time::Instant;

/// Limits of one step, during which other commands wait.
const ROWS_MAX: usize = 1_000;
const BYTES_MAX: usize = 256 << 10;

/// Rewrites all rows that are left, and returns their number.
///
/// # Errors
/// This member does not lead any more, or disks are full.
pub(super) async fn all(forward: &Forward) -> Result<usize, ApiError> {
    // The rows of an earlier leader's last entries may not be stored yet.
    forward.catch_up().await?;
    let (mut from, mut count) = (vec![0], 0);
    loop {
        let (rows, began) = (forward.node().rows(), Instant::now());
        let found = muster_proto::tasks::blocking(move || next_step(&*rows, &from)).await;
        let keys = found.map_err(|error| ApiError::Stopped(error.to_string()))??;
        let Some(last) = keys.last() else { return Ok(count) };
        (from, count) = (keys::encode(last), count + keys.len());
        forward.accepts_jobs().map_err(|full| ApiError::DiskFull(full.to_string()))?;
        forward.propose_here(vec![Command::RewriteRows { keys }]).await?;
        // Half of the time is for other work.
        tokio::time::sleep(began.elapsed()).await;
    }
}

fn next_step(rows: &dyn Rows, from: &[u8]) -> std::io::Result<Vec<Key>> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    rows.scan(from, Some(&[keys::HISTORY]), &mut |key, value| {
        if Format::of(value) == Format::Positional {
            found.extend(keys::decode(key));
            bytes += key.len() + value.len();
        }
        found.len() < ROWS_MAX && bytes < BYTES_MAX
    })?;
    Ok(found)
}
