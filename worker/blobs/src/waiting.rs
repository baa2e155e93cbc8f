//! Outputs that wait for the store. An outage concerns all of them, so it has one log line when it
//! begins, one a minute with the number of outputs and their attempts, and one when it is over.

use crate::BlobError;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two log lines about the same outage.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Maximum number of attempts that a line names.
const NAMED: usize = 10;

/// The waiting outputs of a worker. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Waiting(Arc<Mutex<Outage>>);

#[derive(Debug, Default)]
struct Outage {
    /// Attempt and name of each output.
    outputs: BTreeSet<(String, String)>,
    warned: Option<Instant>,
}

/// One output. It no longer waits when this is dropped, because it is stored or given up.
#[derive(Debug)]
pub struct Wait {
    all: Waiting,
    output: (String, String),
}

impl Waiting {
    /// Creates the record of an output that is about to be stored.
    #[must_use]
    pub fn output(&self, attempt: &str, name: &str) -> Wait {
        Wait { all: self.clone(), output: (attempt.to_owned(), name.to_owned()) }
    }
}

impl Outage {
    /// Adds an output that cannot be stored. Returns whether a log line is due.
    fn add(&mut self, output: &(String, String)) -> bool {
        if !self.outputs.contains(output) {
            self.outputs.insert(output.clone());
        }
        let is_due = self.warned.is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if is_due {
            self.warned = Some(Instant::now());
        }
        is_due
    }

    /// The attempts whose outputs wait, as in `42.train-1, 43.train-1`.
    fn attempts(&self) -> String {
        let attempts: BTreeSet<&str> = self.outputs.iter().map(|(attempt, _)| attempt.as_str()).collect();
        let more = if attempts.len() > NAMED { ", …" } else { "" };
        let named: Vec<&str> = attempts.into_iter().take(NAMED).collect();
        named.join(", ") + more
    }

    /// Removes an output. Returns whether this was the last one of an outage.
    fn remove(&mut self, output: &(String, String)) -> bool {
        let is_over = self.outputs.remove(output) && self.outputs.is_empty();
        if is_over {
            self.warned = None;
        }
        is_over
    }
}

impl Wait {
    /// The store did not take the output. It will be asked again.
    pub fn failed(&self, error: &BlobError) {
        let mut outage = self.all.0.lock();
        if outage.add(&self.output) {
            tracing::warn!(outputs = outage.outputs.len(), attempts = %outage.attempts(), %error,
                hint = error.hint(), "cannot store outputs; the worker keeps them and retries");
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if self.all.0.lock().remove(&self.output) {
            tracing::info!("no output waits for the store any more");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn store_outage_has_one_log_line_a_minute_for_all_outputs() {
        let output = |attempt: &str, name: &str| (attempt.to_owned(), name.to_owned());
        let (first, second) = (output("42.train-1", "model"), output("43.train-2", "model"));
        let mut outage = Outage::default();
        assert_eq!([outage.add(&first), outage.add(&first), outage.add(&second)], [true, false, false]);
        tokio::time::advance(WARN_EVERY).await;
        assert!(outage.add(&first));
        assert_eq!(outage.attempts(), "42.train-1, 43.train-2");
        assert_eq!(
            [outage.remove(&first), outage.remove(&second), outage.remove(&second)],
            [false, true, false]
        );
        assert!(outage.add(&first), "the next outage is reported again");
    }
}
