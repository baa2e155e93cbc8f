//! Checks that the store has the files of a result before a task reuses it, because a lifecycle rule or an operator
//! can delete them. The leader's lookups enter the log from here, so a slow store delays none of its other commands.

use crate::core_machine::CoreMachine;
use crate::proposer::Proposer;
use crate::store::tree_objects::is_complete;
use crate::store::{Store, StoreError};
use futures::{StreamExt, TryStreamExt};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::cache::CacheCommand;
use muster_model::command::Command;
use muster_model::values::backoff::Backoff;
use muster_raft::{Node, ProposeError, Role};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Batches that are checked or proposed at the same time, so that a large job does not delay heartbeats.
const BATCHES_AT_ONCE: usize = 4;
/// Trees of one batch that are checked in parallel.
const TREES_AT_ONCE: usize = 16;
/// The first and the longest pause after a failure.
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Brings lookups into the log. Cloning it is cheap.
#[derive(Clone)]
pub struct LookupProposer {
    node: Node<CoreMachine>,
    proposer: Proposer,
    store: Store,
    turns: Arc<Semaphore>,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] ProposeError),
}

pub(super) fn is_lookup(command: &Command) -> bool {
    matches!(command, Command::Cache(CacheCommand::LookUp { .. }))
}

impl LookupProposer {
    #[must_use]
    pub fn new(node: Node<CoreMachine>, proposer: Proposer, store: Store) -> Self {
        Self { node, proposer, store, turns: Arc::new(Semaphore::new(BATCHES_AT_ONCE)) }
    }

    /// Returns when the lookups are applied, or `term` is over. The next leader repeats them. Without an answer
    /// of the store they wait, because a hit could be wrong, and a miss could repeat days of work.
    pub(super) async fn propose(self, term: u64, lookups: Vec<Command>) {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        while self.leads_in(term) {
            let Err(error) = self.propose_once(term, &lookups).await else { return };
            tracing::warn!(%error, "cannot look up cached results; their tasks wait; retrying");
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    /// Whether `term` may still be that of this member. Its status can lag behind its election.
    fn leads_in(&self, term: u64) -> bool {
        let status = self.node.status();
        let status = status.borrow();
        status.role != Role::Stopped && status.term <= term
    }

    async fn propose_once(&self, term: u64, lookups: &[Command]) -> Result<(), LookupError> {
        // The semaphore is never closed.
        let _turn = self.turns.acquire().await.ok();
        let reusable: Vec<BTreeSet<BlobId>> = lookups.iter().map(|lookup| self.reusable(lookup)).collect();
        let lost = lost_among(&self.store, reusable.iter().flatten().copied().collect()).await?;
        let mut commands = Vec::new();
        for (lookup, manifests) in lookups.iter().zip(&reusable) {
            commands.push(after_loss(lookup.clone(), manifests.intersection(&lost).copied().collect()));
        }
        self.proposer.propose_in(Some(term), commands).await?;
        Ok(())
    }

    /// The manifests to check.
    fn reusable(&self, lookup: &Command) -> BTreeSet<BlobId> {
        let machine = self.node.machine().read();
        let state = machine.state();
        match lookup {
            Command::Cache(CacheCommand::LookUp { job, task, chunk, own }) => {
                state.reusable_manifests(*job, *task, *chunk, own)
            }
            _ => BTreeSet::new(),
        }
    }
}

fn after_loss(lookup: Command, lost: Vec<BlobId>) -> Command {
    match lookup {
        Command::Cache(CacheCommand::LookUp { job, task, chunk, own }) if !lost.is_empty() => {
            let outputs = lost.len();
            tracing::warn!(
                job = job.0,
                outputs,
                "the store has lost files of earlier results; their task runs again"
            );
            Command::Cache(CacheCommand::LookUpAfterLoss { job, task, chunk, own, lost })
        }
        lookup => lookup,
    }
}

/// The manifests whose trees are incomplete.
async fn lost_among(store: &Store, manifests: BTreeSet<BlobId>) -> Result<BTreeSet<BlobId>, StoreError> {
    let checks: Vec<_> = manifests.into_iter().map(|manifest| if_lost(store, manifest)).collect();
    let found: Vec<Option<BlobId>> =
        futures::stream::iter(checks).buffer_unordered(TREES_AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

async fn if_lost(store: &Store, manifest: BlobId) -> Result<Option<BlobId>, StoreError> {
    match is_complete(store, manifest).await {
        Ok(true) => Ok(None),
        Err(error) if !error.is_lost() => Err(error),
        Ok(false) | Err(_) => Ok(Some(manifest)),
    }
}
