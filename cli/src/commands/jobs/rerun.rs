//! `muster rerun ID --failed`: runs failed, skipped and cancelled indices again.

use super::rerun_from::Changes;
use super::submit::wait_for_jobs;
use crate::usage_errors::SUBMIT_AGAIN;
use muster_client::failure::{DONE, Done, Failure, UNREACHABLE};
use muster_client::global::Global;
use muster_client::jobs::job_name::resolve_for_change;
use muster_client::jobs::job_page::fetch_all;
use muster_client::jobs::mutate::{MutateArgs, Verb, mutate, target};
use muster_client::{Client, output};
use muster_documents::{JobDoc, TaskDoc, TaskStateWord};
use muster_portable::score::{SERVICE_LABEL, again_hint};
use muster_proto::api::JobPageRequest;
use muster_proto::convert::TargetName;
use std::collections::{BTreeMap, HashSet};

/// Up to this number of jobs, the tasks that run again because of others are named.
const JOBS_MAX: usize = 10;
/// Maximum number of named tasks of a job.
const TASKS_MAX: usize = 10;

/// Runs the failed, skipped and cancelled indices of jobs or tasks again.
///
/// Succeeded indices are kept, except in tasks that depend on an index that runs again: their inputs
/// change, so they run again too.
///
/// With changes instead of --failed, the rerun is a new job, whose ID is printed on stdout. It runs what
/// failed or is affected by a change, and reuses the results of all other tasks.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster rerun 42 --failed\n  muster rerun 42 --param epochs=5 --wait\n  muster rerun 42 --from-step 9000 --param lr=0.001\n  muster rerun 42 --from train --memory 32GiB --workdir ."
)]
pub struct Args {
    /// Rerun only what did not succeed, in the same job. Required without changes, so that the command
    /// cannot be mistaken for a rerun of the whole job.
    #[arg(long, required_unless_present_any = ["from", "from_step", "params", "memory", "workdir", "no_cache"])]
    failed: bool,
    /// Wait until the job ends and return its exit code. Needs IDs instead of a selection.
    #[arg(long, conflicts_with_all = ["all", "mine", "user", "state", "queue", "label", "name"])]
    wait: bool,
    /// Read the inputs of the submission, although their names have newer versions by now.
    #[arg(long)]
    old_inputs: bool,
    #[command(flatten)]
    mutate: MutateArgs,
    #[command(flatten)]
    changes: Changes,
}

/// The tasks that the user named, by job. Empty for the whole job.
type Named = BTreeMap<u64, Vec<String>>;

impl Args {
    /// # Errors
    /// As for [`mutate`].
    pub async fn run(self, global: &Global) -> Done {
        let waits = self.wait;
        let done = async {
            let (code, jobs) = self.rerun(global).await?;
            if !waits {
                return Ok(code);
            }
            if code != DONE {
                return Err(Failure::new(
                    "WRONG_STATE",
                    "not waiting, because not everything could run again",
                )
                .hint("`muster wait ID` waits for the others"));
            }
            wait_for_jobs(&mut Client::new(global)?, global, jobs, None).await
        };
        done.await.map_err(|failure: Failure| if waits { failure.without_job_code() } else { failure })
    }

    /// Returns the exit code, and the new job or the named ones.
    async fn rerun(mut self, global: &Global) -> Result<(u8, Vec<u64>), Failure> {
        self.mutate.old_inputs = self.old_inputs;
        if !self.failed {
            return Ok((DONE, vec![self.changes.run(&self.mutate, global).await?]));
        }
        if self.changes != Changes::default() {
            return Err(Failure::usage("--failed reruns the job as it is, so it takes no changes").hint(
                "leave out --failed for a new job with the changes; for more memory with the same \
                 checkpoints, run `muster update ID --memory SIZE`, then `muster rerun ID --failed`",
            ));
        }
        // The code below needs the numbers of the jobs.
        resolve_for_change(global, &mut self.mutate.ids, Verb::Rerun).await?;
        let named = named(&self.mutate.ids);
        let before = documents(global, &named).await?;
        let is_whole = |job: &&JobDoc| named.get(&job.id).is_some_and(Vec::is_empty);
        if let Some(failure) = before.values().filter(is_whole).find_map(only_checks_scores) {
            return Err(failure);
        }
        let targets: Vec<TargetName> = self.mutate.ids.iter().filter_map(|id| target(id).ok()).collect();
        let first = targets.first().and_then(|target| before.get(&target.job));
        let done = mutate(self.mutate, global, Verb::Rerun)
            .await
            .map_err(|failure| with_next_step(failure, first))?;
        let after = documents(global, &named).await.unwrap_or_default();
        for target in &targets {
            if let (Some(old), Some(new)) = (before.get(&target.job), after.get(&target.job))
                && let Some(line) = kept_line(target, old, new)
            {
                output::talk(&line);
            }
        }
        for (job, doc) in &after {
            if let (Some(old), Some(tasks)) = (before.get(job), named.get(job)) {
                let lines = [stopping_line(old, doc, tasks), line(old, doc, tasks), held_line(doc)];
                lines.into_iter().flatten().for_each(|line| output::talk(&line));
            }
        }
        if let Some(line) = files_line(&after) {
            output::talk(&line);
        }
        let mut seen = HashSet::new();
        Ok((done, targets.iter().map(|target| target.job).filter(|job| seen.insert(*job)).collect()))
    }
}

/// The refusal for a job of `muster score` with failed rows: its task `check` would only find them again.
fn only_checks_scores(job: &JobDoc) -> Option<Failure> {
    let task = |name: &str| job.tasks.iter().find(|task| task.name == name);
    if !job.labels.contains_key(SERVICE_LABEL) || task("score")?.counts.succeeded == 0 {
        return None;
    }
    let sender = if task("replica").is_some() { "replica" } else { "score" };
    let message = format!("job {} has scored its rows, so --failed would send none of them again", job.id);
    (task("check")?.counts.failed > 0)
        .then(|| Failure::new("WRONG_STATE", message).hint(again_hint(&job.id.to_string(), sender)))
}

/// Whether the target of the refused rerun has succeeded.
fn is_about_success(failure: &Failure) -> bool {
    failure.state.as_deref().map(TaskStateWord::from) == Some(TaskStateWord::Succeeded)
}

/// The failure, with the tasks of the job that can run again, or the command that runs a succeeded job again.
fn with_next_step(failure: Failure, job: Option<&JobDoc>) -> Failure {
    let has_succeeded = failure.hint.is_none() && is_about_success(&failure);
    let Some(job) = job else {
        return if has_succeeded { failure.hint(SUBMIT_AGAIN) } else { failure };
    };
    let with_states = |tasks: Vec<&TaskDoc>| {
        let state = |task: &&TaskDoc| format!("{}.{} ({})", job.id, task.name, task.state);
        listed(&tasks.iter().map(state).collect::<Vec<_>>())
    };
    if failure.code == "TASK_NOT_FOUND" {
        return failure.hint(format!("its tasks: {}", with_states(job.tasks.iter().collect())));
    }
    let can_rerun =
        |task: &&TaskDoc| task.counts.finished() > task.counts.succeeded + task.counts.pruned.unwrap_or(0);
    let others: Vec<&TaskDoc> = job.tasks.iter().filter(can_rerun).collect();
    match (has_succeeded, others.is_empty()) {
        (true, true) => failure.hint(SUBMIT_AGAIN),
        (true, false) => failure.hint(format!("tasks that did not succeed: {}", with_states(others))),
        (false, _) => failure,
    }
}

/// How many indices of an array or job run again, and how many keep their results. `None` for one index.
fn kept_line(target: &TargetName, before: &JobDoc, after: &JobDoc) -> Option<String> {
    let is_meant = |task: &TaskDoc| target.task.as_ref().is_none_or(|name| task.name == *name);
    let (mut again, mut kept, mut total) = (0, 0, 0);
    for (old, new) in before.tasks.iter().zip(&after.tasks).filter(|(old, _)| is_meant(old)) {
        let same = old.counts.succeeded.min(new.counts.succeeded);
        again += old.counts.finished() - same - old.counts.pruned.min(new.counts.pruned).unwrap_or(0);
        kept += same;
        total += old.counts.total;
    }
    if target.index.is_some() || again == 0 || total < 2 {
        return None;
    }
    let what = match &target.task {
        Some(task) => format!("{}.{task}", target.job),
        None => format!("job {}", target.job),
    };
    Some(format!("{what}: {again} of {total} indices run again; the results of {kept} are kept"))
}

/// Says that changes of the user's files since the submission have no effect.
fn files_line(jobs: &BTreeMap<u64, JobDoc>) -> Option<String> {
    let with_files: Vec<String> =
        jobs.values().filter(|job| job.has_workdir).map(|job| job.id.to_string()).collect();
    let (jobs, uses, its) = match with_files.as_slice() {
        [] => return None,
        [_] => ("job", "uses", "its"),
        _ => ("jobs", "use", "their"),
    };
    let id = if with_files.len() == 1 { with_files[0].as_str() } else { "ID" };
    Some(format!(
        "{jobs} {} {uses} the files of {its} submission; to use changed files, run `muster rerun {id} --workdir DIR`",
        with_files.join(", ")
    ))
}

fn named(ids: &[String]) -> Named {
    let mut named = Named::new();
    for name in ids.iter().filter_map(|id| target(id).ok()) {
        let is_new = !named.contains_key(&name.job);
        let tasks = named.entry(name.job).or_default();
        match name.task {
            Some(task) if is_new || !tasks.is_empty() => tasks.push(task),
            _ => tasks.clear(),
        }
    }
    if named.len() > JOBS_MAX { Named::new() } else { named }
}

/// The current documents of the jobs that exist.
async fn documents(global: &Global, named: &Named) -> Result<BTreeMap<u64, JobDoc>, Failure> {
    let mut documents = BTreeMap::new();
    if named.is_empty() {
        return Ok(documents);
    }
    let mut client = Client::new(global)?;
    for job in named.keys() {
        let request = JobPageRequest { id: job.to_string(), brief: true, ..JobPageRequest::default() };
        match fetch_all(&mut client, request).await {
            Ok(doc) => {
                documents.insert(*job, doc);
            }
            Err(failure) if failure.exit == UNREACHABLE => return Err(failure),
            // The change itself reports an unknown job.
            Err(_) => {}
        }
    }
    Ok(documents)
}

/// Names the tasks whose cancelled attempts still stop. They start again after that.
fn stopping_line(before: &JobDoc, after: &JobDoc, named: &[String]) -> Option<String> {
    let stops = |(old, new): &(&TaskDoc, &TaskDoc)| {
        old.counts.stopping > 0 && new.counts.stopping > 0 && (named.is_empty() || named.contains(&new.name))
    };
    let both = before.tasks.iter().zip(&after.tasks);
    let tasks: Vec<String> =
        both.filter(stops).map(|(_, task)| format!("{}.{}", after.id, task.name)).collect();
    match tasks.as_slice() {
        [] => None,
        [task] => Some(format!("{task} still stops, and starts again when its old attempt has ended")),
        tasks => {
            Some(format!("{} still stop, and start again when their old attempts have ended", listed(tasks)))
        }
    }
}

/// Names the tasks that do not start, because a rerun does not end a hold.
fn held_line(job: &JobDoc) -> Option<String> {
    let held = job.tasks.iter().filter(|task| task.counts.held > 0);
    let tasks: Vec<String> = held.map(|task| format!("{}.{}", job.id, task.name)).collect();
    (!tasks.is_empty()).then(|| format!("on hold until `muster release {}`: {}", job.id, listed(&tasks)))
}

/// Names the tasks that run again only because they depend on others.
fn line(before: &JobDoc, after: &JobDoc, named: &[String]) -> Option<String> {
    let runs_again = |(old, new): &(&TaskDoc, &TaskDoc)| {
        let (was, is) = (&old.counts, &new.counts);
        let is_named = named.is_empty() || named.contains(&new.name);
        is.succeeded < was.succeeded
            || is.stopping > was.stopping
            || (!is_named && is.finished() < was.finished())
    };
    let tasks: Vec<String> = before
        .tasks
        .iter()
        .zip(&after.tasks)
        .filter(runs_again)
        .map(|(_, task)| format!("{}.{}", after.id, task.name))
        .collect();
    (!tasks.is_empty()).then(|| format!("also running again, because of new inputs: {}", listed(&tasks)))
}

/// The first tasks, and the number of the others.
fn listed(tasks: &[String]) -> String {
    let shown = tasks.get(..TASKS_MAX).unwrap_or(tasks).join(", ");
    match tasks.len().saturating_sub(TASKS_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::CountsDoc;

    fn job(tasks: &[(&str, CountsDoc)]) -> JobDoc {
        let task = |(name, counts): &(&str, CountsDoc)| TaskDoc {
            name: (*name).into(),
            counts: *counts,
            ..TaskDoc::default()
        };
        JobDoc { id: 42, tasks: tasks.iter().map(task).collect(), ..JobDoc::default() }
    }

    #[test]
    fn rerun_names_the_tasks_that_depend_on_others() {
        let counts = |succeeded, failed, skipped, waiting| CountsDoc {
            succeeded,
            failed,
            skipped,
            waiting,
            ..CountsDoc::default()
        };
        let before =
            job(&[("fit", counts(5, 3, 0, 0)), ("best", counts(1, 0, 0, 0)), ("mail", counts(0, 0, 1, 0))]);
        let after =
            job(&[("fit", counts(5, 0, 0, 3)), ("best", counts(0, 0, 0, 1)), ("mail", counts(0, 0, 0, 1))]);
        let text = |tasks: &str| Some(format!("also running again, because of new inputs: {tasks}"));
        assert_eq!(line(&before, &after, &[]), text("42.best"));
        assert_eq!(line(&before, &after, &["fit".to_owned()]), text("42.best, 42.mail"));
        assert_eq!(line(&after, &after, &[]), None);
    }

    #[test]
    fn rerun_says_that_a_stopping_task_starts_later() {
        let stopping = |stopping| CountsDoc { stopping, ..CountsDoc::default() };
        let text =
            |tasks: &[(&str, CountsDoc)], named: &[String]| stopping_line(&job(tasks), &job(tasks), named);
        let one = text(&[("a", stopping(1)), ("b", stopping(0))], &[]);
        assert_eq!(one.as_deref(), Some("42.a still stops, and starts again when its old attempt has ended"));
        let two = text(&[("a", stopping(1)), ("b", stopping(2))], &[]);
        let expected = "42.a, 42.b still stop, and start again when their old attempts have ended";
        assert_eq!(two.as_deref(), Some(expected));
        assert_eq!(text(&[("a", stopping(1))], &["b".to_owned()]), None);
    }

    #[test]
    fn rerun_names_the_tasks_that_are_still_on_hold() {
        let held = |held| CountsDoc { held, ..CountsDoc::default() };
        assert_eq!(held_line(&job(&[("a", held(0))])), None);
        let line = held_line(&job(&[("a", held(0)), ("b", held(4))]));
        assert_eq!(line.as_deref(), Some("on hold until `muster release 42`: 42.b"));
    }

    #[test]
    fn rerun_says_that_it_uses_the_files_of_the_submission() {
        let job = |id, has_workdir| (id, JobDoc { id, has_workdir, ..JobDoc::default() });
        assert_eq!(files_line(&BTreeMap::from([job(1, false)])), None);
        let expected = "job 2 uses the files of its submission; to use changed files, run `muster rerun 2 --workdir DIR`";
        assert_eq!(files_line(&BTreeMap::from([job(1, false), job(2, true)])).as_deref(), Some(expected));
    }

    fn has_succeeded() -> Failure {
        Failure { state: Some("succeeded".into()), ..Failure::new("WRONG_STATE", "nothing to rerun") }
    }

    #[test]
    fn rerun_of_a_succeeded_job_names_submit() {
        assert_eq!(with_next_step(has_succeeded(), None).hint.as_deref(), Some(SUBMIT_AGAIN));
    }

    #[test]
    fn rerun_of_another_task_gets_the_tasks_with_their_states() {
        let failed = CountsDoc { failed: 1, total: 1, ..CountsDoc::default() };
        let succeeded = CountsDoc { succeeded: 1, total: 1, ..CountsDoc::default() };
        let mut job = job(&[("prep", succeeded), ("fit", failed)]);
        job.tasks[0].state = "succeeded".into();
        job.tasks[1].state = "failed".into();
        let hint = |failure| with_next_step(failure, Some(&job)).hint;
        assert_eq!(
            hint(Failure::new("TASK_NOT_FOUND", "job 42 has no task \"y\"")).as_deref(),
            Some("its tasks: 42.prep (succeeded), 42.fit (failed)")
        );
        assert_eq!(hint(has_succeeded()).as_deref(), Some("tasks that did not succeed: 42.fit (failed)"));
    }

    #[test]
    fn rerun_counts_the_indices_that_run_again_and_those_that_are_kept() {
        let counts = |succeeded, failed, ready| CountsDoc {
            succeeded,
            failed,
            ready,
            total: succeeded + failed + ready,
            ..CountsDoc::default()
        };
        let before = job(&[("fit", counts(3, 7, 0)), ("best", counts(1, 0, 0))]);
        let after = job(&[("fit", counts(3, 0, 7)), ("best", counts(0, 0, 1))]);
        let line = |id: &str| kept_line(&target(id).unwrap(), &before, &after);
        assert_eq!(
            line("42.fit").as_deref(),
            Some("42.fit: 7 of 10 indices run again; the results of 3 are kept")
        );
        assert_eq!(
            line("42").as_deref(),
            Some("job 42: 8 of 11 indices run again; the results of 3 are kept")
        );
        assert_eq!((line("42.fit[3]"), line("42.best")), (None, None));
    }

    #[test]
    fn rerun_of_a_job_includes_its_named_tasks() {
        let ids = ["4.a", "4", "4.b", "5.a[3]", "x"].map(str::to_owned);
        assert_eq!(named(&ids), Named::from([(4, Vec::new()), (5, vec!["a".to_owned()])]));
    }
}
