//! Where the ranks of an attempt have their directories.

use crate::State;
use muster_model::jobs::attempt::Attempt;

impl State {
    /// The directory above that of each rank, or one for all. It is empty for a worker that gives each attempt
    /// its own paths. The list is empty if a worker is unknown.
    #[must_use]
    pub fn task_paths(&self, attempt: &Attempt) -> Vec<String> {
        let Some(job) = self.job(attempt.at.job) else { return Vec::new() };
        let has_container = job.common(attempt.at.task).process.container.is_some();
        let mut all = Vec::new();
        for seat in &attempt.seats {
            let Some(worker) = self.worker(seat.worker) else { return Vec::new() };
            all.push(worker.spec.paths_of(seat, has_container).to_owned());
        }
        if all.windows(2).all(|pair| pair[0] == pair[1]) {
            all.truncate(1);
        }
        all
    }
}
