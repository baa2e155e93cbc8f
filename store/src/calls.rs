//! How long the calls of the store take and how they fail, for `/metrics` of members and workers.

use crate::StoreError;
use muster_metrics::{Exposition, Histogram, Kind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds in seconds. Large files take minutes.
const BOUNDS: &[f64] = &[0.001, 0.005, 0.025, 0.1, 0.5, 1.0, 5.0, 30.0, 300.0];

/// What a call does. Only the time of [`Operation::Look`] does not depend on the size of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Look,
    Read,
    Write,
    List,
    Delete,
}

const OPERATIONS: [(Operation, &str); 5] = [
    (Operation::Look, "look"),
    (Operation::Read, "read"),
    (Operation::Write, "write"),
    (Operation::List, "list"),
    (Operation::Delete, "delete"),
];

/// Kinds of errors. A missing object is not one.
const KINDS: [&str; 5] = ["unreachable", "denied", "full", "damaged", "other"];

fn kind(error: &StoreError) -> Option<usize> {
    Some(match error {
        StoreError::Missing { .. } => return None,
        // Alerts know this kind as the one that passes.
        StoreError::Unreachable { .. }
        | StoreError::Overloaded { .. }
        | StoreError::NoRanges { .. }
        | StoreError::Unmounted { .. } => 0,
        StoreError::Denied { .. } | StoreError::Foreign { .. } => 1,
        StoreError::Full { .. } => 2,
        StoreError::Damaged { .. } => 3,
        _ => 4,
    })
}

/// The calls of one [`crate::Store`] and its clones.
#[derive(Debug)]
pub struct Calls {
    seconds: [Histogram; OPERATIONS.len()],
    errors: [AtomicU64; KINDS.len()],
}

impl Default for Calls {
    fn default() -> Self {
        Self {
            seconds: std::array::from_fn(|_| Histogram::new(BOUNDS)),
            errors: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }
}

impl Calls {
    /// Counts a call. `error` is why it failed.
    pub(crate) fn record(&self, operation: Operation, took: Duration, error: Option<&StoreError>) {
        self.seconds[operation as usize].observe(took);
        if let Some(error) = error {
            self.failed(error);
        }
    }

    /// Counts an error that is not the result of a call, such as a store without its marker.
    pub(crate) fn failed(&self, error: &StoreError) {
        if let Some(kind) = kind(error) {
            self.errors[kind].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Writes the metrics of the store.
    pub fn write(&self, all: &mut Exposition) {
        let help = "Failed calls of the store, by kind of the error.";
        let mut errors = all.family(Kind::Counter, "muster_store_errors_total", help);
        for (kind, count) in KINDS.iter().zip(&self.errors) {
            errors.count(&[("error", kind)], count.load(Ordering::Relaxed));
        }
        let help = "Duration of calls of the store, by operation.";
        let mut seconds = all.family(Kind::Histogram, "muster_store_seconds", help);
        for (operation, name) in OPERATIONS {
            seconds.histogram(&[("operation", name)], &self.seconds[operation as usize].snapshot());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use bytes::Bytes;
    use muster_metrics::Format;

    #[tokio::test]
    async fn store_calls_are_measured_and_their_errors_counted() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("store");
        let store = Store::open(&format!("file://{}", dir.display())).unwrap();
        store.put_at("a", Bytes::from_static(b"a")).await.unwrap();
        store.get_at("a").await.unwrap();
        assert!(matches!(store.get_at("b").await, Err(StoreError::Missing { .. })));
        std::fs::remove_dir_all(&dir).unwrap();
        std::fs::write(&dir, "").unwrap();
        assert!(store.put_at("a", Bytes::from_static(b"a")).await.is_err());
        let mut all = Exposition::new(Format::Prometheus);
        store.calls().write(&mut all);
        let text = all.finish();
        let value = |name: &str| -> u64 {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}: {text}"))
        };
        assert_eq!(value("muster_store_seconds_count{operation=\"read\"}"), 2);
        assert!(value("muster_store_seconds_count{operation=\"write\"}") >= 1, "{text}");
        let errors: u64 =
            KINDS.iter().map(|kind| value(&format!("muster_store_errors_total{{error=\"{kind}\"}}"))).sum();
        assert_eq!(errors, 1, "{text}");
    }
}
