//! The final measurements of an attempt, on disk until the store has them. They wait with its logs, also
//! across a restart of the agent or of the machine.

use super::METRICS_FILE;
use super::metrics::MetricsFile;
use muster_blobs::{BlobError, Store};
use muster_documents::MeasuredDoc;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The file in the directory of the attempt: a [`MeasuredDoc`] as JSON. If it has none, the metrics are read
/// again.
pub const FILE: &str = "unsent-logs.usage";

/// Notes that the store lacks the measurements of the attempt in `root`.
pub fn note(root: &Path, json: &[u8]) {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    if let Err(error) = options.open(root.join(FILE)).and_then(|mut file| file.write_all(json)) {
        tracing::warn!(dir = %root.display(), %error, "cannot note that metrics are not stored yet");
    }
}

fn read(root: &Path) -> Option<MeasuredDoc> {
    let json = std::fs::read(root.join(FILE)).ok()?;
    Some(serde_json::from_slice(&json).unwrap_or_else(|_| {
        super::copying::copy(root, true);
        let mut file = MetricsFile::new(root.join(METRICS_FILE));
        file.read(true);
        file.doc()
    }))
}

/// Stores the noted measurements under `key`, if there are any.
///
/// # Errors
/// Errors of the store.
pub async fn send(root: &Path, key: &str, store: &Store) -> Result<(), BlobError> {
    let dir = root.to_owned();
    let noted = tokio::task::spawn_blocking(move || read(&dir)).await.map_err(|_| BlobError::Stopped)?;
    let Some(mut doc) = noted else { return Ok(()) };
    // An earlier agent may have stored more samples.
    let stored = store.read_from(key, 0).await?.unwrap_or_default();
    let stored: MeasuredDoc = serde_json::from_slice(&stored).unwrap_or_default();
    if stored.summary.samples > doc.summary.samples {
        (doc.summary, doc.points) = (stored.summary, stored.points);
    }
    store.put_soon(key, serde_json::to_vec(&doc).unwrap_or_default().into()).await?;
    let _ = std::fs::remove_file(root.join(FILE));
    Ok(())
}
