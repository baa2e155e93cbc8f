//! `muster wait ID…`: waits until jobs end and returns their exit code.

mod until;

use super::get_task;
use super::show::find_task;
use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure, NO_CODE};
use muster_client::global::Global;
use muster_client::jobs::cause::{code_of_cause, print_cause_after};
use muster_client::jobs::failed::keep_failed;
use muster_client::jobs::flaws::{print_warnings, warnings};
use muster_client::jobs::job_name::resolve_to_wait;
use muster_client::jobs::mutate::target;
use muster_client::jobs::watch::{Ended, retry_or, until_final};
use muster_client::jobs::{summary, waiting};
use muster_client::output::status::StatusLine;
use muster_client::output::{self, OutputArgs};
use muster_documents::{AttemptStateWord, JobDoc, JobStateWord, TaskDoc};
use muster_model::values::duration::Millis;
use muster_model::values::shell::quoted;
use serde_json::json;
use std::time::{Duration, Instant};
use until::Milestone;

/// Waits until jobs, tasks or indices end.
///
/// The exit code is that of the first one, in the given order, that did not succeed. A skipped task
/// has the code of the failed or cancelled task that has skipped it, or else 0.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster wait 42\n  muster wait last\n  muster wait 42 --until checkpoint\n  muster wait 42.prepare 43 --timeout 10m"
)]
pub struct Args {
    /// Job (42), task (42.train) or index (42.train[7]). A job can also be named; `last` is your
    /// newest job.
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    /// Wait only until this happens. If the job ends before, the exit code is that of its failure, or 125.
    #[arg(long, value_name = "WHAT")]
    until: Option<Milestone>,
    /// Maximum time to wait; after it, the exit code is 125 and the job continues.
    #[arg(long, value_name = "DURATION")]
    timeout: Option<Millis>,
    /// Count a task that a failure has skipped as failed. This is the default.
    #[arg(long = "strict")]
    _strict: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// Every failure that is not the end of the job has exit code 125.
    pub async fn run(self, global: &Global) -> Done {
        let mut awaited = None;
        let waiting = Box::pin(self.wait(global, &mut awaited));
        let Some(limit) = self.timeout else { return waiting.await.map_err(Failure::without_job_code) };
        let timed = tokio::time::timeout(Duration::from_millis(limit.0), waiting).await;
        if let Ok(done) = timed {
            return done.map_err(Failure::without_job_code);
        }
        if let Some(id) = awaited.as_deref().filter(|_| !self.output.is_json())
            && let Ok(mut client) = Client::new(global)
            && let Some(text) = summary::obstacles(&mut client, id).await
        {
            output::talk(&text);
        }
        let id = quoted(awaited.as_ref().unwrap_or(&self.ids[0]));
        let message = format!("stopped waiting for {} after {limit}", self.ids.join(", "));
        let hint = format!("nothing was cancelled; `muster show {id}` shows the state");
        Err(Failure::new("TIMEOUT", message).hint(hint).without_job_code())
    }

    /// Keeps the ID for which it waits in `awaited`.
    async fn wait(&self, global: &Global, awaited: &mut Option<String>) -> Done {
        let mut client = Client::new(global)?;
        // All names are replaced first, because newer jobs may follow while this one is awaited.
        let mut targets = Vec::with_capacity(self.ids.len());
        for id in &self.ids {
            let id = resolve_to_wait(&mut client, id).await?;
            targets.push((target(&id)?, id));
        }
        let mut code = DONE;
        for (name, id) in &targets {
            *awaited = Some(id.clone());
            if let Some(milestone) = self.until
                && Box::pin(milestone.wait(&mut client, id, name, self.output)).await?
            {
                continue;
            }
            let mut ended = match &name.task {
                None => {
                    let line = StatusLine;
                    let ended = until_final(&mut client, name.job, |text| line.show(text));
                    let ended = waiting::beside(global, name.job, ended).await?;
                    if let Some(job) = print_warnings(&mut client, name.job).await {
                        job.warnings.iter().for_each(|text| output::talk(&format!("warning: {text}")));
                    }
                    ended
                }
                Some(task) => task_final(&mut client, id, name.index, task).await?,
            };
            if let Some(milestone) = self.until {
                ended = milestone.missed(id, ended);
            }
            let has_summary = name.task.is_none() && !self.output.is_json();
            let told = if has_summary { summary::of_ended(&mut client, name.job).await } else { None };
            if self.output.is_json() {
                output::data(&json!({"id": id, "state": ended.state, "exit_code": ended.code}).to_string())?;
            } else {
                let text = told.as_ref().map(|told| summary::after_state(told, output::time::now_ms()));
                output::talk(&format!("{id} {}{}", ended.state, text.unwrap_or_default()));
            }
            print_cause_after(&mut client, name, &ended, told.as_ref()).await;
            if code == DONE {
                code = ended.code;
            }
        }
        Ok(code)
    }
}

/// Polls the job until the task or index is final, because only jobs have a stream of events. Four
/// requests per second are cheap.
async fn task_final(client: &mut Client, id: &str, index: Option<u32>, task: &str) -> Result<Ended, Failure> {
    let mut answered = None;
    loop {
        let job = match get_task(client, id).await {
            Ok(job) => job,
            Err(failure) => {
                retry_or(&mut answered, failure).await?;
                continue;
            }
        };
        answered = Some(Instant::now());
        let found = find_task(&job, task)?;
        if let Some(mut ended) = ended(&job, found, index) {
            warnings(&job, Some((found, index))).iter().for_each(|line| output::talk(line));
            if let Some(root) = found.failed_upstream.as_ref().filter(|_| ended.state == "skipped") {
                output::talk(&format!("{id} did not run, because {}.{root} did not succeed", job.id));
                let job = get_task(client, &format!("{}.{root}", job.id)).await?;
                ended.code = code_after(&job, find_task(&job, root)?);
            }
            return Ok(ended);
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// The exit code of a task that was skipped because `root` did not succeed.
fn code_after(job: &JobDoc, root: &TaskDoc) -> u8 {
    if root.state.as_str() == "cancelled" { NO_CODE } else { code_of_failure(job, root, None) }
}

/// Whether this state of an attempt is also the result of its index.
fn is_final(state: &str) -> bool {
    matches!(state, "succeeded" | "failed" | "skipped" | "cancelled")
}

fn ended(job: &JobDoc, task: &TaskDoc, index: Option<u32>) -> Option<Ended> {
    let attempts = || task.attempts.iter().filter(|a| index.is_none_or(|i| a.index == Some(i)));
    let job_final = job.state.has_ended();
    let state = match index {
        Some(_) if task.selected.as_ref().is_some_and(|it| it.pruned) => "pruned".to_owned(),
        None if task.state.has_ended() => task.state.to_string(),
        None => return None,
        Some(_) => {
            let last = attempts().next_back();
            match last {
                Some(a) if a.state == AttemptStateWord::Succeeded => "succeeded".to_owned(),
                Some(a) if task.state.has_ended() || job_final => {
                    if is_final(a.state.as_str()) {
                        a.state.to_string()
                    } else {
                        task.state.to_string()
                    }
                }
                None if task.state.has_ended() => task.state.to_string(),
                _ => return None,
            }
        }
    };
    let code = match state.as_str() {
        "succeeded" | "skipped" | "pruned" => DONE,
        "failed" => code_of_failure(job, task, index),
        _ => NO_CODE,
    };
    Some(Ended { state, code })
}

/// The exit code of the first failure of a task or index. The job has the same code if nothing else in it
/// failed.
fn code_of_failure(job: &JobDoc, task: &TaskDoc, index: Option<u32>) -> u8 {
    let is_only =
        index.is_none() && job.state == JobStateWord::Failed && job.counts.failed == task.counts.failed;
    if let Some(code) = job.exit_code.filter(|_| is_only) {
        return u8::try_from(code).unwrap_or(NO_CODE);
    }
    let mut task = task.clone();
    if let Some(index) = index {
        task.attempts.retain(|attempt| attempt.index.is_none_or(|of| of == index));
        // The list of failed indices has a limit, and this one has failed in any case.
        task.failed.clear();
    }
    keep_failed(&mut task);
    let first = task.attempts.iter().min_by(|a, b| a.ended.cmp(&b.ended));
    first.and_then(|attempt| attempt.cause.as_deref()).map_or(NO_CODE, code_of_cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{AttemptDoc, CountsDoc};

    fn attempt(index: u32, state: &str, cause: &str) -> AttemptDoc {
        AttemptDoc {
            index: Some(index),
            state: state.into(),
            cause: Some(cause.into()),
            ..AttemptDoc::default()
        }
    }

    #[test]
    fn wait_returns_the_exit_code_of_a_task_or_index() {
        let job = JobDoc { state: "running".into(), ..JobDoc::default() };
        let mut task = TaskDoc {
            state: "running".into(),
            counts: CountsDoc { failed: 1, ..CountsDoc::default() },
            attempts: vec![attempt(0, "succeeded", "exit(0)"), attempt(1, "failed", "exit(7)")],
            ..TaskDoc::default()
        };
        assert_eq!(ended(&job, &task, None), None);
        assert_eq!(ended(&job, &task, Some(0)), Some(Ended { state: "succeeded".into(), code: 0 }));
        assert_eq!(ended(&job, &task, Some(1)), None, "another attempt may follow");
        task.state = "failed".into();
        assert_eq!(ended(&job, &task, Some(1)), Some(Ended { state: "failed".into(), code: 7 }));
        assert_eq!(ended(&job, &task, None), Some(Ended { state: "failed".into(), code: 7 }));
    }

    #[test]
    fn wait_for_a_skipped_task_returns_the_code_of_its_cause() {
        for (state, expected) in [("failed", 7), ("cancelled", NO_CODE)] {
            let counts = CountsDoc { failed: 1, ..CountsDoc::default() };
            let attempts = vec![attempt(0, "failed", "exit(7)")];
            let root = TaskDoc { state: state.into(), counts, attempts, ..TaskDoc::default() };
            let job = JobDoc { state: "running".into(), ..JobDoc::default() };
            assert_eq!(code_after(&job, &root), expected, "{state}");
        }
    }

    #[test]
    fn wait_for_the_only_task_of_a_job_returns_the_same_code_as_for_the_job() {
        let at = |second: u32, attempt| AttemptDoc {
            ended: Some(format!("2026-01-01T00:00:0{second}.000Z")),
            ..attempt
        };
        let counts = CountsDoc { total: 3, failed: 2, ..CountsDoc::default() };
        let attempts = vec![
            at(3, attempt(0, "failed", "launch(x)")),
            // Repeated with success.
            at(1, attempt(1, "failed", "exit(9)")),
            at(2, attempt(1, "succeeded", "exit(0)")),
            at(2, attempt(2, "failed", "exit(17)")),
        ];
        let task = TaskDoc { state: "failed".into(), counts, attempts, ..TaskDoc::default() };
        let mut job = JobDoc { state: "running".into(), counts, ..JobDoc::default() };
        let code = |job: &JobDoc, index| ended(job, &task, index).map(|ended| ended.code);
        assert_eq!([None, Some(0), Some(2)].map(|index| code(&job, index)), [Some(17), Some(125), Some(17)]);
        // Times have milliseconds, so only the job knows the first of two failures at the same time.
        job.state = JobStateWord::Failed;
        job.exit_code = Some(125);
        assert_eq!(code(&job, None), Some(125));
    }
}
