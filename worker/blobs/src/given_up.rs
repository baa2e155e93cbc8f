//! What this worker gave up because it could not use the store. The coordinators add one event for
//! each outage to the list of the cluster, so only the last one is kept.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long each measurement of the worker repeats the last one. A session that breaks loses
/// messages.
const REPORTED_FOR: Duration = Duration::from_secs(60);

/// The last checkpoint or log that was given up, and the number of all. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct GivenUp(Arc<Mutex<Counted>>);

#[derive(Debug, Default)]
struct Counted {
    last: Option<(Instant, String)>,
    all: u64,
}

impl GivenUp {
    /// Records what was given up, as in `a checkpoint of job 12`.
    pub fn add(&self, what: String) {
        let mut given_up = self.0.lock();
        given_up.last = Some((Instant::now(), what));
        given_up.all += 1;
    }

    /// What the coordinators have to learn now. Empty if there is nothing.
    #[must_use]
    pub fn recent(&self) -> String {
        let given_up = self.0.lock();
        let recent = given_up.last.as_ref().filter(|(at, _)| at.elapsed() < REPORTED_FOR);
        recent.map(|(_, what)| what.clone()).unwrap_or_default()
    }

    /// Number of checkpoints and logs that were given up since the start.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.lock().all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_up_results_are_reported_by_all_handles() {
        let given_up = GivenUp::default();
        assert_eq!(given_up.recent(), "");
        given_up.clone().add("a log of job 7".to_owned());
        assert_eq!((given_up.recent().as_str(), given_up.count()), ("a log of job 7", 1));
    }
}
