//! The use cases on the object store: what it contains, and the deletion of old objects.

use crate::service::Service;
use muster_documents::{StorePruneDoc, StoreUsageDoc};
use muster_model::ids::JobId;
use muster_node::error::ApiError;
use muster_node::store::pruned_logs::Pruner;
use muster_node::store::retention::{Needed, prune};
use muster_node::store::room::space_of;
use muster_node::store::tree_objects::is_complete;
use muster_node::store::usage::{self, Usage};
use muster_storage::util::clock::wall_ms;
use muster_store::limits::REMOVE_AFTER_MIN;
use std::time::{Duration, Instant};

/// Maximum number of jobs in the document.
const JOBS_MAX: usize = 1_000;

impl Service {
    /// Lists the whole store, which takes minutes for millions of objects.
    ///
    /// # Errors
    /// The store cannot be used, or there is no leader.
    pub async fn store_usage(&self) -> Result<StoreUsageDoc, ApiError> {
        self.forward.catch_up().await?;
        // 1. Check that the store works, and measure how fast.
        let begun = Instant::now();
        let full = match self.store.check().await {
            Ok(()) => false,
            // Then the list is needed most.
            Err(error) if error.is_full() => true,
            Err(error) => return Err(error.into()),
        };
        let check_seconds = begun.elapsed().as_secs_f64();
        let url = self.store.url().to_owned();
        let free = space_of(&url).await.map(|space| space.available);
        // 2. Count the objects.
        let Usage { kinds, jobs, omitted } =
            Box::pin(usage::count(&self.forward, &self.store, JOBS_MAX, |_| {})).await?;
        Ok(StoreUsageDoc { url, check_seconds, full, free, kinds, jobs, omitted })
    }

    /// Deletes objects that are older than `age` and that no job needs. With `dry_run`, only counts them.
    ///
    /// # Errors
    /// `age` is too short, the store cannot be used, or there is no leader.
    pub async fn prune_store(&self, age: Duration, dry_run: bool) -> Result<StorePruneDoc, ApiError> {
        if age < REMOVE_AFTER_MIN {
            return Err(ApiError::BadRequest(
                "objects of the last 14 days cannot be pruned, because jobs that are being submitted may use \
                them; give an age of 14d or more"
                    .to_owned(),
            ));
        }
        self.forward.catch_up().await?;
        if !dry_run {
            muster_node::store::cache_retention::forget(&self.forward, age).await?;
        }
        let needed = if dry_run { Needed::without_old_results } else { Needed::of };
        let look = |limit| self.forward.read(|state| needed(state, limit));
        Ok(prune(&self.store, &self.history, Pruner::Command, age, dry_run, look).await?)
    }

    /// Whether an ended job cannot run again, because its directory was pruned, or a part of it. The
    /// store is asked only for jobs that are old enough for that.
    pub(crate) async fn lacks_workdir(&self, job: JobId) -> bool {
        let limit = wall_ms() - i64::try_from(REMOVE_AFTER_MIN.as_millis()).unwrap_or(i64::MAX);
        let workdir = self.forward.read(|state| {
            let job = state.job(job)?;
            job.spec.workdir.filter(|_| job.ended.is_some_and(|ended| ended.wall.0 < limit))
        });
        match workdir {
            Some(workdir) => matches!(is_complete(&self.store, workdir).await, Ok(false)),
            None => false,
        }
    }
}
