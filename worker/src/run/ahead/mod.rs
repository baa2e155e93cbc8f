//! Prepares for an attempt that this worker will probably get. The steps of a start run with a stand-in for its
//! order, and fill the caches. The attempt finds the results there, or waits for their locks. A failure only costs
//! time later. Out of scope: when a preparation begins and ends (`actions::ahead`).

pub(super) mod room;
pub(super) mod stand_in;

use super::prepare::{Preparer, refused, unplaced};
use futures::future::BoxFuture;
use muster_agent::StartOrder;
use muster_blobs::CacheEntry;
use muster_host::spare_disk::{DiskClaim, DownloadPurpose};
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::training::restoring::RestoreOrder;
use muster_model::values::backoff::Backoff;
use stand_in::is_ahead;
use std::io;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The first and the longest pause after a failure. A spare can wait for weeks with a build that always fails.
const PAUSE_FIRST: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(1_800);

impl Preparer {
    /// Gets all but the checkpoint, keeps it until `cancel`, and then frees what no attempt has needed.
    pub(super) async fn keep_files_ahead(
        &self,
        order: &StartOrder,
        trees: &[BlobId],
        cancel: &CancellationToken,
    ) {
        let token = order.token.0;
        let job = order.at.job.0;
        let work: BoxFuture<'_, ()> = Box::pin(async {
            // The trees are first, so that the cache expects the workdir before a build asks for it.
            futures::future::join3(
                retried(job, "workdir and inputs", move || Box::pin(self.trees_ahead(token, trees))),
                retried(job, "outside inputs", move || Box::pin(self.outside_ahead(order, cancel))),
                retried(job, "image and packages", move || Box::pin(self.software_ahead(order, cancel))),
            )
            .await;
            tracing::info!(job, "prepared the files of an expected attempt");
        });
        cancel.run_until_cancelled(muster_proto::supervise::caught("preparation", work)).await;
        cancel.cancelled().await;
        self.cache.release(token).await;
        // The thread of a copy may still write its last file.
        retried(job, "cleanup", move || Box::pin(self.remove_stand_in(token))).await;
    }

    async fn remove_stand_in(&self, token: u64) -> Result<(), Outcome> {
        let dirs = self.dirs.clone();
        let removed = tokio::task::spawn_blocking(move || dirs.remove(token)).await;
        removed.unwrap_or_else(|error| Err(error.into())).map_err(|error| refused("its directories", error))
    }

    pub(super) async fn checkpoint_ahead(&self, order: &RestoreOrder) {
        let job = order.at.job.0;
        retried(job, "checkpoint", move || Box::pin(self.savers.fetch_ahead(order))).await;
        tracing::info!(job, step = order.resume.step, "prepared the checkpoint of an expected attempt");
    }

    /// Waits for an entry of the cache, for an attempt or its stand-in.
    pub(super) async fn cache_entry(&self, order: &StartOrder, id: BlobId) -> io::Result<CacheEntry> {
        if is_ahead(order.token) {
            self.cache.expect(id, order.token.0)?;
        } else {
            self.cache.confirm(id);
        }
        self.cache.entry(id).await
    }

    async fn trees_ahead(&self, token: u64, trees: &[BlobId]) -> Result<(), Outcome> {
        for tree in trees {
            self.cache.expect(*tree, token).map_err(|error| refused("its cache", error))?;
        }
        let fetched = self.cache.fetch_ahead(trees, DownloadPurpose::Preparation).await;
        fetched.map_err(|error| unplaced("its files", &error))
    }

    /// The disk space for a download of a stand-in. `None` for an attempt, which needs its files in any case.
    pub(super) fn claim_if_ahead(&self, order: &StartOrder, bytes: u64) -> io::Result<Option<DiskClaim>> {
        if !is_ahead(order.token) {
            return Ok(None);
        }
        let claim = self.cache.disk().claim(bytes, DownloadPurpose::Preparation);
        claim.map(Some).map_err(|_| io::ErrorKind::StorageFull.into())
    }

    /// The disk space for the copy of the workdir in which packages are built.
    async fn claim_for_build(&self, order: &StartOrder) -> Result<Option<DiskClaim>, Outcome> {
        let what = &order.launch;
        let Some(workdir) = what.workdir.filter(|_| what.process.packages.is_some()) else { return Ok(None) };
        self.trees_ahead(order.token.0, &[workdir]).await?;
        let tree = self.cache.tree(workdir).await.map_err(|error| unplaced("the workdir", &error))?;
        self.claim_if_ahead(order, tree.size()).map_err(|error| refused("the workdir", error))
    }

    async fn outside_ahead(&self, order: &StartOrder, cancel: &CancellationToken) -> Result<(), Outcome> {
        let order = stand_in::for_inputs(order);
        Box::pin(self.fetch_outside(&order)).await?;
        Box::pin(self.ask_for_objects(&order, cancel)).await
    }

    async fn software_ahead(&self, order: &StartOrder, cancel: &CancellationToken) -> Result<(), Outcome> {
        if stand_in::needs_login(order) {
            return Ok(());
        }
        let image = Box::pin(self.image(order)).await?;
        if let Some((image, containers)) = image.as_ref().zip(self.containers.as_ref()) {
            let dirs = self.dirs.prepare(order.token.0).map_err(|error| refused("its directories", error))?;
            containers.images.assign(image, &dirs.root);
        }
        let _claim = Box::pin(self.claim_for_build(order)).await?;
        self.add_packages(&mut order.clone(), image.as_ref(), cancel).await
    }
}

/// Repeats a step until it succeeds.
fn retried<'a>(
    job: u64,
    part: &'static str,
    step: impl Fn() -> BoxFuture<'a, Result<(), Outcome>> + Send + Sync + 'a,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        while let Err(why) = step().await {
            tracing::warn!(job, part, ?why, "a step of the preparation for an attempt has failed; retrying");
            tokio::time::sleep(backoff.next_pause()).await;
        }
    })
}
