//! `muster show ID`: one job, task, index or attempt, with its timeline.

use super::failed::{LISTED_MAX, failed_line, keep_failed, unlisted_line};
use super::show_parts::{command, heading};
use super::{get_task, plural, usage};
use crate::args::Global;
use crate::client::Client;
use crate::client::job_name::resolve;
use crate::client::job_page::{fetch, fetch_all};
use crate::client::mutate::target_or_attempt;
use crate::failure::{DONE, Done, Failure};
use crate::output::devices::Devices;
use crate::output::plural::grouped;
use crate::output::visible::visible;
use crate::output::zone::{Zone, localized};
use crate::output::{self, OutputArgs, names, screen::Screen, summary, table::Table, time};
use muster_core::api_types::{AttemptDoc, DevicesDoc, JobDoc, TaskDoc, TimelineDoc};
use muster_core::sort::Order;
use muster_proto::api::{JobPageRequest, ListRequest};
use std::fmt::Write;

/// Maximum number of timeline events in the text; `--output json` has all.
const TIMELINE_LINES: usize = 30;
/// Maximum number of tasks on a terminal without `--limit`.
const TASKS_ON_TERMINAL: u32 = 100;
/// Maximum number of names in one cell of the table; `--output json` has all.
const NAMES_MAX: usize = 100;

/// Shows one job, task, index or attempt with its timeline.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster show 42\n  muster show last --failed\n  muster show 42 --best accuracy\n  muster show '42.train[7]' --output json"
)]
pub struct Args {
    /// Job (42), task (42.train), index (42.train[7]) or attempt (42.train[7]#2). A job can also be
    /// named; `last` is your newest job.
    #[arg(value_name = "ID")]
    id: String,
    /// List only the indices that failed, with their last attempt.
    #[arg(long)]
    failed: bool,
    /// List only tasks in these states, separated by commas: waiting, ready, held, running,
    /// succeeded, failed, skipped, cancelled.
    #[arg(long, value_delimiter = ',', value_parser = ["waiting", "ready", "held", "running", "succeeded", "failed", "skipped", "cancelled"])]
    state: Vec<String>,
    /// Maximum number of tasks [default: 100 on a terminal, else 1000]. If some are left out, those
    /// that failed come first.
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: Option<u32>,
    /// List all tasks, in the order of the job file.
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    #[command(flatten)]
    measured: usage::UsageArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The ID does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let id = resolve(&mut client, &self.id).await?;
        let name = target_or_attempt(&id)?;
        if self.measured.is_wanted() {
            let limit = if self.all { Some(u32::MAX) } else { self.limit };
            return self.measured.run(&mut client, &id, limit, self.output.is_json()).await;
        }
        let Some(wanted) = &name.task else { return self.show_job(&mut client, name.job).await };
        // The answer has only this task. With an index, it has its command and parameters, too.
        let mut job = get_task(&mut client, &id).await?;
        let heading = heading(find_task(&job, wanted)?, &name, Screen::stdout());
        if self.failed {
            job.tasks.iter_mut().for_each(keep_failed);
        }
        let mut task = find_task(&job, wanted)?.clone();
        if name.index.is_some() && !task.array {
            let message = format!("task {}.{wanted} is not an array, so it has no indices", job.id);
            return Err(Failure::new("NOT_FOUND", message).hint(format!("muster show {}.{wanted}", job.id)));
        }
        if name.index.is_some() || name.attempt.is_some() {
            task.attempts.retain(|a| name.index.is_none_or(|index| a.index == Some(index)));
            let last = task.attempts.iter().map(|a| a.number).max();
            task.attempts.retain(|a| name.attempt.is_none_or(|number| a.number == number));
            // An index that has not started yet still has a command.
            if task.attempts.is_empty() && (name.attempt.is_some() || task.selected.is_none()) {
                return Err(no_attempt(&self.id, last));
            }
        }
        if self.output.is_json() {
            output::document(&serde_json::to_string(&task).unwrap_or_default())?;
        } else {
            let devices = devices(&mut client, &task).await;
            output::data(&task_text(&heading, &job, &task, &devices, time::now_ms()))?;
            usage::print_brief(&mut client, &id).await?;
        }
        Ok(DONE)
    }

    async fn show_job(self, client: &mut Client, job: u64) -> Done {
        let is_json = self.output.is_json();
        let limit = if Screen::stdout().width.is_some() && !is_json { TASKS_ON_TERMINAL } else { 0 };
        let request = JobPageRequest {
            id: job.to_string(),
            states: self.state,
            // The document also has the other tasks, without attempts.
            failed: self.failed && !is_json,
            limit: self.limit.unwrap_or(limit),
            ..JobPageRequest::default()
        };
        let (received, mut job) = if self.all {
            (None, fetch_all(client, request).await?)
        } else {
            let page = fetch(client, &request).await?;
            (Some(page.json), page.job)
        };
        if self.failed {
            job.tasks.iter_mut().for_each(keep_failed);
        }
        if is_json {
            let received = received.filter(|_| !self.failed);
            let json = received.unwrap_or_else(|| serde_json::to_string(&job).unwrap_or_default());
            output::document(&json)?;
        } else if self.failed {
            output::data(&failed_text(&job))?;
        } else {
            output::data(&job_text(&job, time::now_ms()))?;
            usage::print_brief(client, &job.id.to_string()).await?;
        }
        if job.tasks_omitted > 0 {
            output::talk(&omitted_line(&job));
        }
        Ok(DONE)
    }
}

/// Says that the list of tasks is not complete.
fn omitted_line(job: &JobDoc) -> String {
    let listed = job.tasks.len() as u64;
    format!(
        "{} of {} tasks shown, failed ones first; --state, --limit and --all select others",
        grouped(listed),
        grouped(listed + job.tasks_omitted)
    )
}

/// The attempt `id` does not exist. `last` is the number of the last one.
fn no_attempt(id: &str, last: Option<u32>) -> Failure {
    let message = match last {
        Some(last) => format!("{id} does not exist; the last attempt is {last}"),
        None => format!("{id} has not started yet"),
    };
    Failure::new("NOT_FOUND", message)
}

/// The task with this name.
///
/// # Errors
/// The job has no such task. The hint lists its tasks.
pub fn find_task<'a>(job: &'a JobDoc, name: &str) -> Result<&'a TaskDoc, Failure> {
    job.tasks.iter().find(|task| task.name == name).ok_or_else(|| {
        let known: Vec<&str> = job.tasks.iter().take(20).map(|t| t.name.as_str()).collect();
        Failure::new("NOT_FOUND", format!("job {} has no task `{name}`", job.id))
            .hint(format!("its tasks: {}", known.join(", ")))
    })
}

/// Numbers of the devices that the task has used. Empty if the request fails: the list is then
/// printed with UUIDs.
async fn devices(client: &mut Client, task: &TaskDoc) -> Devices {
    if task.attempts.iter().all(|attempt| attempt.devices.is_empty()) {
        return Devices::default();
    }
    let found = client.document::<DevicesDoc>(async |api| api.list_devices(ListRequest {}).await).await;
    found.map_or_else(|_| Devices::default(), |(_, doc)| Devices::of_cluster(&doc.devices))
}

/// The failed indices of all tasks, after [`keep_failed`].
fn failed_text(job: &JobDoc) -> String {
    let mut table = Table::new(&["FAILED", "~CAUSE", "WORKER"]);
    for task in &job.tasks {
        for attempt in &task.attempts {
            let ranks: Vec<&str> = attempt.ranks.iter().map(|rank| rank.worker.as_str()).collect();
            let worker = attempt.failed_on().map_or_else(|| joined(&ranks), str::to_owned);
            table.row([attempt_name(task, attempt), cause(attempt), worker]);
        }
    }
    let mut out = table.render();
    let listed: usize = job.tasks.iter().map(|task| task.attempts.len()).sum();
    if job.counts.failed > listed as u64 {
        let _ = writeln!(out, "{}", unlisted_line(job, job.counts.failed - listed as u64));
    }
    out
}

/// The cause as a sentence. Members of an older version send only its code.
pub fn cause(attempt: &AttemptDoc) -> String {
    attempt.cause_text.clone().or_else(|| attempt.cause.clone()).unwrap_or_default()
}

fn job_text(job: &JobDoc, now_ms: i64) -> String {
    let zone = Zone::of(&job.submitted);
    let state = summary::job_state(&job.state, &job.counts);
    let mut out = format!("job {} `{}` {}", job.id, job.name, Screen::stdout().state(state));
    if let Some(code) = job.exit_code {
        let _ = write!(out, " (exit code {code})");
    }
    let _ = write!(
        out,
        "\nqueue {}, priority {}, user {}, submitted {} {zone}",
        job.queue,
        job.priority,
        visible(&job.user),
        zone.time(&job.submitted)
    );
    let took = time::took(job.started.as_deref(), job.ended.as_deref(), now_ms);
    if !took.is_empty() && matches!(state, "waiting" | "held") {
        let _ = write!(out, ", first started {took} ago");
    } else if !took.is_empty() {
        let _ = write!(out, ", {} {took}", if job.ended.is_some() { "took" } else { "running for" });
    }
    if !job.labels.is_empty() {
        let labels: Vec<String> = job.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let _ = write!(out, "\nlabels {}", visible(&labels.join(" ")));
    }
    let _ = write!(out, "\n{}\n\n", summary::text(&job.counts));
    let mut table =
        Table::new(&["TASK", "*STATE", ">DONE", ">ATTEMPTS", "~LAST", "~WORKERS", "~NEEDS", "~REASON"]);
    for task in &job.tasks {
        let last = decisive_attempt(task);
        let why = task.reason.as_deref().or(task.blocker.as_deref()).map(localized);
        table.row([
            task.name.clone(),
            task.state.clone(),
            summary::fraction(&task.counts),
            (task.attempts.len() as u64 + task.attempts_omitted).to_string(),
            last.map(|a| {
                if a.ended.is_some() || a.cause.is_some() { cause(a) } else { a.shown_state().to_owned() }
            })
            .unwrap_or_default(),
            workers(task),
            joined(&task.needs.iter().map(|n| n.task.as_str()).collect::<Vec<_>>()),
            why.or_else(|| super::reuse::origin(task)).unwrap_or_default(),
        ]);
    }
    out.push_str(&table.render());
    if let Some(line) = failed_line(job) {
        let _ = writeln!(out, "{line}");
    }
    let mut requests = std::collections::BTreeMap::<&str, Vec<&str>>::new();
    for task in &job.tasks {
        if let Some(text) = &task.requests {
            requests.entry(text.as_str()).or_default().push(&task.name);
        }
    }
    for (text, tasks) in requests.iter().take(NAMES_MAX) {
        let _ = writeln!(out, "requests of {}: {}", joined(tasks), visible(text));
    }
    let images: std::collections::BTreeSet<String> = job.tasks.iter().filter_map(image_text).collect();
    for image in images.iter().take(NAMES_MAX) {
        let _ = writeln!(out, "image {image}");
    }
    for task in &job.tasks {
        for note in &task.notes {
            let _ = writeln!(out, "note: {}: {}", task.name, localized(note));
        }
    }
    if !job.timeline.is_empty() {
        out.push('\n');
        let events = shown_events(&job.timeline);
        let omitted = job.timeline.len() - events.len();
        let mut lines: Vec<String> = events
            .iter()
            .map(|event| format!("{}  {}", zone.time(&event.time), visible(&event.text)))
            .collect();
        if omitted > 0 {
            let gap = events.iter().zip(&job.timeline).take_while(|(shown, event)| **shown == *event).count();
            let least = if job.timeline.len() < LISTED_MAX { "" } else { "at least " };
            lines.insert(gap, format!("… {least}{omitted} more events (`--output json` shows up to 1,000)"));
        }
        let _ = writeln!(out, "{}", lines.join("\n"));
    }
    out
}

/// The image of a task with its digest. `None` without a container.
fn image_text(task: &TaskDoc) -> Option<String> {
    let image = task.image.as_deref()?;
    let digest = task.image_digest.as_deref().filter(|digest| !image.ends_with(*digest));
    let text = digest.map_or_else(|| image.to_owned(), |digest| format!("{image} ({digest})"));
    Some(visible(&text))
}

/// The attempt that explains the state of a task: the last failed one of a failed task, else the
/// last one.
fn decisive_attempt(task: &TaskDoc) -> Option<&AttemptDoc> {
    let failed = task.attempts.iter().rev().find(|attempt| attempt.state == "failed");
    failed.filter(|_| task.state == "failed").or(task.attempts.last())
}

/// Names of all workers that ran the listed attempts.
fn workers(task: &TaskDoc) -> String {
    let ranks = task.attempts.iter().flat_map(|attempt| &attempt.ranks).map(|rank| rank.worker.as_str());
    let mut found: Vec<&str> =
        task.attempts.iter().map(|attempt| attempt.worker.as_str()).chain(ranks).collect();
    found.order_by(|a, b| names::key(a).cmp(&names::key(b)));
    found.dedup();
    joined(&found)
}

/// The names for one cell. A longer one would widen every row.
fn joined(names: &[&str]) -> String {
    let mut text = names.get(..NAMES_MAX).unwrap_or(names).join(",");
    if names.len() > NAMES_MAX {
        let _ = write!(text, " and {} more", names.len() - NAMES_MAX);
    }
    text
}

/// The events to print, at most [`TIMELINE_LINES`]. Starts and successes of attempts are left out
/// first, so that the failures of a large array are visible, then the oldest events.
fn shown_events(timeline: &[TimelineDoc]) -> Vec<&TimelineDoc> {
    let routine = |event: &TimelineDoc| match event.event.as_str() {
        "attempt_started" => true,
        "attempt_ended" => event.text.contains(" succeeded"),
        _ => false,
    };
    let mut excess = timeline.len().saturating_sub(TIMELINE_LINES);
    let mut shown = Vec::new();
    for event in timeline {
        if excess > 0 && routine(event) {
            excess -= 1;
        } else {
            shown.push(event);
        }
    }
    shown.split_off(excess)
}

fn task_text(heading: &str, job: &JobDoc, task: &TaskDoc, devices: &Devices, now_ms: i64) -> String {
    let (screen, zone) = (Screen::stdout(), Zone::of(&job.submitted));
    let mut out = format!("{heading}\n");
    if task.selected.is_some() {
        let _ = write!(out, "task {}.{}: ", job.id, task.name);
    }
    let _ = writeln!(out, "{}", summary::text(&task.counts));
    if let Some(line) = failed_line(job).filter(|_| task.selected.is_none()) {
        let _ = writeln!(out, "{line}");
    }
    let run = task.selected.as_ref().map_or(&task.run, |selected| &selected.run);
    out.push_str(&command(run));
    out.extend(super::reuse::origin(task).map(|origin| origin + "\n"));
    if let Some(requests) = &task.requests {
        let _ = writeln!(out, "{}", visible(requests));
    }
    if let Some(image) = image_text(task) {
        let _ = writeln!(out, "image {image}");
    }
    if let Some(selected) = &task.selected {
        for (name, values) in [("matrix", &selected.matrix), ("params", &selected.params)] {
            let values: Vec<String> = values.iter().map(|(name, value)| format!("{name}={value}")).collect();
            if !values.is_empty() {
                let _ = writeln!(out, "{name} {}", visible(&values.join(" ")));
            }
        }
    }
    for note in &task.notes {
        let _ = writeln!(out, "note: {}", localized(note));
    }
    for need in &task.needs {
        let _ = writeln!(out, "needs {} {}", need.task, need.when);
    }
    out.push('\n');
    let started = format!(">STARTED ({zone})");
    let mut table = Table::new(&[
        "ATTEMPT",
        "*STATE",
        "~CAUSE",
        "WORKER",
        "~DEVICES",
        started.as_str(),
        ">TOOK",
        "?TOKEN",
        ">RESUMED",
        ">SAVED",
    ]);
    for attempt in &task.attempts {
        table.row([
            attempt_name(task, attempt),
            attempt.shown_state().to_owned(),
            cause(attempt),
            attempt.worker.clone(),
            // The ranks of a gang have their own rows.
            match (attempt.ranks.len(), attempt.devices.len()) {
                (0, _) | (_, 0) => devices.list(&attempt.worker, &attempt.devices, screen),
                (_, all) => plural(all as u64, "GPU"),
            },
            attempt.started.as_deref().map(|time| zone.time(time)).unwrap_or_default(),
            time::took(attempt.started.as_deref(), attempt.ended.as_deref(), now_ms),
            attempt.token.to_string(),
            attempt.resumed_step.map(|step| step.to_string()).unwrap_or_default(),
            attempt.checkpoint_step.map(|step| step.to_string()).unwrap_or_default(),
        ]);
        for rank in &attempt.ranks {
            let blank = String::new;
            table.row([
                format!("  rank {}", rank.rank),
                if attempt.failed_rank == Some(rank.rank) { "failed".to_owned() } else { rank.state.clone() },
                blank(),
                rank.worker.clone(),
                devices.list(&rank.worker, &rank.devices, screen),
                blank(),
                blank(),
                blank(),
                blank(),
                blank(),
            ]);
        }
    }
    out.push_str(&table.render());
    if task.attempts_omitted > 0 {
        let _ = writeln!(out, "… and {} more", plural(task.attempts_omitted, "attempt"));
    }
    out
}

fn attempt_name(task: &TaskDoc, attempt: &AttemptDoc) -> String {
    match attempt.index {
        Some(index) => format!("{}[{index}]#{}", task.name, attempt.number),
        None => format!("{}#{}", task.name, attempt.number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_core::api_types::{CountsDoc, DeviceDoc, IndexDoc, RankDoc};

    #[test]
    fn show_prints_job_state_exit_code_and_counts() {
        let job = JobDoc {
            id: 42,
            name: "digits".into(),
            state: "failed".into(),
            exit_code: Some(7),
            counts: CountsDoc { total: 2, failed: 1, skipped: 1, ..CountsDoc::default() },
            tasks: vec![TaskDoc { name: "train".into(), state: "failed".into(), ..TaskDoc::default() }],
            ..JobDoc::default()
        };
        let text = job_text(&job, 0);
        assert!(text.starts_with("job 42 `digits` failed (exit code 7)\n"), "{text}");
        assert!(text.contains("\n0/2 done, 1 failed, 1 skipped\n"), "{text}");
        assert_eq!(find_task(&job, "tran").unwrap_err().hint.as_deref(), Some("its tasks: train"));
    }

    #[test]
    fn show_marks_a_list_that_is_not_complete() {
        let job = JobDoc { tasks: vec![TaskDoc::default()], tasks_omitted: 99_999, ..JobDoc::default() };
        let expected =
            "1 of 100,000 tasks shown, failed ones first; --state, --limit and --all select others";
        assert_eq!(omitted_line(&job), expected);
        let names = vec!["a"; 102];
        assert!(joined(&names).ends_with("a,a and 2 more") && joined(&names[..2]) == "a,a");
    }

    #[test]
    fn show_names_the_last_attempt_if_one_does_not_exist() {
        let message = |last| no_attempt("1.train[7]#9", last).message;
        assert_eq!(message(Some(2)), "1.train[7]#9 does not exist; the last attempt is 2");
        assert_eq!(message(None), "1.train[7]#9 has not started yet");
    }

    #[test]
    fn show_prints_the_command_and_parameters_of_an_index() {
        let values = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let selected = IndexDoc {
            index: 37,
            run: "train --lr 0.1".into(),
            matrix: values(&[("lr", "0.1"), ("seed", "3")]),
            params: values(&[("epochs", "20")]),
        };
        let run = "train --lr {{ matrix.lr }}".to_owned();
        let task = TaskDoc { run, selected: Some(selected), ..TaskDoc::default() };
        let text = task_text("", &JobDoc::default(), &task, &Devices::default(), 0);
        let expected = "\nrun train --lr 0.1\nmatrix lr=0.1 seed=3\nparams epochs=20\n";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn show_failed_lists_only_the_last_attempt_of_failed_indices() {
        let again = |index, state: &str| AttemptDoc { number: 2, ..attempt(index, "w1", state, "exit(1)") };
        let mut task = TaskDoc {
            name: "fit".into(),
            counts: CountsDoc { total: 4, succeeded: 2, failed: 2, ..CountsDoc::default() },
            failed: vec![1, 3],
            attempts: vec![
                attempt(0, "w1", "succeeded", "exit(0)"),
                attempt(1, "w1", "failed", "exit(1)"),
                again(1, "failed"),
                attempt(2, "w1", "failed", "exit(1)"),
                again(2, "succeeded"),
                AttemptDoc {
                    cause_text: Some("exited with code 3".into()),
                    ..attempt(3, "w2", "failed", "exit(3)")
                },
            ],
            ..TaskDoc::default()
        };
        keep_failed(&mut task);
        let job = JobDoc { counts: task.counts, tasks: vec![task], ..JobDoc::default() };
        let expected = "\
FAILED    CAUSE               WORKER
fit[1]#2  exit(1)             w1
fit[3]#1  exited with code 3  w2
";
        assert_eq!(failed_text(&job), expected);
    }

    fn attempt(index: u32, worker: &str, state: &str, cause: &str) -> AttemptDoc {
        AttemptDoc {
            number: 1,
            index: Some(index),
            state: state.into(),
            cause: Some(cause.into()),
            worker: worker.into(),
            ..AttemptDoc::default()
        }
    }

    #[test]
    fn show_explains_a_failed_array_by_its_failed_attempt() {
        let task = TaskDoc {
            name: "fit".into(),
            state: "failed".into(),
            counts: CountsDoc { total: 3, succeeded: 2, failed: 1, ..CountsDoc::default() },
            attempts: vec![
                attempt(0, "w10", "succeeded", "exit(0)"),
                attempt(1, "w2", "failed", "exit(7)"),
                attempt(2, "w2", "succeeded", "exit(0)"),
            ],
            ..TaskDoc::default()
        };
        let text = job_text(&JobDoc { tasks: vec![task], ..JobDoc::default() }, 0);
        let row = "fit   failed   2/3         3  exit(7)  w2,w10   -      -\n";
        assert!(text.ends_with(row), "{text}");
    }

    #[test]
    fn show_lists_devices_by_number_and_those_of_a_gang_for_each_rank() {
        let gpus = |worker: &str| (0..8).map(|n| format!("GPU-{worker}-{n}")).collect::<Vec<String>>();
        let device = |(worker, n): (&str, u32)| DeviceDoc {
            uuid: format!("GPU-{worker}-{n}"),
            worker: worker.into(),
            index: Some(n),
            ..DeviceDoc::default()
        };
        let known: Vec<DeviceDoc> =
            ["w1", "w2"].into_iter().flat_map(|w| (0..8).map(move |n| (w, n))).map(device).collect();
        let rank = |rank, worker: &str| RankDoc {
            rank,
            worker: worker.into(),
            devices: gpus(worker),
            state: "running".into(),
        };
        let gang = AttemptDoc {
            devices: [gpus("w1"), gpus("w2")].concat(),
            ranks: vec![rank(0, "w1"), rank(1, "w2")],
            ..attempt(0, "w1", "running", "")
        };
        let single = AttemptDoc { devices: gpus("w2"), ..attempt(1, "w2", "running", "") };
        let task = TaskDoc { name: "t".into(), attempts: vec![gang, single], ..TaskDoc::default() };
        let text = task_text("", &JobDoc::default(), &task, &Devices::of_cluster(&known), 0);
        let found: Vec<&str> =
            text.lines().filter_map(|line| line.split("  ").find(|c| c.contains("GPU"))).collect();
        assert_eq!(found, ["16 GPUs", "w1: GPU 0-7", "w2: GPU 0-7", "w2: GPU 0-7"], "{text}");
    }

    #[test]
    fn show_keeps_failures_in_a_long_timeline() {
        let event =
            |event: &str, text: String| TimelineDoc { event: event.into(), text, ..TimelineDoc::default() };
        let mut timeline = vec![event("attempt_ended", "fit[0]#1 failed: exit(1)".into())];
        for index in 1..100 {
            timeline.push(event("attempt_started", format!("fit[{index}]#1 started on w1")));
            timeline.push(event("attempt_ended", format!("fit[{index}]#1 succeeded: exit(0)")));
        }
        let shown = shown_events(&timeline);
        assert_eq!((shown.len(), shown[0]), (TIMELINE_LINES, &timeline[0]));
        assert_eq!(shown[1..], timeline[170..].iter().collect::<Vec<_>>());
        assert_eq!(shown_events(&timeline[..20]).len(), 20);
        let text = job_text(&JobDoc { timeline: timeline.clone(), ..JobDoc::default() }, 0);
        assert!(text.contains("fit[0]#1 failed: exit(1)\n… 169 more events"), "{text}");
        let failures: Vec<TimelineDoc> =
            (0..40).map(|n| event("attempt_ended", format!("{n} failed"))).collect();
        assert_eq!(shown_events(&failures), failures[10..].iter().collect::<Vec<_>>());
    }
}
