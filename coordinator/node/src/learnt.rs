//! What a member learns for start estimates while it applies the log: run times, and how good its estimates
//! were. No decision depends on it, so members may differ.

use muster_model::event::Event;
use muster_model::time::Tick;
use muster_raft::Rows;
use muster_scheduler::forecast::{Accuracy, RunTimes};
use muster_state::{Applied, History, Job, State};
use muster_storage::{keys, rows};
use parking_lot::Mutex;

/// Number of the newest jobs, and of the attempts of each, that a member reads when it starts.
const JOBS_MAX: usize = 500;
const ATTEMPTS_MAX: usize = 32;

#[derive(Default)]
pub struct Learnt {
    pub run_times: RunTimes,
    /// Readers of the state record their estimates here.
    pub accuracy: Mutex<Accuracy>,
}

impl Learnt {
    /// Learns from the ended attempts on disk. Unreadable ones are left out: `muster show` reports them.
    pub fn restore(&mut self, state: &State, stored: &dyn Rows) {
        self.run_times = RunTimes::default();
        let newest: Vec<&Job> =
            state.jobs().rev().filter(|job| job.started.is_some()).take(JOBS_MAX).collect();
        for job in newest.into_iter().rev() {
            let (from, to) = keys::history_range(job.id, None, None);
            let mut read = 0;
            let _ = stored.scan(&from, Some(&to), &mut |_, value| {
                if let Ok(ended) = rows::decode::<History>(value) {
                    self.run_times.learn(&job.spec, &ended);
                }
                read += 1;
                read < ATTEMPTS_MAX
            });
        }
    }

    /// Learns from a command that was applied to `state` at `now`.
    pub fn on_applied(&mut self, state: &State, applied: &Applied, now: Tick) {
        for ended in &applied.changes.history {
            if let Some(job) = state.job(ended.at.job) {
                self.run_times.learn(&job.spec, ended);
            }
        }
        for event in &applied.events {
            if let Event::AttemptPlaced { at, .. } = event {
                self.accuracy.get_mut().on_placed(at.job, at.task, now);
            }
        }
    }
}
