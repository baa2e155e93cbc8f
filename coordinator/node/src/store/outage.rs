//! Checks regularly whether this member can write to the store. The result is part of its standing,
//! `/readyz` and `/metrics`, and each change is logged once. [`crate::store::events`] adds the outages to the
//! events of the cluster. Each check also gives [`crate::store::room`] its sample.

use crate::store::room::space_of;
use crate::store::{Store, StoreError};
use muster_model::values::figures::span_of_seconds;
use muster_raft::{Role, Status};
use parking_lot::RwLock;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval between checks.
const EVERY: Duration = Duration::from_secs(10);
/// Time after which a store that does not answer counts as failed.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Why and since when the store cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    pub reason: String,
    /// The store answers, and has no room.
    pub is_full: bool,
    /// The store belongs to another cluster.
    pub is_foreign: bool,
    since: Instant,
}

impl Outage {
    /// How long the store has not been usable.
    #[must_use]
    pub fn seconds(&self) -> u64 {
        self.lasted().as_secs()
    }

    /// As [`Outage::seconds`], exactly.
    #[must_use]
    pub fn lasted(&self) -> Duration {
        self.since.elapsed()
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the store has been unusable for {}: {}",
            span_of_seconds(self.seconds() as f64),
            self.reason
        )
    }
}

/// The times of the outages that the events of the cluster list, ms since 1970.
#[derive(Debug, Clone, Default)]
pub struct PastOutages(pub(super) Vec<Range<i64>>);

impl PastOutages {
    #[must_use]
    pub fn contain(&self, wall_ms: i64) -> bool {
        self.0.iter().any(|outage| outage.contains(&wall_ms))
    }
}

/// The current outage, shared by all handles to the store.
#[derive(Debug, Clone, Default)]
pub struct Outages {
    current: Arc<RwLock<Option<Outage>>>,
    is_known: Arc<AtomicBool>,
    /// The outages among the events, and the number of the last event when they were read.
    pub(super) past: Arc<tokio::sync::Mutex<(u64, PastOutages)>>,
}

impl Outages {
    #[must_use]
    pub fn current(&self) -> Option<Outage> {
        self.current.read().clone()
    }

    /// Whether a check has ended since the start. Before that, an outage is not known yet.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Acquire)
    }

    /// The current outage has lasted at least this long, because it began before this process.
    pub fn lasts_for(&self, lasted: Duration) {
        if let Some(outage) = &mut *self.current.write() {
            // The clock of a machine that has just booted does not reach back that far.
            let since = Instant::now().checked_sub(lasted).unwrap_or(outage.since);
            outage.since = outage.since.min(since);
        }
    }

    /// Records the result of a check that began at `begun`. Logs it if it differs from the one before. An
    /// outage counts from the begin of the first failed check, which may have taken long to fail.
    fn record(&self, url: &str, begun: Instant, found: Result<(), (String, &str)>) {
        let mut current = self.current.write();
        match found {
            Ok(()) => {
                if let Some(outage) = current.take() {
                    tracing::info!(url, after_s = outage.seconds(), "the store can be used again");
                }
            }
            Err((reason, hint)) => {
                if let Some(outage) = &mut *current {
                    outage.reason = reason;
                } else {
                    tracing::error!(url, error = reason, hint, "the store cannot be used");
                    *current = Some(Outage { reason, is_full: false, is_foreign: false, since: begun });
                }
            }
        }
        self.is_known.store(true, Ordering::Release);
    }
}

/// Checks the store until the member stops.
pub async fn run(status: watch::Receiver<Status>, store: Store) {
    tokio::select! {
        () = stopped(status) => {}
        () = check(&store) => {}
    }
}

async fn stopped(mut status: watch::Receiver<Status>) {
    let _ = status.wait_for(|status| status.role == Role::Stopped).await;
}

async fn check(store: &Store) {
    let record = |begun: Instant, found: Result<(), StoreError>| {
        let is_full = found.as_ref().is_err_and(StoreError::is_full);
        let is_foreign = matches!(found, Err(StoreError::Foreign { .. } | StoreError::InUse { .. }));
        let found = found.map_err(|error| (error.to_string(), error.hint()));
        store.outages().record(store.url(), begun, found);
        if let Some(outage) = &mut *store.outages().current.write() {
            outage.is_full = is_full;
            outage.is_foreign = is_foreign;
        }
    };
    loop {
        let begun = Instant::now();
        // A file system that hangs blocks a thread for each call, so there is only one call at a time.
        let mut look = Box::pin(async {
            store.look().await?;
            let written = store.check_writable().await;
            let is_full = written.as_ref().is_err_and(StoreError::is_full);
            // After another error, the space may be that of the disk below a mount point.
            if written.is_ok() || is_full {
                store.room().record(space_of(store.url()).await, is_full, Instant::now());
            }
            written
        });
        let found = match tokio::time::timeout(ANSWER_WITHIN, &mut look).await {
            Ok(found) => found,
            Err(_) => {
                let reason = format!("no answer within {} s", ANSWER_WITHIN.as_secs());
                let hint = "check that this machine reaches the store";
                store.outages().record(store.url(), begun, Err((reason, hint)));
                look.await
            }
        };
        record(begun, found);
        tokio::time::sleep(EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_outage_keeps_its_begin_and_has_the_newest_reason() {
        let outages = Outages::default();
        assert!(!outages.is_known());
        let begun = Instant::now();
        outages.record("file:///s", begun, Ok(()));
        assert_eq!((outages.is_known(), outages.current()), (true, None));
        outages.record("file:///s", begun, Err(("gone".to_owned(), "")));
        let first = outages.current().expect("an outage");
        assert_eq!(first.since, begun);
        assert_eq!(first.to_string(), "the store has been unusable for 0 s: gone");
        outages.record("file:///s", Instant::now(), Err(("hangs".to_owned(), "")));
        let second = outages.current().expect("an outage");
        assert_eq!((second.since, second.reason.as_str()), (first.since, "hangs"));
        // An event of the cluster names an earlier begin.
        outages.lasts_for(Duration::from_millis(1));
        assert!(outages.current().is_some_and(|outage| outage.since <= first.since));
        outages.record("file:///s", Instant::now(), Ok(()));
        assert_eq!(outages.current(), None);
    }
}
