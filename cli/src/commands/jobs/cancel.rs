//! `muster cancel ID…`: cancels jobs, tasks or indices that are not final.

use crate::commands::artifacts::other_sources::kept_step;
use crate::commands::services;
use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_page::fetch;
use muster_client::jobs::mutate::{MutateArgs, Verb, mutate_and_list};
use muster_client::output::plural::plural;
use muster_client::{Client, output};
use muster_documents::{AttemptDoc, AttemptStateWord, JobDoc, TaskDoc, TaskStateWord};
use muster_model::values::shell::quoted;
use muster_proto::api::JobPageRequest;

/// Up to this number of targets, the tasks that the cancel waits for are named.
const TARGETS_MAX: usize = 10;
/// Maximum number of these tasks for each target.
const TASKS_MAX: u32 = 10;
const DISCARD_HINT: &str = "hint: the cancel waits for that; `--discard-results` gives it up";

/// Cancels jobs, tasks or indices.
///
/// Running attempts are stopped, and waiting tasks never start. What has already ended is named and is
/// no error. An attempt ends when its last save and its results are stored, also after a second cancel.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cancel 42 43.train '44.train[7]'\n  muster cancel --discard-results 42.train\n  muster cancel --mine --state pending\n  muster cancel --queue research --label sweep=lr"
)]
pub struct Args {
    /// Stop at once, and give up the last save and the results that are not stored yet. Committed checkpoints stay.
    #[arg(long)]
    discard_results: bool,
    #[command(flatten)]
    mutate: MutateArgs,
}

impl Args {
    /// # Errors
    /// As for [`mutate_and_list`].
    pub async fn run(mut self, global: &Global) -> Done {
        self.mutate.discard_results = self.discard_results;
        let mut ids = Vec::new();
        let done = mutate_and_list(self.mutate, global, Verb::Cancel, &mut ids).await?;
        // The change has been made, whether this can be read or not.
        for line in remarks(global, &ids, self.discard_results).await.unwrap_or_default() {
            output::talk(&line);
        }
        Ok(done)
    }
}

/// Names what the cancel waits for, the cleanups, and the replicas that will be replaced.
async fn remarks(global: &Global, ids: &[String], is_discarding: bool) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    if ids.is_empty() || ids.len() > TARGETS_MAX {
        return Ok(found);
    }
    let mut client = Client::new(global)?;
    let mut waits = false;
    for id in ids {
        let states = vec!["running".to_owned()];
        let request =
            JobPageRequest { id: id.clone(), states, limit: TASKS_MAX, ..JobPageRequest::default() };
        // A job that does not exist was reported before.
        if let Ok(page) = fetch(&mut client, &request).await {
            if !is_discarding {
                let before = found.len();
                found.extend(page.job.tasks.iter().filter_map(|task| finished_line(&page.job, task)));
                found.extend(page.job.tasks.iter().filter_map(|task| interrupted_line(&page.job, task)));
                waits |= found.len() > before;
            }
            found.extend(services::replacement_note(&page.job));
            found.extend(results(&mut client, id, is_discarding).await);
            if page.job.counts.total > 1 && page.job.started.is_some() && !id.contains('.') {
                let all = JobPageRequest { id: id.clone(), brief: true, ..JobPageRequest::default() };
                found.extend(cleanups(&fetch(&mut client, &all).await?.job));
            }
        }
    }
    if waits {
        found.push(DISCARD_HINT.to_owned());
    }
    Ok(found)
}

/// Says where the results of a cancelled job, task or index are. Empty if that cannot be read.
pub(super) async fn results(client: &mut Client, id: &str, is_discarding: bool) -> Vec<String> {
    let states = vec!["running".to_owned(), "cancelled".to_owned()];
    let request = JobPageRequest { id: id.to_owned(), states, limit: TASKS_MAX, ..JobPageRequest::default() };
    match fetch(client, &request).await {
        Ok(page) => result_lines(&page.job, id, is_discarding),
        Err(_) => Vec::new(),
    }
}

fn result_lines(job: &JobDoc, id: &str, is_discarding: bool) -> Vec<String> {
    // A replica stores no results.
    if services::replacement_note(job).is_some() {
        return Vec::new();
    }
    let all = || job.tasks.iter().flat_map(attempts);
    let download = format!("`muster artifact get {}`", quoted(id));
    let mut lines = Vec::new();
    if !is_discarding && all().any(|it| it.asked_to_stop.is_some() && it.ended.is_none()) {
        lines.push(format!("hint: after its end, {download} fetches any results, as rejected outputs"));
    } else if all().any(|it| !it.rejected_outputs.is_empty()) {
        lines.push(format!("hint: {download} fetches its results, as rejected outputs"));
    }
    lines.extend(kept_step(job.id, job.tasks.iter()).map(|step| format!("hint: {step}")));
    lines
}

/// Names the cleanup tasks that the cancel of a whole job has dropped, and those that it has left.
fn cleanups(job: &JobDoc) -> Vec<String> {
    let lines = job.tasks.iter().filter(|task| !task.needs.is_empty()).filter_map(|task| {
        let is_cleanup = matches!(task.rule.as_str(), "always" | "all_done")
            || task.needs.iter().any(|need| need.when == "finished");
        let what = match task.state {
            TaskStateWord::Cancelled if is_cleanup => {
                "is cancelled too, whatever its rule; `after_cancel: true` lets a cleanup outlast one cancel"
            }
            TaskStateWord::Waiting | TaskStateWord::Ready => {
                "still runs because of `after_cancel`; a second cancel ends it"
            }
            _ => return None,
        };
        Some(format!("{}.{} {what}", job.id, task.name))
    });
    lines.take(TASKS_MAX as usize).collect()
}

/// The attempts of the task, or of its index if the cancel has named one.
fn attempts(task: &TaskDoc) -> impl Iterator<Item = &AttemptDoc> {
    let index = task.selected.as_ref().map(|selected| selected.index);
    task.attempts.iter().filter(move |attempt| index.is_none() || attempt.index == index)
}

/// Names the interrupted attempts that store something, or are known to make saves.
fn interrupted_line(job: &JobDoc, task: &TaskDoc) -> Option<String> {
    let is_awaited = |attempt: &&AttemptDoc| match attempt.state {
        AttemptStateWord::Storing => attempt.asked_to_stop.is_some(),
        AttemptStateWord::Stopping => attempt.checkpoint_step.or(attempt.resumed_step).is_some(),
        _ => false,
    };
    let awaited: Vec<&AttemptDoc> = attempts(task).filter(is_awaited).collect();
    let name = format!("{}.{}", job.id, task.name);
    match awaited.as_slice() {
        [] => None,
        [attempt] => {
            let index = attempt.index.map_or_else(String::new, |index| format!("[{index}]"));
            Some(format!("{name}{index} ends when {} has stored its last save and results", attempt.worker))
        }
        all => Some(format!(
            "{} of {name} end when their last saves and results are stored",
            plural(all.len() as u64, "index")
        )),
    }
}

/// Names the attempts that had finished before the cancel, and whose results are still being stored.
fn finished_line(job: &JobDoc, task: &TaskDoc) -> Option<String> {
    // The document of an attempt has its exit status only after the upload.
    const UNLESS: &str = " (unless the program had failed)";
    let is_kept =
        |attempt: &&AttemptDoc| attempt.state == AttemptStateWord::Storing && attempt.asked_to_stop.is_none();
    let kept: Vec<&AttemptDoc> = attempts(task).filter(is_kept).collect();
    let name = format!("{}.{}", job.id, task.name);
    match kept.as_slice() {
        [] => None,
        [attempt] => {
            let index = attempt.index.map_or_else(String::new, |index| format!("[{index}]"));
            let worker = &attempt.worker;
            Some(format!(
                "{name}{index} had finished and is not cancelled; {worker} still stores its results{UNLESS}"
            ))
        }
        kept => Some(format!(
            "{} of {name} had finished and are not cancelled; their results are still being stored{UNLESS}",
            plural(kept.len() as u64, "index")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancel_names_a_finished_task_whose_results_are_being_stored() {
        let attempt = |index, state: &str| AttemptDoc {
            index,
            state: state.into(),
            worker: "w1".into(),
            ..AttemptDoc::default()
        };
        let text = |attempts| {
            let task = TaskDoc { name: "fit".into(), attempts, ..TaskDoc::default() };
            finished_line(&JobDoc { id: 4, ..JobDoc::default() }, &task)
        };
        let one = "4.fit had finished and is not cancelled; w1 still stores its results \
                   (unless the program had failed)";
        assert_eq!(text(vec![attempt(None, "storing")]).as_deref(), Some(one));
        let two = "2 indices of 4.fit had finished and are not cancelled; their results are still being stored \
             (unless the program had failed)";
        let indices = [(1, "storing"), (2, "stopping"), (3, "storing")];
        let attempts = indices.map(|(index, state)| attempt(Some(index), state)).to_vec();
        assert_eq!(text(attempts).as_deref(), Some(two));
        let evicted = AttemptDoc { asked_to_stop: Some("now".into()), ..attempt(None, "storing") };
        assert_eq!(text(vec![evicted]), None);
    }

    #[test]
    fn cancel_names_the_last_save_that_it_waits_for() {
        let awaited = Some("4.fit ends when w1 has stored its last save and results");
        for (state, checkpoint_step, expected) in
            [("storing", None, awaited), ("stopping", Some(7), awaited), ("stopping", None, None)]
        {
            let attempt = AttemptDoc {
                state: state.into(),
                worker: "w1".into(),
                asked_to_stop: Some("now".into()),
                checkpoint_step,
                ..AttemptDoc::default()
            };
            let task = TaskDoc { name: "fit".into(), attempts: vec![attempt], ..TaskDoc::default() };
            let line = interrupted_line(&JobDoc { id: 4, ..JobDoc::default() }, &task);
            assert_eq!(line.as_deref(), expected, "{state} {checkpoint_step:?}");
        }
    }

    #[test]
    fn cancel_names_stored_results_and_kept_files() {
        let lines = |attempt: AttemptDoc| {
            let task = TaskDoc { name: "fit".into(), attempts: vec![attempt], ..TaskDoc::default() };
            result_lines(&JobDoc { id: 4, tasks: vec![task], ..JobDoc::default() }, "4", false).join("\n")
        };
        let stored = lines(AttemptDoc { rejected_outputs: vec!["output".into()], ..AttemptDoc::default() });
        assert_eq!(stored, "hint: `muster artifact get 4` fetches its results, as rejected outputs");
        let files = muster_documents::KeptFilesDoc {
            worker: "w1".into(),
            path: "kept/4.fit-1".into(),
            files: "output/rows.csv".into(),
            size: 1,
            until: "2999-01-01T00:00:00Z".into(),
            reason: None,
        };
        let kept = lines(AttemptDoc { number: 1, kept: vec![files], ..AttemptDoc::default() });
        assert!(kept.contains("'4.fit#1:'") && kept.contains("(output/rows.csv), at most until "), "{kept}");
    }
}
