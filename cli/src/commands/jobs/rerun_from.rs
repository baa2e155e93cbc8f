//! `muster rerun ID --from TASK`: submits a job again with changes, and keeps the results that they do not
//! affect.

use super::init::place::presumed_workdir;
use muster_client::change::keeps_times;
use muster_client::failure::Failure;
use muster_client::global::Global;
use muster_client::job_input::ignored::{PatternPlace, warning_of};
use muster_client::jobs::job_name::resolve_target;
use muster_client::jobs::job_page::fetch;
use muster_client::jobs::mutate::MutateArgs;
use muster_client::jobs::{sent_code, ship};
use muster_client::{Client, output, parse, request_id, user};
use muster_documents::{AffectedDoc, RerunDoc};
use muster_leader::rerun::UNLESS_CACHED;
use muster_proto::api::JobPageRequest;
use muster_proto::api::RerunFromRequest;
use std::path::{Path, PathBuf};

/// Maximum number of tasks that are named in each list.
const TASKS_MAX: usize = 10;

/// Changes with which a rerun is a new job.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "As a new job, with changes")]
pub struct Changes {
    /// Run this task again, and all that depend on it. Can be repeated.
    #[arg(long, value_name = "TASK")]
    from: Vec<String>,
    /// Continue from the kept checkpoint of this step, or with this name, e.g. 42.train#3@500. If several
    /// tasks have the step, --from selects them.
    #[arg(long, value_name = "STEP")]
    from_step: Option<String>,
    /// Set a parameter. The tasks that use it run again.
    #[arg(long = "param", value_name = "K=V")]
    params: Vec<String>,
    /// Memory of the tasks of --from, or else of those that failed, e.g. 16GiB.
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Ship this directory instead of the job's files. The tasks whose code differs run again. A job file
    /// in it has no effect.
    #[arg(long, value_name = "DIR")]
    workdir: Option<PathBuf>,
    /// Take nothing from the cache. Without --from, all tasks run again.
    #[arg(long)]
    no_cache: bool,
}

impl Changes {
    /// Submits the new job, and prints and returns its ID.
    ///
    /// # Errors
    /// The arguments do not name one job, the server rejects the changes, or no coordinator is reachable.
    pub async fn run(self, args: &MutateArgs, global: &Global) -> Result<u64, Failure> {
        let hint = "write `muster rerun 42 --from train`";
        let [id] = args.ids.as_slice() else {
            return Err(Failure::usage("a rerun with changes takes one job").hint(hint));
        };
        let mut client = Client::new(global)?;
        let target = resolve_target(&mut client, id).await?;
        if let Some(task) = &target.task {
            let hint = format!("write `muster rerun {} --from {task}`", target.job);
            return Err(Failure::usage("a rerun with changes takes a job, not a task").hint(hint));
        }
        let (from_step, from_checkpoint) = match self.from_step.as_deref() {
            None => (None, None),
            Some(text) if text.contains('@') => {
                let name = super::checkpoint::name::resolve(&mut client, text).await?;
                (name.step, Some(name.to_string()))
            }
            Some(text) => (Some(step_of(text)?), None),
        };
        self.check_params(&mut client, target.job).await?;
        let given = args.request_id.as_deref();
        let mut workdir = Vec::new();
        let mut commit = None;
        if let Some(dir) = &self.workdir {
            let id = target.job.to_string();
            let page = JobPageRequest { id, limit: 1, brief: true, ..JobPageRequest::default() };
            let job = fetch(&mut client, &page).await?.job;
            let dir = &with_start(dir, job.code.as_ref().and_then(|code| code.start.as_deref()))?;
            let ignore = ship::patterns_in_use(dir, &job.ignore);
            let gitignore = job.code.is_none_or(|code| code.gitignore);
            let files = ship::Workdir { dir, ignore: &ignore, gitignore, times: keeps_times(given) };
            let selection = files.select().map_err(|error| ship::unpackable(dir, &error))?;
            if let Some(warning) = warning_of(&selection, dir, PatternPlace::JobFile, None) {
                output::talk(&format!("warning: workdir: {warning}"));
            }
            commit = ship::commit(&files, Some(&selection));
            workdir = ship::workdir_with(&mut client, &files, Some(&selection), None).await?.0.to_vec();
        }
        let request = RerunFromRequest {
            request_id: request_id(given),
            user: user(),
            job: target.job,
            from: self.from,
            params: self.params,
            memory: self.memory,
            workdir: workdir.into(),
            no_cache: self.no_cache,
            from_step,
            from_checkpoint,
            commit,
            old_inputs: args.old_inputs,
        };
        let json = client.change(async |api| api.reruns.rerun_from(request.clone()).await).await?.json;
        let doc: RerunDoc = parse(&json)?;
        args.output.show(&json, || doc.job.to_string())?;
        lines(&doc).iter().for_each(|line| output::talk(line));
        Ok(doc.job)
    }

    /// Refuses a parameter that names the original of the job's code.
    async fn check_params(&self, client: &mut Client, job: u64) -> Result<(), Failure> {
        let mut params: Vec<(&str, &str)> =
            self.params.iter().filter_map(|text| text.split_once('=')).collect();
        params.retain(|(_, value)| sent_code::has_absolute_path(value));
        if params.is_empty() {
            return Ok(());
        }
        let (_, job) = super::get(client, job).await?;
        let start = Path::new(job.code.as_ref().and_then(|code| code.start.as_deref()).unwrap_or_default());
        let here = self.workdir.as_deref().or(job.has_workdir.then_some(Path::new(".")));
        let Some(dir) = here.and_then(|here| presumed_workdir(here, start)) else { return Ok(()) };
        let gitignore = job.code.as_ref().is_none_or(|code| code.gitignore);
        let files = ship::Workdir { dir: &dir, ignore: &job.ignore, gitignore, times: false };
        let commands = job.tasks.iter().flat_map(|task| task.resume.iter().chain([&task.run]));
        let texts: Vec<&str> = commands.map(String::as_str).collect();
        sent_code::check_params(params, &texts, &files, start)
    }
}

fn step_of(text: &str) -> Result<u64, Failure> {
    text.parse().map_err(|_| {
        Failure::usage(format!("--from-step: {text:?} is no step"))
            .hint("write a number, or a name from `muster checkpoint list`")
    })
}

/// The folder to send for a job that starts in the folder `start` of its workdir. Users name that one too, as `.`.
fn with_start(dir: &Path, start: Option<&str>) -> Result<PathBuf, Failure> {
    let Some(start) = start else { return Ok(dir.to_owned()) };
    let real = dir.canonicalize().map_err(|error| Failure::io("read", dir, &error))?;
    let above = real.ancestors().find(|above| above.join(start) == real);
    above.or(Some(dir).filter(|dir| dir.join(start).is_dir())).map(ToOwned::to_owned).ok_or_else(|| {
        Failure::new(
            "WORKDIR",
            format!("the job starts in {start}, and {} has no such folder", dir.display()),
        )
        .hint("name the root of the project with --workdir")
    })
}

fn affected_line(task: &AffectedDoc) -> String {
    match task.reason.strip_suffix(UNLESS_CACHED) {
        Some(reason) => format!("{} runs again unless the cache has its result: {reason}", task.task),
        None => format!("{} runs again: {}", task.task, task.reason),
    }
}

fn lines(doc: &RerunDoc) -> Vec<String> {
    let more = |count: u64| count.checked_sub(TASKS_MAX as u64).filter(|more| *more > 0);
    let mut lines = vec![format!("submitted the new job {} as a rerun of job {}", doc.job, doc.rerun_of)];
    let affected = doc.affected.iter().take(TASKS_MAX);
    lines.extend(affected.map(affected_line));
    lines.extend(more(doc.affected_count).map(|more| format!("{more} more tasks run again")));
    if !doc.kept.is_empty() {
        let names = doc.kept[..doc.kept.len().min(TASKS_MAX)].join(", ");
        let more = more(doc.kept_count).map(|more| format!(" and {more} more")).unwrap_or_default();
        lines.push(format!("reused from job {}: {names}{more}", doc.rerun_of));
    }
    lines.extend(doc.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rerun_does_not_promise_that_a_cached_task_runs() {
        let line = |reason: String| affected_line(&AffectedDoc { task: "use".to_owned(), reason });
        assert_eq!(line("as requested".to_owned()), "use runs again: as requested");
        assert_eq!(
            line(format!("it depends on side{UNLESS_CACHED}")),
            "use runs again unless the cache has its result: it depends on side"
        );
    }
}
