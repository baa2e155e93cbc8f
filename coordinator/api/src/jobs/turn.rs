//! Large requests take turns, because each can need a hundred times its size in memory until it is in the log.

use muster_job_file::Format;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Smaller requests never wait, and larger ones than the second size have the member alone. Bytes.
const FREE_BELOW: usize = 64 << 10;
const ALONE_FROM: usize = 1 << 20;

static PLACES: Semaphore = Semaphore::const_new(2);

/// A blocking thread holds a copy, because it goes on after its caller has left.
#[derive(Debug, Clone)]
pub(crate) struct Turn {
    _places: Option<Arc<SemaphorePermit<'static>>>,
}

const fn places(bytes: usize) -> u32 {
    if bytes < ALONE_FROM { 1 } else { 2 }
}

impl Turn {
    pub(crate) async fn of(bytes: usize) -> Self {
        let held = if bytes < FREE_BELOW { None } else { PLACES.acquire_many(places(bytes)).await.ok() };
        Self { _places: held.map(Arc::new) }
    }

    /// The turn of a job file with `more` bytes of parameters. One that is too large does not wait for it.
    pub(crate) async fn of_file(
        job: Vec<u8>,
        format: Format,
        more: usize,
    ) -> Result<(Vec<u8>, Self), ApiError> {
        let bytes = job.len() + more;
        if bytes < ALONE_FROM {
            return Ok((job, Self::of(bytes).await));
        }
        if let Ok(held) = PLACES.try_acquire_many(places(bytes)) {
            return Ok((job, Self { _places: Some(Arc::new(held)) }));
        }
        let count = move || muster_job_file::check_size(&job, format, "job").map(|()| job);
        let job = on_thread(count).await?.map_err(ApiError::Spec)?;
        Ok((job, Self::of(bytes).await))
    }

    /// Work that keeps the turn until it ends.
    pub(crate) fn during<T, F: FnOnce() -> T + Send>(
        &self,
        work: F,
    ) -> impl FnOnce() -> T + Send + use<T, F> {
        let turn = self.clone();
        move || {
            let _turn = turn;
            work()
        }
    }
}
