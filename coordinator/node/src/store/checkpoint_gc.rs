//! Removes checkpoints from the object store after their job has left the state. The leader
//! periodically lists the jobs with checkpoints in the store and removes those of jobs that no
//! longer exist. This also finds checkpoints that were uploaded late, or whose job was removed
//! under another leader. Jobs that are newer than the member's state are never removed, so a member
//! that lags behind deletes nothing by mistake. The same loop removes unused copies of downloads.

use crate::core_machine::CoreMachine;
use crate::store::{Store, StoreError};
use muster_model::ids::JobId;
use muster_raft::{Node, Role};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// Delay of the first run after a start.
const FIRST: Duration = Duration::from_secs(60);
/// Interval between runs.
const EVERY: Duration = Duration::from_secs(10 * 60);
/// Interval between looks at the copies of downloads, which need a list for each file.
const COPIES_EVERY: Duration = Duration::from_secs(12 * 3_600);
/// Interval between checks whether a run is due and this member leads.
const LOOK: Duration = Duration::from_secs(1);
/// The folder of checkpoints in the store. It has one subfolder for each job.
const PREFIX: &str = "checkpoints";

/// Removes checkpoints periodically while this member leads, until it stops.
pub async fn run(node: Node<CoreMachine>, store: Store) {
    let mut due = Instant::now() + FIRST;
    let mut copies_due = due;
    while node.status().borrow().role != Role::Stopped {
        tokio::time::sleep(LOOK).await;
        if Instant::now() < due || !node.leads_undisputed() {
            continue;
        }
        due = Instant::now() + EVERY;
        if Instant::now() >= copies_due {
            copies_due = Instant::now() + COPIES_EVERY;
            if let Err(error) = muster_store::outside::remove_unused_copies(&store, SystemTime::now()).await {
                tracing::warn!(%error, "cannot remove unused copies of downloads from the object store");
            }
        }
        let is_gone = |job: JobId| {
            let machine = node.machine().read();
            let state = machine.state();
            let is_archived = state.archived().contains_key(&job);
            job <= state.last_job()
                && state.job(job).is_none()
                && !is_archived
                && !state.lends_checkpoints(job)
        };
        match sweep(&store, is_gone).await {
            Ok(0) => {}
            Ok(removed) => {
                tracing::info!(removed, "removed checkpoints of deleted jobs from the object store")
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot remove all checkpoints of deleted jobs from the object store; retrying in 10 \
                    minutes"
                )
            }
        }
    }
}

/// The object with which a restore keeps the checkpoints of a job that its backup does not have.
pub(crate) fn kept_mark(job: JobId) -> String {
    format!("{PREFIX}/{job}/kept-by-restore")
}

/// Removes the checkpoints of jobs that no longer exist. Returns the number of removed objects.
async fn sweep(store: &Store, is_gone: impl Fn(JobId) -> bool) -> Result<usize, StoreError> {
    let mut removed = 0;
    for name in store.folders(PREFIX).await? {
        let Ok(job) = name.parse().map(JobId) else { continue };
        if is_gone(job) && !store.exists_at(&kept_mark(job)).await? {
            removed += store.remove_below(&format!("{PREFIX}/{name}")).await?;
        }
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn checkpoint_gc_removes_only_checkpoints_of_removed_jobs() {
        let dir = tempfile::tempdir().expect("dir");
        for path in [
            "checkpoints/1/0/0/5/10/a",
            "checkpoints/1/0/0/5/10/rank-0.json",
            "checkpoints/12/0/0/7/1/b",
            "checkpoints/notes/c",
            "logs/1/d",
        ] {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().expect("parent")).expect("made");
            std::fs::write(path, "x").expect("written");
        }
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        assert_eq!(sweep(&store, |job| job == JobId(1)).await.expect("swept"), 2);
        let mut left = store.folders(PREFIX).await.expect("listed");
        left.sort();
        assert_eq!(left, ["12", "notes"]);
        assert_eq!(sweep(&store, |job| job == JobId(1)).await.expect("swept"), 0);
        assert!(dir.path().join("logs/1/d").exists());
    }
}
