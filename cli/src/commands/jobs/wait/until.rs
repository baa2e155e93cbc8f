//! `muster wait --until`: waits for a milestone before the end of a job. Out of scope: the report of an end.

use crate::commands::jobs::{get_task, running_tasks};
use muster_client::Client;
use muster_client::failure::{DONE, Failure, NO_CODE};
use muster_client::jobs::watch::{Ended, retry_or};
use muster_client::output::visible::visible;
use muster_client::output::zone::localized;
use muster_client::output::{self, OutputArgs};
use muster_documents::{AttemptDoc, CheckpointsDoc, JobDoc, TaskDoc};
use muster_proto::api::GetRequest;
use muster_proto::convert::TargetName;
use serde_json::json;
use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Shortest time between two lines of progress.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The value of `--until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Milestone {
    /// A program runs, on all ranks of a gang, or everything has succeeded already.
    Running,
    /// A checkpoint is committed, also an earlier one.
    Checkpoint,
}

impl Milestone {
    /// Waits for the milestone, and reports it. Returns false if the target ends without it.
    pub(super) async fn wait(
        self,
        client: &mut Client,
        id: &str,
        name: &TargetName,
        format: OutputArgs,
    ) -> Result<bool, Failure> {
        let begun = Instant::now();
        let mut answered = None;
        let mut said = String::new();
        let mut tell_at = begun;
        loop {
            let asked = Instant::now();
            let job = match look(client, id).await {
                Ok(job) => job,
                Err(failure) => {
                    retry_or(&mut answered, failure).await?;
                    continue;
                }
            };
            answered = Some(Instant::now());
            let end = final_state(&job, name);
            if let Some(text) = self.reached(&job, name.index, end.as_deref()) {
                if format.is_json() {
                    let state = end.unwrap_or_else(|| job.state.to_string());
                    output::data(&json!({"id": id, "state": state, "exit_code": DONE}).to_string())?;
                } else {
                    output::talk(&format!("{id} {text}"));
                }
                if self == Self::Checkpoint {
                    warn_of_doubt(client, id).await;
                }
                return Ok(true);
            }
            if end.is_some() {
                return Ok(false);
            }
            let text = progress(&job, name.index);
            if text != said && asked >= tell_at {
                output::talk(&format!("{id} {text}"));
                said = text;
                // A reason can contain a time or a size. The pauses grow, so that a long wait has few lines.
                tell_at = asked + TELL_EVERY.max(begun.elapsed() / 10);
            }
            // The document of a large job is expensive for the member.
            tokio::time::sleep(LOOK_EVERY + asked.elapsed()).await;
        }
    }

    /// What has happened, if it is the milestone. `end` is the final state of the target.
    fn reached(self, job: &JobDoc, index: Option<u32>, end: Option<&str>) -> Option<String> {
        match self {
            // A short program can start and end between two looks.
            Self::Running if end == Some("succeeded") => Some("has already succeeded".to_owned()),
            Self::Running => running(job, index),
            Self::Checkpoint => {
                // What a first attempt resumes from is a save of another job.
                let inherited =
                    attempts(job, index).filter(|it| it.number == 1).find_map(|it| it.resumed_step);
                let own = attempts(job, index)
                    .filter(|it| it.checkpoint_step.is_some() || it.resumed_step != inherited);
                let newest = own.max_by_key(|it| it.checkpoint_step.or(it.resumed_step))?;
                let end = end.map_or_else(String::new, |state| format!(", and has ended as {state}"));
                Some(format!("has a checkpoint at {}{end}", newest.last_save()?))
            }
        }
    }

    /// Reports an end before the milestone. The result is a failure, also if the job has succeeded.
    pub(super) fn missed(self, id: &str, ended: Ended) -> Ended {
        output::talk(&match self {
            Self::Running => format!("error: {id} has ended, and is not running"),
            Self::Checkpoint => format!("error: {id} has ended without a checkpoint"),
        });
        if ended.code != DONE {
            return ended;
        }
        if self == Self::Checkpoint {
            output::talk("hint: `checkpoint.dir` must name the folder in which the program saves");
        }
        Ended { code: NO_CODE, ..ended }
    }
}

/// Warns if no complete checkpoint is kept. The milestone is reached also if the list cannot be read.
async fn warn_of_doubt(client: &mut Client, id: &str) {
    let request = GetRequest { id: id.to_owned() };
    let listed =
        client.document::<CheckpointsDoc>(async |api| api.list_checkpoints(request.clone()).await).await;
    let Ok((_, found)) = listed else { return };
    let best = found.checkpoints.iter().max_by_key(|it| (it.doubt.is_none(), it.step));
    if let Some(doubt) = best.and_then(|it| it.doubt.as_deref()) {
        output::talk(&format!("warning: the checkpoint is doubtful, because {}", visible(doubt)));
    }
}

/// The job with the task that `id` names, or else with its first tasks and those that run.
async fn look(client: &mut Client, id: &str) -> Result<JobDoc, Failure> {
    let mut job = get_task(client, id).await?;
    if job.tasks_omitted > 0 {
        job.tasks.extend(running_tasks(client, id).await?.tasks);
    }
    Ok(job)
}

fn final_state(job: &JobDoc, name: &TargetName) -> Option<String> {
    match name.task {
        Some(_) => super::ended(job, job.tasks.first()?, name.index).map(|ended| ended.state),
        None => job.state.has_ended().then(|| job.state.to_string()),
    }
}

fn attempts(job: &JobDoc, index: Option<u32>) -> impl Iterator<Item = &AttemptDoc> {
    let all = job.tasks.iter().flat_map(|task| &task.attempts);
    all.filter(move |attempt| index.is_none() || attempt.index == index)
}

fn running(job: &JobDoc, index: Option<u32>) -> Option<String> {
    let attempt = attempts(job, index).find(|it| it.shown_state() == "running")?;
    Some(match attempt.ranks.len() {
        0 | 1 => format!("is running on {}", attempt.worker),
        ranks => format!("is running on {ranks} workers"),
    })
}

/// What the target does before its milestone.
fn progress(job: &JobDoc, index: Option<u32>) -> String {
    if let Some(text) = running(job, index) {
        return format!(
            "{text}, and the program's first save (in `checkpoint.dir`, or committed) is still to come"
        );
    }
    let state = match attempts(job, index).find(|it| it.cause.is_none()) {
        Some(live) => format!("is {} on {}", live.shown_state(), live.worker),
        None => "is waiting".to_owned(),
    };
    // A task that waits for other tasks says least.
    let blocked = job.tasks.iter().filter(|task| task.blocker.is_some());
    match blocked.min_by_key(|task| task.state.as_str() == "waiting") {
        Some(TaskDoc { blocker: Some(reason), .. }) => format!("{state}: {}", visible(&localized(reason))),
        _ => state,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_until_looks_at_the_present_attempt_of_its_index() {
        let attempt = |index, state: &str| AttemptDoc {
            index: Some(index),
            state: state.into(),
            worker: "w1".into(),
            ..AttemptDoc::default()
        };
        let attempts = vec![
            AttemptDoc { checkpoint_step: Some(7), ..attempt(0, "evicted") },
            attempt(0, "starting"),
            attempt(1, "running"),
            AttemptDoc { unreachable: true, ..attempt(2, "running") },
        ];
        let job = JobDoc { tasks: vec![TaskDoc { attempts, ..TaskDoc::default() }], ..JobDoc::default() };
        let reached = |milestone: Milestone| {
            [None, Some(0), Some(1), Some(2)].map(|index| milestone.reached(&job, index, None).is_some())
        };
        assert_eq!(reached(Milestone::Running), [true, false, true, false]);
        assert_eq!(reached(Milestone::Checkpoint), [true, true, false, false]);
    }

    #[test]
    fn wait_until_checkpoint_ignores_the_one_from_which_the_job_has_started() {
        let attempts =
            [1, 2].map(|number| AttemptDoc { number, resumed_step: Some(90), ..AttemptDoc::default() });
        let task = TaskDoc { attempts: attempts.to_vec(), ..TaskDoc::default() };
        let job = JobDoc { tasks: vec![task], ..JobDoc::default() };
        assert_eq!(Milestone::Checkpoint.reached(&job, None, None), None);
    }

    #[test]
    fn wait_until_checkpoint_names_a_counted_save_and_a_failure() {
        let saved = AttemptDoc {
            checkpoint_step: Some(4),
            checkpoint_step_source: Some("counter".into()),
            ..AttemptDoc::default()
        };
        let job = JobDoc {
            tasks: vec![TaskDoc { attempts: vec![saved], ..TaskDoc::default() }],
            ..JobDoc::default()
        };
        let text = Milestone::Checkpoint.reached(&job, None, Some("failed"));
        assert_eq!(text.as_deref(), Some("has a checkpoint at save 4, and has ended as failed"));
    }
}
