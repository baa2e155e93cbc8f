//! How long the tasks of each queue have waited. The state has no time at which a task became
//! ready: it may have waited for others, been on hold, or been evicted. Each member therefore
//! remembers what was ready at the last scrape.

use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_state::{Job, Phase, State};
use std::collections::BTreeMap;

/// The ready tasks at the last look.
#[derive(Debug, Default)]
pub struct QueueWaits {
    /// Time of the last look. `None` before the first one.
    last: Option<Tick>,
    /// Since when each task is ready.
    since: BTreeMap<(JobId, TaskNo), Tick>,
}

impl QueueWaits {
    /// The longest wait of a ready task in ms, by queue. Queues without one are left out.
    pub fn look(&mut self, state: &State, now: Tick) -> BTreeMap<String, u64> {
        let (mut since, mut longest) = (BTreeMap::new(), BTreeMap::new());
        for job in state.jobs().filter(|job| job.open > 0) {
            let tasks = (0..job.tasks().len() as u32).map(TaskNo);
            for no in tasks.filter(|no| is_ready(job, *no, now)) {
                let known = self.since.get(&(job.id, no)).copied();
                let from = known.unwrap_or_else(|| self.first_seen(job, no, now));
                since.insert((job.id, no), from);
                let wait: &mut u64 = longest.entry(job.spec.queue.clone()).or_default();
                *wait = (*wait).max(now.since(from));
            }
        }
        (self.last, self.since) = (Some(now), since);
        longest
    }

    /// Since when a task is ready that was not at the last look.
    fn first_seen(&self, job: &Job, no: TaskNo, now: Tick) -> Tick {
        let could_start = job.spec.task(no).is_some_and(|task| task.needs.is_empty());
        match self.last {
            Some(last) => last.max(job.submitted.tick),
            // The member has just started. It only knows when a new job was submitted.
            None if could_start && job.started.is_none() => job.submitted.tick,
            None => now,
        }
    }
}

/// Whether an index of the task could start now with enough resources.
fn is_ready(job: &Job, no: TaskNo, now: Tick) -> bool {
    let run = job.task(no);
    let (pending, live) = (run.indices.count(IndexState::Pending), run.indices.count(IndexState::Live));
    let has_room = job.spec.task(no).and_then(|task| task.max_running()).is_none_or(|max| live < max);
    // Only a single index is checked for a pause before its next attempt. Other indices of an array
    // may have none.
    let is_paused =
        run.indices.len() == 1 && run.indices.memory(0).is_some_and(|memory| memory.not_before > now);
    run.phase == Phase::Open && !job.held && !run.held && pending > 0 && has_room && !is_paused
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Request, Target};
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::{Stamp, Wall};
    use muster_state::Entry;

    /// Applies a command at this tick.
    fn apply(state: &mut State, tick: u64, command: &Command) {
        let stamp = Stamp { wall: Wall(0), tick: Tick(tick) };
        state.apply(Entry { index: tick, stamp, command });
    }

    fn submit(state: &mut State, tick: u64, file: &str) {
        let (_, job) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let request = Request { id: format!("r{tick}"), user: "ann".to_owned() };
        let spec = SpecBytes::encode(&job.spec);
        apply(state, tick, &Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
    }

    #[test]
    fn queue_wait_begins_when_a_task_is_ready() {
        let (mut state, mut waits) = (State::new(), QueueWaits::default());
        submit(&mut state, 10, "{queue: a, tasks: {x: {run: x}, y: {run: y, needs: [x]}}}");
        let wait =
            |waits: &mut QueueWaits, state: &State, now| waits.look(state, Tick(now)).get("a").copied();
        assert_eq!(wait(&mut waits, &state, 100), Some(90));
        // The job is on hold from 100 to 300.
        let target = || Target { job: JobId(1), task: None, index: None };
        let request = |id: &str| Request { id: id.to_owned(), user: "ann".to_owned() };
        apply(&mut state, 110, &Command::Hold { request: request("hold"), target: target() });
        assert_eq!(wait(&mut waits, &state, 200), None);
        apply(&mut state, 300, &Command::Release { request: request("release"), target: target() });
        assert_eq!(wait(&mut waits, &state, 400), Some(200), "it was not ready at 200");
        assert_eq!(wait(&mut waits, &state, 1_000), Some(800));
        // A new job has waited since its submission.
        submit(&mut state, 1_100, "{queue: b, tasks: {x: {run: x}}}");
        assert_eq!(waits.look(&state, Tick(1_150)).get("b"), Some(&50));
    }
}
