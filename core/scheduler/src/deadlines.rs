//! Events for jobs that cannot meet a deadline any more, by the run time that their tasks expect. Out of
//! scope: the choice of workers for such tasks (`workers::spot`).

use crate::view::View;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::{Command, Request};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::time::Tick;
use muster_model::training::lineage::newest_save;
use std::cmp::Reverse;
use std::collections::BTreeSet;

impl View {
    /// The events of the jobs that have become late. Each job gets one.
    pub fn missed_deadlines(&mut self, now: Tick) -> Vec<Command> {
        if self.in_time.is_empty() {
            return Vec::new();
        }
        let live = self.live.values().filter(|live| {
            let attempt = &live.attempt;
            self.in_time.contains(&attempt.at.job)
                && !attempt.is_storing()
                && self.is_late(attempt.at, Checkpoint::done(newest_save(&live.kept), attempt, now), now)
        });
        let waiting = self.in_time.iter().copied().filter(|id| self.waits_too_long(*id, now));
        let late: BTreeSet<JobId> = live.map(|live| live.attempt.at.job).chain(waiting).collect();
        self.in_time.retain(|id| !late.contains(id));
        // All namespaces read these events, so they name no task.
        let event = |id: JobId| Command::RecordEvent {
            request: Request { id: format!("deadline-{id}"), user: String::new() },
            event: Happened::new(ClusterEventKind::DeadlineMissed, id.to_string(), ""),
        };
        late.into_iter().map(event).collect()
    }

    /// Whether the next index of any class of the job would end late if it started now.
    fn waits_too_long(&self, id: JobId, now: Tick) -> bool {
        let Some(job) = self.jobs.get(&id) else { return false };
        let priority = Reverse(job.spec.priority);
        let classes = self.queue.range((priority, id, 0)..=(priority, id, u32::MAX));
        classes.filter_map(|(_, tasks)| tasks.iter().next()).map(TaskNo).any(|no| {
            let index = self.arrays.get(&(id, no)).and_then(|ready| ready.iter().next());
            let at = IndexRef::new(id, no, index.unwrap_or(0));
            self.is_late(at, self.worked.get(&at).map_or(0, |saved| saved.worked_ms), now)
        })
    }

    fn is_late(&self, at: IndexRef, worked_ms: u64, now: Tick) -> bool {
        let Some(job) = self.jobs.get(&at.job) else { return false };
        let deadline = job.spec.task(at.task).and_then(|task| job.spec.common(task).deadline.as_deref());
        deadline.is_some_and(|it| {
            now.plus(it.work_ms.saturating_sub(worked_ms)) > job.submitted.plus(it.within_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_state::test_state::{TestJob, TestState, at};

    #[test]
    fn deadline_that_cannot_be_met_is_one_event() {
        let mut test = TestState::with_worker(0);
        let job = TestJob::new().task(&[]).deadline(10_000, 6_000);
        let running = at(test.submit(&job), 0, 0);
        let token = test.place(running, &[]).expect("placed");
        test.start(1, token, running);
        test.submit(&job);
        let mut view = View::default();
        view.learn(test.state.full_delta());
        let events = [4_000, 4_001, 10_000, 10_001, 20_000].map(|now| view.missed_deadlines(Tick(now)).len());
        assert_eq!(events, [0, 1, 0, 1, 0]);
    }
}
