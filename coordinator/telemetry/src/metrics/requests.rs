//! How many calls of the API this member has answered, with which result and how fast.

use muster_metrics::{Histogram, Snapshot};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Upper bounds in seconds. They are few, because each call has its own buckets.
const BOUNDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 5.0, 30.0];

/// The calls of one member. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct Requests(Arc<Mutex<BTreeMap<String, Seen>>>);

#[derive(Debug)]
struct Seen {
    codes: BTreeMap<String, u64>,
    seconds: Histogram,
}

/// The answers to one call.
#[derive(Debug, Clone, PartialEq)]
pub struct Answered {
    /// Number of answers by status.
    pub codes: BTreeMap<String, u64>,
    pub seconds: Snapshot,
}

impl Requests {
    /// Counts an answer. `call` must be one of the calls that exist, because each has its own series.
    pub fn record(&self, call: &str, code: &str, took: Duration) {
        let mut calls = self.0.lock();
        let seen = match calls.get_mut(call) {
            Some(seen) => seen,
            None => {
                let seen = Seen { codes: BTreeMap::new(), seconds: Histogram::new(BOUNDS) };
                calls.entry(call.to_owned()).or_insert(seen)
            }
        };
        if let Some(count) = seen.codes.get_mut(code) {
            *count += 1;
        } else {
            seen.codes.insert(code.to_owned(), 1);
        }
        seen.seconds.observe(took);
    }

    /// Whether an answer to this call was counted before.
    #[must_use]
    pub fn is_known(&self, call: &str) -> bool {
        self.0.lock().contains_key(call)
    }

    /// All answered calls by name.
    #[must_use]
    pub fn answered(&self) -> BTreeMap<String, Answered> {
        let calls = self.0.lock();
        let answered = |seen: &Seen| Answered { codes: seen.codes.clone(), seconds: seen.seconds.snapshot() };
        calls.iter().map(|(call, seen)| (call.clone(), answered(seen))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_call_and_code() {
        let requests = Requests::default();
        for (call, code, ms) in [("Submit", "Ok", 4), ("Submit", "Ok", 40), ("Submit", "Unavailable", 4)] {
            requests.record(call, code, Duration::from_millis(ms));
        }
        assert!(requests.is_known("Submit") && !requests.is_known("Cancel"));
        let answered = requests.answered();
        let submit = &answered["Submit"];
        let codes: Vec<(&str, u64)> =
            submit.codes.iter().map(|(code, count)| (code.as_str(), *count)).collect();
        assert_eq!(codes, [("Ok", 2), ("Unavailable", 1)]);
        assert_eq!((submit.seconds.count(), submit.seconds.buckets[0]), (3, (0.005, 2)));
    }
}
