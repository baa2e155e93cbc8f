//! `muster logs ID`: captured output of running and ended attempts.

use muster_calls::jobs::{GetBuilds, OfJob};
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::failed::name;
use muster_client::jobs::job_name::resolve;
use muster_client::jobs::job_page::fetch;
use muster_client::jobs::mutate::target_or_attempt;
use muster_client::jobs::waiting;
use muster_client::logs::follow::{Printer, follow};
use muster_client::output::visible::visible;
use muster_client::{Client, output};
use muster_documents::{AttemptDoc, JobDoc, JobStateWord, TaskDoc};
use muster_proto::api::{JobPageRequest, LogsRequest};

/// Prints the output of tasks: their stdout on stdout, their stderr on stderr.
///
/// Prints the last attempt of each index, in the order in which it was written. The output stays
/// available after the worker is gone.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster logs 42 -f\n  muster logs last --tail 50\n  muster logs '42.train[7]' --attempt 2 --stderr\n  muster logs 42 --timestamps"
)]
pub struct Args {
    /// Job (42), task (42.train), index (42.train[7]) or attempt (42.train[7]#2). A job can also be
    /// named; `last` is your newest job.
    #[arg(value_name = "ID")]
    id: String,
    /// Print new output as it is written, across attempts, until the job ends.
    #[arg(long, short)]
    follow: bool,
    /// Only this task.
    #[arg(long, value_name = "T")]
    task: Option<String>,
    /// Only this index of an array.
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Only this attempt [default: the last one].
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    /// All attempts, oldest first.
    #[arg(long, conflicts_with = "attempt")]
    all_attempts: bool,
    /// Only this rank of a gang.
    #[arg(long, value_name = "N")]
    rank: Option<u32>,
    /// Only stderr, printed on stdout.
    #[arg(long, conflicts_with = "stdout")]
    stderr: bool,
    /// Only stdout.
    #[arg(long)]
    stdout: bool,
    /// Only the last N lines of each stream.
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u64>,
    /// Start each line with the local time at which it was written. Of a progress bar, a file or
    /// pipe gets only the last state.
    #[arg(long, short)]
    timestamps: bool,
    /// Start each line with the name of its task. Always on a terminal if several tasks, indices or
    /// ranks are printed.
    #[arg(long)]
    prefix: bool,
    /// Merge all ranks and tasks by the time at which they wrote. Implies --prefix.
    #[arg(long, conflicts_with = "follow")]
    by_time: bool,
    /// Print the logs of the builds for `packages` instead.
    #[arg(long, conflicts_with_all = ["follow", "index", "attempt", "rank", "tail"])]
    build: bool,
}

impl Args {
    /// # Errors
    /// The ID, attempt or rank does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let name = target_or_attempt(&resolve(&mut client, &self.id).await?)?;
        if self.build {
            let task = name.task.or(self.task).map_or_else(String::new, |task| format!(".{task}"));
            let (_, doc) =
                client.ask(GetBuilds { query: OfJob { job: format!("{}{task}", name.job) } }).await?;
            if doc.logs.is_empty() {
                output::talk("no worker has had to build packages for this job");
            }
            for line in doc.logs.iter().flat_map(|log| log.lines()) {
                output::bytes(format!("{}\n", visible(line)).as_bytes())?;
            }
            return Ok(DONE);
        }
        let request = LogsRequest {
            job: name.job,
            task: name.task.or(self.task),
            index: name.index.or(self.index),
            attempt: name.attempt.or(self.attempt),
            follow: self.follow,
            only_stderr: self.stderr,
            tail: self.tail,
            both: !self.stderr && !self.stdout,
            rank: self.rank,
            last_attempt: !self.all_attempts && name.attempt.or(self.attempt).is_none(),
            timestamps: self.timestamps || self.by_time,
        };
        let mut prefix = self.prefix || self.by_time;
        if !prefix && Printer::for_people() {
            let task = request.task.as_ref().map_or_else(String::new, |task| format!(".{task}"));
            let id = format!("{}{task}", request.job);
            let two = JobPageRequest { id, limit: 2, ..JobPageRequest::default() };
            // The output may exist longer than the job. Other errors are found again below.
            prefix =
                fetch(&mut client, &two).await.is_ok_and(|page| has_several_sources(&page.job, &request));
        }
        let mut printer = Printer::new(self.stderr, prefix);
        if self.all_attempts {
            printer.number_attempts();
        }
        if self.timestamps {
            printer.show_times();
        }
        if self.by_time {
            printer.sort_by_time();
        }
        let job = request.job;
        let printed = follow(&mut client, request.clone(), &mut printer);
        if self.follow {
            waiting::beside(global, job, printed).await?
        } else {
            printed.await?
        };
        if !self.follow && !printer.has_printed() {
            let task = request.task.as_ref().map_or_else(String::new, |task| format!(".{task}"));
            let index = request.index.map_or_else(String::new, |index| format!("[{index}]"));
            let asked = JobPageRequest { id: format!("{job}{task}{index}"), ..JobPageRequest::default() };
            // The lack of output has no other effect, so a failure of the request changes nothing.
            let page = fetch(&mut client, &asked).await.ok();
            if let Some((state, hint)) = page.and_then(|page| not_started(&page.job, &request)) {
                output::talk(&state);
                output::talk(&format!("hint: {hint}"));
            }
        }
        Ok(DONE)
    }
}

/// Why there is no output yet, and the next step, if nothing of the request has started. `None` if something
/// has.
fn not_started(job: &JobDoc, request: &LogsRequest) -> Option<(String, String)> {
    let is_asked = |task: &&TaskDoc| request.task.as_ref().is_none_or(|name| task.name == *name);
    let tasks: Vec<&TaskDoc> = job.tasks.iter().filter(is_asked).collect();
    let is_meant = |attempt: &AttemptDoc| request.index.is_none_or(|index| attempt.index == Some(index));
    // The attempts of a selected index are always listed.
    let may_be_omitted = |task: &TaskDoc| task.attempts_omitted > 0 && task.selected.is_none();
    let has_started = tasks.iter().any(|task| may_be_omitted(task) || task.attempts.iter().any(is_meant));
    if has_started || (request.task.is_none() && job.started.is_some()) {
        return None;
    }
    let (id, state, blocker) = match (tasks.as_slice(), &request.task) {
        ([task], Some(_)) if task.selected.is_some() && task.reused > 0 => {
            (name(job.id, task, request.index), "succeeded", None)
        }
        ([task], Some(_)) => {
            (name(job.id, task, request.index), task.state.as_str(), task.blocker.as_deref())
        }
        _ => (job.id.to_string(), job.state.as_str(), tasks.first().and_then(|task| task.blocker.as_deref())),
    };
    let what = if id.contains('.') { id.clone() } else { format!("job {id}") };
    // Brackets are patterns in a shell.
    let id = if id.contains('[') { format!("'{id}'") } else { id };
    Some(match state {
        _ if job.state == JobStateWord::Held => (
            format!("{what} has not started: the job is on hold"),
            format!("`muster release {}` starts it", job.id),
        ),
        "held" => {
            (format!("{what} has not started: it is on hold"), format!("`muster release {id}` starts it"))
        }
        "pending" | "running" | "waiting" | "ready" => {
            let why = blocker.map_or_else(String::new, |why| format!(": {}", visible(why)));
            let hint = format!(
                "`muster logs {id} --follow` waits for its output; `muster explain {id}` shows why it waits"
            );
            (format!("{what} has not started{why}"), hint)
        }
        "succeeded" => {
            let (task, from) = tasks.iter().find_map(|task| Some((task, task.reused_from.first()?)))?;
            let earlier = name(*from, task, request.index);
            let earlier = if earlier.contains('[') { format!("'{earlier}'") } else { earlier };
            let hint = format!("`muster logs {earlier}` prints the output of the earlier task");
            (format!("{what} has reused earlier results, so it has no output"), hint)
        }
        "skipped" | "cancelled" => (
            format!("{what} was {state} before it started, so it has no output"),
            format!("`muster show {}` shows what happened", job.id),
        ),
        _ => return None,
    })
}

/// Whether the output of several tasks, indices, ranks or attempts is requested.
fn has_several_sources(job: &JobDoc, request: &LogsRequest) -> bool {
    let asked = |task: &&TaskDoc| request.task.as_ref().is_none_or(|name| task.name == *name);
    let tasks: Vec<&TaskDoc> = job.tasks.iter().filter(asked).collect();
    let [task] = tasks[..] else { return tasks.len() > 1 };
    if request.index.is_none() && task.counts.total > 1 {
        return true;
    }
    let mut attempts = task.attempts.iter().filter(|a| request.index.is_none_or(|i| a.index == Some(i)));
    let is_all = !request.last_attempt && request.attempt.is_none();
    attempts.any(|a| (request.rank.is_none() && a.ranks.len() > 1) || (is_all && a.number > 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{CountsDoc, RankDoc};

    #[test]
    fn logs_of_a_task_that_has_not_started_state_the_reason() {
        let task = |name: &str, state: &str| TaskDoc {
            name: name.into(),
            state: state.into(),
            ..TaskDoc::default()
        };
        let mut fit = task("fit", "waiting");
        fit.blocker = Some("it needs prep".into());
        let tasks = vec![task("prep", "ready"), fit];
        let mut job = JobDoc { id: 3, state: "pending".into(), tasks, ..JobDoc::default() };
        let whole = LogsRequest { job: 3, ..LogsRequest::default() };
        let one = LogsRequest { task: Some("fit".into()), ..whole.clone() };
        let (state, hint) = not_started(&job, &one).unwrap();
        assert_eq!(state, "3.fit has not started: it needs prep");
        assert!(hint.starts_with("`muster logs 3.fit --follow` waits for its output"), "{hint}");
        job.state = "held".into();
        let held =
            ("job 3 has not started: the job is on hold".into(), "`muster release 3` starts it".into());
        assert_eq!(not_started(&job, &whole), Some(held));
        job.tasks[0].attempts.push(AttemptDoc::default());
        assert_eq!(not_started(&job, &whole), None, "it has started");
    }

    #[test]
    fn logs_of_a_reused_index_name_the_earlier_one() {
        let task = TaskDoc {
            name: "fit".into(),
            state: "failed".into(),
            selected: Some(muster_documents::IndexDoc::default()),
            reused: 1,
            reused_from: vec![2],
            attempts_omitted: 9,
            ..TaskDoc::default()
        };
        let job = JobDoc { id: 3, tasks: vec![task], ..JobDoc::default() };
        let request =
            LogsRequest { job: 3, task: Some("fit".into()), index: Some(5), ..LogsRequest::default() };
        let (state, hint) = not_started(&job, &request).unwrap();
        assert!(
            state.starts_with("3.fit[5] has reused") && hint.contains("logs '2.fit[5]'"),
            "{state} {hint}"
        );
    }

    #[test]
    fn logs_have_a_prefix_only_if_several_sources_are_printed() {
        let task = |name: &str, total, attempts| TaskDoc {
            name: name.into(),
            counts: CountsDoc { total, ..CountsDoc::default() },
            attempts,
            ..TaskDoc::default()
        };
        let second = AttemptDoc { number: 2, ..AttemptDoc::default() };
        let gang = AttemptDoc { ranks: vec![RankDoc::default(); 2], ..AttemptDoc::default() };
        let one = JobDoc { tasks: vec![task("main", 1, vec![second])], ..JobDoc::default() };
        let tasks = vec![task("array", 9, vec![]), task("gang", 1, vec![gang])];
        let several = JobDoc { tasks, ..JobDoc::default() };
        let last = LogsRequest { last_attempt: true, ..LogsRequest::default() };
        let of = |name: &str| LogsRequest { task: Some(name.into()), ..last.clone() };
        for (job, request, expected) in [
            (&one, last.clone(), false),
            (&one, LogsRequest::default(), true),
            (&several, last.clone(), true),
            (&several, of("array"), true),
            (&several, LogsRequest { index: Some(3), ..of("array") }, false),
            (&several, of("gang"), true),
            (&several, LogsRequest { rank: Some(0), ..of("gang") }, false),
        ] {
            assert_eq!(has_several_sources(job, &request), expected, "{request:?}");
        }
    }
}
