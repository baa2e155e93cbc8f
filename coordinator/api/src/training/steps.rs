//! The steps of running trainings, for lists. They come from the leader's vitals, as those of `muster ranks` do.

use crate::access::visible::sees_job;
use crate::service::Service;
use futures::future::join_all;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_state::State;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of attempts of one job, and of all. On a follower, each is a request to the leader.
const PER_JOB_MAX: usize = 8;
const ATTEMPTS_MAX: usize = 100;
/// A list does not wait for a leader that hangs.
const WITHIN: Duration = Duration::from_millis(300);

#[derive(Debug)]
struct RunningTask {
    job: u64,
    name: String,
    token: Token,
    /// In the order of the ranks.
    workers: Vec<WorkerId>,
    /// That of the first rank with one, as in the summary of the job.
    step: Option<u64>,
}

/// The last steps of running tasks. An array has no step.
#[derive(Debug, Default)]
pub struct LiveSteps(Vec<RunningTask>);

impl LiveSteps {
    #[must_use]
    pub fn of_task(&self, job: u64, name: &str) -> Option<u64> {
        self.0.iter().find(|task| task.job == job && task.name == name)?.step
    }

    /// `None` unless exactly one task of the job reports steps.
    #[must_use]
    pub fn of_job(&self, job: u64) -> Option<u64> {
        let mut steps = self.0.iter().filter(|task| task.job == job).filter_map(|task| task.step);
        let first = steps.next()?;
        steps.next().is_none().then_some(first)
    }
}

fn running_task(state: &State, attempt: &Attempt) -> Option<RunningTask> {
    let job = state.job(attempt.at.job).filter(|job| sees_job(state, job.id))?;
    let task = job.spec.task(attempt.at.task).filter(|task| task.array().is_none())?;
    (attempt.state != AttemptState::Starting).then(|| RunningTask {
        job: job.id.0,
        name: task.name.to_string(),
        token: attempt.token,
        workers: attempt.seats.iter().map(|seat| seat.worker).collect(),
        step: None,
    })
}

fn running_tasks(state: &State, jobs: &[u64]) -> Vec<RunningTask> {
    let live = jobs.iter().flat_map(|job| state.live_of_job(JobId(*job)).take(PER_JOB_MAX));
    live.filter_map(|attempt| running_task(state, attempt)).take(ATTEMPTS_MAX).collect()
}

impl Service {
    /// The steps of those of these jobs that the caller may see. Without an answer of the leader, there are none.
    pub async fn live_steps(&self, jobs: &[u64]) -> LiveSteps {
        let tasks = self.forward.read(|state| running_tasks(state, jobs));
        LiveSteps(join_all(tasks.into_iter().map(|task| self.with_live_step(task))).await)
    }

    async fn with_live_step(&self, task: RunningTask) -> RunningTask {
        let heard = timeout(WITHIN, self.vitals(task.token)).await.ok().flatten();
        let step =
            heard.and_then(|ranks| task.workers.iter().find_map(|worker| ranks.get(worker)?.vitals.step));
        RunningTask { step, ..task }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_of_a_job_is_that_of_its_only_reporting_task() {
        let task = |job, name: &str, step| RunningTask {
            job,
            name: name.to_owned(),
            token: Token(1),
            workers: Vec::new(),
            step,
        };
        let steps = LiveSteps(vec![
            task(1, "server", None),
            task(1, "train", Some(7)),
            task(2, "small", Some(8)),
            task(2, "large", Some(9)),
        ]);
        assert_eq!([steps.of_job(1), steps.of_job(2), steps.of_task(2, "large")], [Some(7), None, Some(9)]);
    }
}
