//! Repeats the calls of a submission while the store cannot be reached. The client of a bucket repeats a
//! request only a few times, which takes no longer than a second or two if the connection is refused.

use crate::store::StoreError;
use std::time::Duration;
use tokio::time::Instant;

/// How long the calls of one request are repeated together. A restart of a store takes less.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause between two tries.
const PAUSE: Duration = Duration::from_secs(1);

/// The end of the repetitions of a request that begins now.
#[must_use]
pub fn deadline() -> Instant {
    Instant::now() + PATIENCE
}

/// Repeats `ask` until it succeeds, fails for another reason than an outage, or the time is over.
///
/// # Errors
/// The last error of the store.
pub async fn patiently<T, F: Future<Output = Result<T, StoreError>>>(
    until: Instant,
    ask: impl Fn() -> F,
) -> Result<T, StoreError> {
    loop {
        match ask().await {
            Err(error) if error.is_passing() && Instant::now() + PAUSE <= until => {
                tracing::debug!(%error, "the store does not answer; trying again");
                tokio::time::sleep(PAUSE).await;
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> StoreError {
        StoreError::Unreachable { key: "k".into(), reason: "connection refused".into() }
    }

    /// Calls a store that refuses connections for `outage`. Returns the result and the time.
    async fn call(outage: Duration) -> (Result<(), StoreError>, u64) {
        let begun = Instant::now();
        let ask = || async move { if begun.elapsed() < outage { Err(refused()) } else { Ok(()) } };
        let answer = patiently(deadline(), ask).await;
        (answer, begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn store_that_refuses_connections_is_waited_for() {
        let (answer, seconds) = call(Duration::from_secs(25)).await;
        assert!(answer.is_ok() && seconds == 25, "{answer:?} after {seconds} s");
        let (answer, seconds) = call(Duration::from_secs(3_600)).await;
        assert!(answer.is_err() && seconds == 30, "{answer:?} after {seconds} s");
        // Credentials are not renewed in so short a time.
        let denied = || async { Err::<(), _>(StoreError::Denied { key: "k".into(), reason: "m".into() }) };
        let begun = Instant::now();
        assert!(patiently(deadline(), denied).await.is_err() && begun.elapsed().is_zero());
    }
}
