//! Which attempts a request for output covers, and what is known about the place of their output.

use super::LogQuery;
use crate::service::Service;
use muster_model::command::Target;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_security::access::call;
use muster_state::History;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;

/// Time in ms after which the output of an ended attempt is in the object store. Before that, the
/// worker certainly has it.
const STORED_AFTER_MS: i64 = 30_000;

/// One rank of a requested attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct One {
    pub at: IndexRef,
    pub number: u32,
    pub token: Token,
    pub rank: u32,
    pub worker: WorkerId,
    /// Time since the end of the attempt, ms. `None` if it lives or has just ended.
    pub ended_ms: Option<i64>,
    /// Whether its worker was lost, so that it may not have stored all output.
    pub is_lost: bool,
    /// Offsets in stdout and stderr from which the output is sent.
    pub from: [u64; 2],
}

impl One {
    /// Whether the attempt ended long ago, so that its output is in the object store.
    pub fn is_old(&self) -> bool {
        self.ended_ms.is_some_and(|ms| ms > STORED_AFTER_MS)
    }

    /// Time since the worker reported the end, ms. `None` if the attempt lives or was lost.
    pub fn reported_ms(&self) -> Option<i64> {
        self.ended_ms.filter(|_| !self.is_lost)
    }
}

/// The requested output, with numbers instead of names.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope {
    pub job: JobId,
    pub task: Option<TaskNo>,
    pub position: Option<u32>,
    pub attempt: Option<u32>,
    pub rank: Option<u32>,
}

impl Scope {
    pub fn holds(&self, at: IndexRef, number: u32) -> bool {
        at.job == self.job
            && self.task.is_none_or(|task| task == at.task)
            && self.position.is_none_or(|position| position == at.index)
            && self.attempt.is_none_or(|attempt| attempt == number)
    }

    /// Returns the requested ranks of an attempt, one for each worker.
    pub fn ones(
        &self,
        at: IndexRef,
        number: u32,
        token: Token,
        workers: impl Iterator<Item = WorkerId>,
    ) -> Vec<One> {
        let ranks = (0..).zip(workers).filter(|(rank, _)| self.rank.is_none_or(|wanted| wanted == *rank));
        let one = |(rank, worker)| One {
            at,
            number,
            token,
            rank,
            worker,
            ended_ms: None,
            is_lost: false,
            from: [0, 0],
        };
        ranks.map(one).collect()
    }

    /// The requested ranks of a live attempt, and whether each of them has begun.
    pub fn live(&self, attempt: &Attempt) -> Vec<(One, bool)> {
        let workers = attempt.seats.iter().map(|seat| seat.worker);
        let ones = self.ones(attempt.at, attempt.number, attempt.token, workers).into_iter();
        let has_begun = |one: &One| attempt.state != AttemptState::Starting || attempt.has_started(one.rank);
        ones.map(|one| (one, has_begun(&one))).collect()
    }

    /// The requested ranks of an ended attempt. `now`: the wall clock, ms since 1970.
    pub fn ended(&self, ended: &History, now: i64) -> Vec<One> {
        let workers = ended.seats.iter().map(|seat| seat.worker);
        let (ended_ms, is_lost) = (Some(now - ended.ended.wall.0), ended.cause.is_lost());
        let ones = self.ones(ended.at, ended.number, ended.token, workers).into_iter();
        ones.map(|one| One { ended_ms, is_lost, ..one }).collect()
    }
}

impl Service {
    /// Finds the requested job, task and index, and reads the job's specification.
    ///
    /// # Errors
    /// The job, task or index does not exist, or there is no leader.
    pub(super) async fn scope(&self, query: &mut LogQuery) -> Result<Scope, ApiError> {
        let name = match (&query.task, query.index) {
            (None, None) => query.job.to_string(),
            (Some(task), None) => format!("{}.{task}", query.job),
            (Some(task), Some(index)) => format!("{}.{task}[{index}]", query.job),
            (None, Some(index)) => {
                let found = self.find(&query.job.to_string()).await?;
                let only = self.forward.read(|state| {
                    let tasks = &found.job(state)?.spec.tasks[..];
                    // For a single task, the lookup of the index states what is wrong.
                    let meant = tasks.iter().filter(|task| tasks.len() == 1 || task.array().is_some());
                    only_array(query.job, &meant.map(|task| &*task.name).collect::<Vec<&str>>())
                })?;
                format!("{}.{only}[{index}]", query.job)
            }
        };
        let found = self.find(&name).await;
        let is_forgotten = matches!(found, Err(ApiError::NotRecorded(_))) && query.task.is_none();
        let target = if is_forgotten && self.has_history(query.job).await? {
            // Its output may still be in the store, but its tasks have no names any more.
            Target { job: query.job, task: None, index: None }
        } else {
            let found = found?;
            query.spec = self.forward.read(|state| found.job(state).ok().map(|job| job.spec.clone()));
            found.target
        };
        call::reads(format!("output of {name}"));
        Ok(Scope {
            job: query.job,
            task: target.task,
            position: target.index,
            attempt: query.attempt,
            rank: query.rank,
        })
    }

    /// All requested attempts, in order.
    pub(super) async fn scan(&self, scope: &Scope) -> Result<BTreeMap<(IndexRef, u32, u32), One>, ApiError> {
        // Live attempts are read first. An attempt that ends in between is then found among the
        // ended ones.
        let mut all: BTreeMap<(IndexRef, u32, u32), One> = self.forward.read(|state| {
            let live = state.live_of_job(scope.job).filter(|a| scope.holds(a.at, a.number));
            let ones = live.flat_map(|attempt| scope.live(attempt)).filter(|(_, has_begun)| *has_begun);
            ones.map(|(one, _)| ((one.at, one.number, one.rank), one)).collect()
        });
        let (history, job, task, position) = (self.history.clone(), scope.job, scope.task, scope.position);
        let ended = on_thread(move || history.all(job, task, position));
        let now = wall_ms();
        for ended in ended.await?? {
            if scope.holds(ended.at, ended.number) {
                let ones = scope.ended(&ended, now).into_iter();
                all.extend(ones.map(|one| ((one.at, one.number, one.rank), one)));
            }
        }
        Ok(all)
    }
}

/// The task that an index without a task refers to. `arrays` are the names of the job's arrays.
fn only_array(job: JobId, arrays: &[&str]) -> Result<String, ApiError> {
    match arrays {
        [name] => Ok((*name).to_owned()),
        [] => Err(ApiError::BadRequest(format!("job {job} has no array, so it has no indices"))),
        _ => Err(ApiError::BadRequest(format!(
            "job {job} has several arrays; an index also needs its task: {}",
            task_options(arrays.iter().map(|name| (*name).to_owned()))
        ))),
    }
}

/// The options of `muster logs` that name one of the tasks. A job can have thousands, so only the
/// first are listed.
fn task_options(mut names: impl Iterator<Item = String>) -> String {
    let mut options: Vec<String> = names.by_ref().take(3).map(|name| format!("--task {name}")).collect();
    if names.next().is_some() {
        options.push("…".to_owned());
    }
    options.join(" or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_options_list_the_first_tasks() {
        let options = |names: &[&str]| task_options(names.iter().map(ToString::to_string));
        assert_eq!(options(&["fit", "best"]), "--task fit or --task best");
        assert_eq!(options(&["a", "b", "c", "d"]), "--task a or --task b or --task c or …");
    }

    #[test]
    fn index_without_a_task_refers_to_the_only_array() {
        let only = |arrays: &[&str]| only_array(JobId(3), arrays).map_err(|error| error.to_string());
        assert_eq!(only(&["fit"]).unwrap(), "fit");
        assert!(only(&[]).unwrap_err().contains("job 3 has no array"));
        assert!(only(&["a", "b"]).unwrap_err().contains("--task a or --task b"));
    }
}
