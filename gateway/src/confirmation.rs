//! Keeps in `data_dir` when a leader last confirmed the table, so that a restart neither ends nor renews the time
//! for which keys are accepted.

use crate::gateway::Gateway;
use crate::members::{load, save};
use muster_proto::supervise;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio_util::sync::CancellationToken;

const FILE: &str = "confirmed.json";
const LOOK: Duration = Duration::from_secs(1);
/// Least time between two writes. After a crash, the keys end earlier by at most this.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// The time of an earlier run. `None` without one, or if the clock was set back beyond it.
pub(crate) fn saved(dir: &Path) -> Option<Instant> {
    let at: SystemTime = load(&dir.join(FILE))?;
    Instant::now().checked_sub(at.elapsed().ok()?)
}

/// Saves the time until `stop`, and once more then.
pub(crate) async fn keep_saving(dir: PathBuf, gateway: Arc<Gateway>, stop: CancellationToken) {
    let mut written: Option<Instant> = None;
    loop {
        let stops = tokio::time::timeout(LOOK, stop.cancelled()).await.is_ok();
        let confirmed = gateway.contact.lock().confirmed();
        if let Some(at) = confirmed
            && (stops || written.is_none_or(|written| at.duration_since(written) >= SAVE_EVERY))
        {
            written = confirmed;
            let path = dir.join(FILE);
            if let Err(error) = tokio::task::spawn_blocking(move || write(&path, at)).await {
                return supervise::resume_panic(error);
            }
        }
        if stops {
            return;
        }
    }
}

fn write(path: &Path, at: Instant) {
    if let Err(error) = save(path, &(SystemTime::now() - at.elapsed())) {
        tracing::warn!("cannot write {}: {error}", path.display());
    }
}
