//! Repeats downloads while the store cannot be read, for all files that an attempt needs before its
//! start: the workdir, the inputs and the checkpoint.
//!
//! An outage is not the task's fault, but a waiting attempt also holds its GPUs. So it gives up
//! after a while, and the coordinators recognise the reason and queue the task again.

use crate::{BlobError, Trouble};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::values::backoff::Backoff;
use std::time::Duration;
use tokio::time::Instant;

/// How long a download is repeated after its first failure. Most outages take seconds to minutes.
pub const STORE_PATIENCE: Duration = Duration::from_secs(600);
/// First and maximum delay between two tries. The delay doubles.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_LAST: Duration = Duration::from_secs(5);

/// Repeats the download of `what` while the store cannot be read, until `patience` has passed since
/// the first failure.
///
/// # Errors
/// The last error of the store, or the first one that no retry can resolve.
pub async fn patiently<T, F: Future<Output = Result<T, BlobError>>>(
    patience: Duration,
    what: &str,
    ask: impl Fn() -> F,
) -> Result<T, BlobError> {
    let mut failed: Option<Instant> = None;
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LAST);
    loop {
        let error = match ask().await {
            Err(error) if outage_reason(&error).is_some() => error,
            other => return other,
        };
        if failed.is_none() {
            let patience_s = patience.as_secs();
            tracing::warn!(what, %error, patience_s, "cannot read files from the store; retrying");
        }
        let left = patience.saturating_sub(failed.get_or_insert_with(Instant::now).elapsed());
        if left.is_zero() {
            return Err(error);
        }
        tokio::time::sleep(backoff.next_pause().min(left)).await;
    }
}

/// The reason of a failed launch if the store could not be read. `None` for any other error.
#[must_use]
pub fn outage_reason(error: &BlobError) -> Option<Unstarted> {
    let kind = match error.trouble() {
        Trouble::Unreachable | Trouble::Full => CauseKind::StoreSilent,
        // Credentials expire and are renewed.
        Trouble::Denied => CauseKind::StoreDenied,
        Trouble::Gone | Trouble::Damaged | Trouble::Local => return None,
    };
    Some(kind.because(format!("{}: {error}", kind.outage()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_store::StoreError;
    use std::cell::Cell;

    fn denied() -> BlobError {
        BlobError::Store(StoreError::Denied { key: "k".into(), reason: "ExpiredToken".into() })
    }

    fn silent() -> BlobError {
        BlobError::Store(StoreError::Unreachable { key: "k".into(), reason: "timeout".into() })
    }

    /// Downloads from a store that returns `error` for `outage`. Returns the result and the time.
    async fn download(outage: Duration, error: fn() -> BlobError) -> (Result<(), BlobError>, Duration) {
        let began = Instant::now();
        let ask = || async move { if began.elapsed() < outage { Err(error()) } else { Ok(()) } };
        let done = patiently(STORE_PATIENCE, "the workdir", ask).await;
        (done, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn store_outage_and_denied_access_are_waited_for_equally_long() {
        let stores = [
            (silent as fn() -> BlobError, "its files cannot be read: the store does not answer: "),
            (denied, "its files cannot be read: the store denies access: "),
        ];
        for (error, reason) in stores {
            let (done, took) = download(Duration::from_secs(595), error).await;
            assert!(done.is_ok() && took < STORE_PATIENCE, "{done:?} {took:?}");
            let (done, took) = download(Duration::from_secs(3_600), error).await;
            assert!((STORE_PATIENCE..STORE_PATIENCE * 2).contains(&took), "{took:?}");
            let text = outage_reason(&done.unwrap_err()).expect("an outage");
            assert!(text.detail.starts_with(reason), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn store_patience_begins_with_the_first_failure() {
        // The first try is a download of an hour that the store interrupts.
        let tries = Cell::new(0);
        let ask = || async {
            tries.set(tries.get() + 1);
            if tries.get() > 1 {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(3_600)).await;
            Err(denied())
        };
        assert!(patiently(STORE_PATIENCE, "the workdir", ask).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn store_without_the_object_ends_the_download_at_once() {
        let missing = || BlobError::Missing { key: "k".into() };
        let (done, took) = download(Duration::MAX, missing).await;
        assert!(matches!(done, Err(BlobError::Missing { .. })) && took.is_zero(), "{done:?} {took:?}");
        assert_eq!(outage_reason(&missing()), None);
    }
}
