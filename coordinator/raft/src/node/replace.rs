//! Replaces the state of this member by that of another one, while Raft goes on. Its log and its vote stay.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use muster_storage::{Checkpoint, Disk, RocksDisk, install};

use super::Node;
use super::status::Member;
use crate::machine::Machine;
use crate::service::receive;
use crate::state_machine::{NotReplaced, check_copy, read_meta};

/// The folders beside `state/` that keep a state which has differed: the first one, and the newest after it.
const KEPT: [&str; 2] = ["state.differed", "state.differed-again"];
/// How long this member may take to apply the entries that the copy has, or to make a snapshot.
const PATIENCE: Duration = Duration::from_secs(60);

impl<M: Machine> Node<M> {
    /// The folder with a state of this member that has differed and was replaced, until an operator deletes it.
    #[must_use]
    pub fn replaced_state(&self) -> Option<PathBuf> {
        KEPT.iter().map(|name| self.0.config.dir.join(name)).find(|path| path.exists())
    }

    pub(super) async fn replace_state(&self, source: &Member, keeps_old: bool) -> Result<(), NotReplaced> {
        let copy = self.copy_of(source).await.map_err(NotReplaced::Unchanged)?;
        let stopped = || NotReplaced::Unchanged(io::Error::other("this member stops"));
        let state = self.0.state_machine.upgrade().ok_or_else(stopped)?;
        let node = self.clone();
        let replace = move || {
            if keeps_old {
                node.keep_state().map_err(NotReplaced::Unchanged)?;
            }
            state.replace(copy, |first, last| node.0.log.read(first, last + 1, usize::MAX))
        };
        tokio::task::spawn_blocking(replace).await.map_err(|error| NotReplaced::Broken(error.into()))?
    }

    /// A verified copy of the state of `source`. This member has applied its last entry too.
    async fn copy_of(&self, source: &Member) -> io::Result<Checkpoint> {
        let config = &self.0.config;
        let received = async {
            let parts = self.0.caller.copy_state(source.id, &source.address).await?;
            receive(&self.0.state, &config.cluster, config.member, || {}, parts).await
        };
        let (_, copy) = received.await.map_err(|status| io::Error::other(status.message()))?;
        let checked = copy.clone();
        let cluster = config.cluster.clone();
        let check = move || {
            check_copy::<M, RocksDisk>(&checked)?;
            read_meta::<RocksDisk>(&checked, &cluster)
        };
        let end = tokio::task::spawn_blocking(check).await??.last_log_id.map_or(0, |last| last.index);
        tokio::time::timeout(PATIENCE, self.wait_applied(end)).await?.map_err(io::Error::other)?;
        Ok(copy)
    }

    fn keep_state(&self) -> io::Result<()> {
        let [first, again] = KEPT.map(|name| self.0.config.dir.join(name));
        if first.exists() && again.exists() {
            fs::remove_dir_all(&again)?;
        }
        let kept = if first.exists() { again } else { first };
        install::copy_store(self.0.state.checkpoint()?.path(), &kept)?;
        install::sync_parent(&kept)
    }

    /// Purges the log up to the last applied entry, so that a member which lacks one of these entries gets a
    /// snapshot of the present state. If that fails, Raft has stopped, or the usual purge follows.
    pub(super) async fn forget_log(&self) {
        let raft = &self.0.raft;
        let applied = *self.0.applied.borrow();
        let forget = async {
            raft.wait(Some(PATIENCE)).applied_index_at_least(Some(applied), "entries are applied").await?;
            raft.trigger().snapshot().await?;
            let waiter = raft.wait(Some(PATIENCE));
            waiter.metrics(|now| now.snapshot.is_some_and(|id| id.index >= applied), "a snapshot").await?;
            raft.trigger().purge_log(applied).await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        };
        if let Err(error) = forget.await {
            tracing::warn!(%error, "cannot purge the log after a change of the state");
        }
    }
}
