//! `muster explain ID`: why a job, a task or an index waits, or why it failed.

use super::estimate;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::job_name::resolve;
use muster_client::jobs::mutate::target;
use muster_client::jobs::waiting::line;
use muster_client::output::plural::plural;
use muster_client::output::visible::visible;
use muster_client::output::zone::{localized, stamp};
use muster_client::output::{OutputArgs, names};
use muster_documents::{
    AlikeTasks, EXPLAINED_MAX, EndDoc, ExplainDoc, RunningDoc, TaskExplainDoc, TaskStateWord,
};
use muster_proto::api::{ExplainAtRequest, GetRequest};
use std::fmt::Write;

/// Maximum number of running attempts in the text; `--output json` has up to 20.
const RUNNING_LINES: usize = 5;
/// Maximum number of ranges of indices with one cause; `--output json` has all.
const RANGES_MAX: usize = 10;

/// Explains why a job, a task or an index waits or failed.
///
/// Shows what it waits for, which jobs hold the resources, when it is expected to start, and the smallest
/// change with which it would start now.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster explain 42\n  muster explain 42.train[7] --output json")]
pub struct Args {
    /// Job (42), task (42.train) or index (42.train[7]). A job can also be named; `last` is your newest
    /// job.
    #[arg(value_name = "ID")]
    id: String,
    /// Explain a past time: 10m (ago), 15:33, or a time such as 2026-11-23T11:05:00Z. Without Z or an
    /// offset, it is local time.
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The job does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let at = self.at.as_deref().map(super::explain_at::moment).transpose()?;
        let mut client = Client::new(global)?;
        let id = resolve(&mut client, &self.id).await?;
        target(&id)?;
        if let Some(at) = at {
            return super::explain_at::run(&mut client, ExplainAtRequest { id, at }, self.output).await;
        }
        let ask = GetRequest { id };
        let (json, doc) = client.document::<ExplainDoc>(async |api| api.explain(ask.clone()).await).await?;
        self.output.show(&json, || text(&doc))?;
        if !self.output.is_json() {
            muster_client::output::data(&muster_client::jobs::errors::of_ends(&mut client, &doc.ends).await)?;
        }
        Ok(DONE)
    }
}

fn text(doc: &ExplainDoc) -> String {
    let job = doc.id.split('.').next().unwrap_or_default();

    let (what, state) = match (&doc.part_state, &doc.shown_state) {
        (Some(state), _) => (doc.id.clone(), state.as_str()),
        (None, Some(shown)) => (format!("job {job}"), shown.as_str()),
        (None, None) => (format!("job {job}"), doc.state.as_str()),
    };
    let mut out = match state {
        // The reason follows below.
        "skipped" if !doc.tasks.is_empty() => String::new(),
        "failed" | "succeeded" => format!("{what} {state}\n"),
        "cancelled" | "skipped" => format!("{what} was {state}\n"),
        "running" if is_starting(doc) => format!("{what} is starting\n"),
        state => format!("{what} is {state}\n"),
    };
    for end in &doc.ends {
        let _ = writeln!(out, "{}: {}", subject(end), visible(&end.text));
    }
    for end in &doc.ends_without_attempt {
        let _ = writeln!(out, "{job}.{}: {}", end.task, visible(&localized(&end.reason)));
    }
    if let Some(more) = doc.more_failed {
        let _ = writeln!(out, "{more} more failed; `muster show {job} --failed` lists them");
    }
    // One next step for each kind of cause.
    let mut hinted = Vec::new();
    for end in &doc.ends {
        if let Some(hint) = end.hint.as_ref().filter(|_| !hinted.contains(&end.cause_kind)) {
            let _ = writeln!(out, "hint: {hint}");
            hinted.push(end.cause_kind);
        }
    }
    let has_ended = matches!(state, "failed" | "succeeded" | "cancelled" | "skipped");
    // Running tasks can have notes, too.
    let waits = |task: &TaskExplainDoc| task.position.is_some() || !task.blockers.is_empty();
    if !doc.tasks.iter().any(waits) || doc.part_state.is_some() {
        for attempt in doc.running.iter().take(RUNNING_LINES) {
            let _ = writeln!(out, "{}", running_line(attempt));
        }
        if doc.running.len() > RUNNING_LINES {
            let _ = writeln!(out, "more are running; `muster show {job}` lists them");
        }
    }
    if doc.tasks.is_empty() && doc.running.is_empty() && !has_ended {
        out.push_str("no task is waiting\n");
    }
    for tasks in AlikeTasks::of(doc.tasks.iter(), has_same_outlook) {
        let task = tasks.first;
        match task.blockers.first().filter(|_| task.state == TaskStateWord::Skipped) {
            Some(why) => {
                let _ = writeln!(out, "{job}.{} was skipped: {}", task.task, visible(&why.reason));
            }
            // Other indices of the task run, but not the requested one.
            None if task.state == TaskStateWord::Running
                && matches!(doc.part_state.as_deref(), Some("pending" | "held")) =>
            {
                let own = match task.position {
                    Some(_) => TaskStateWord::Ready,
                    None if state == "held" => TaskStateWord::Held,
                    None => TaskStateWord::Waiting,
                };
                of_tasks(&mut out, &AlikeTasks::one(&TaskExplainDoc { state: own, ..task.clone() }), "is");
            }
            None => of_tasks(&mut out, &tasks, if tasks.is_one() { "is" } else { "are" }),
        }
    }
    if doc.tasks.len() == EXPLAINED_MAX {
        let _ = writeln!(
            out,
            "\nthese are the first {EXPLAINED_MAX} tasks; `muster explain {job}.TASK` explains any other"
        );
    }
    out.push_str(&super::reuse::reasons(&doc.reuse));
    estimate::chain(&mut out, &doc.chain);
    estimate::past(&mut out, doc.past_estimates.as_ref());
    out
}

/// Whether the attempts have their workers, but no program runs yet.
fn is_starting(doc: &ExplainDoc) -> bool {
    doc.tasks.iter().any(|task| task.is_starting) && doc.running.iter().all(|it| it.state == "starting")
}

/// What ended: an attempt, or all indices of an array with the same cause.
fn subject(end: &EndDoc) -> String {
    if end.indices.len() < 2 {
        return end.attempt.clone();
    }
    let task = end.attempt.split('[').next().unwrap_or_default();
    format!("{task}, {} indices ({})", end.indices.len(), ranges(&end.indices))
}

/// The indices with consecutive ones as a range: `3-9, 12`.
fn ranges(indices: &[u32]) -> String {
    let mut found: Vec<(u32, u32)> = Vec::new();
    for index in indices {
        match found.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(*index) => *last = *index,
            _ => found.push((*index, *index)),
        }
    }
    let text = |(first, last): &(u32, u32)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let mut parts: Vec<String> = found.iter().take(RANGES_MAX).map(text).collect();
    if found.len() > RANGES_MAX {
        parts.push("…".to_owned());
    }
    parts.join(", ")
}

/// Where an attempt runs, and since when.
fn running_line(attempt: &RunningDoc) -> String {
    let RunningDoc { attempt, state, worker, workers, since } = attempt;
    let (since, all) = (stamp(since), names::in_sentence(workers));
    let worker = if workers.is_empty() { worker } else { &all };
    match state.as_str() {
        "running" => format!("{attempt} runs on {worker} since {since}"),
        "starting" => format!("{attempt} is starting on {worker} since {since}"),
        "storing" if !workers.is_empty() => {
            format!("{attempt} has ended, and its results are being stored; it started at {since}")
        }
        "storing" => format!("{attempt} has ended, and {worker} stores its results; it started at {since}"),
        state => format!("{attempt} is {state} on {worker}; it started at {since}"),
    }
}

/// Whether two tasks have the same hint and the same estimate. Skipped tasks have a line each.
pub(super) fn has_same_outlook(one: &TaskExplainDoc, other: &TaskExplainDoc) -> bool {
    one.state != TaskStateWord::Skipped
        && one.smallest_change == other.smallest_change
        && one.estimated_start == other.estimated_start
        && one.earliest_start == other.earliest_start
        && one.latest_start == other.latest_start
        && one.estimate_note == other.estimate_note
}

/// As in `task a` or `tasks a, b`.
pub(super) fn heading(tasks: &AlikeTasks<'_>) -> String {
    format!("{} {}", if tasks.is_one() { "task" } else { "tasks" }, tasks.names())
}

/// The lines of waiting tasks. `verb` stands before their state.
pub(super) fn of_tasks(out: &mut String, tasks: &AlikeTasks<'_>, verb: &str) {
    let task = tasks.first;
    // The name of the state `ready` suggests that the task is about to start.
    let is_queued = task.state == TaskStateWord::Ready;
    let state = match task.state.as_str() {
        _ if is_queued => "queued",
        "running" if task.is_starting => "starting",
        state => state,
    };
    let _ = write!(out, "\n{} {verb} {state}", heading(tasks));
    let mut of_queue = Vec::new();
    match task.position {
        Some(_) if task.has_time_slices => of_queue.push("has time slices".to_owned()),
        Some(position) if !tasks.is_one() => {
            let _ = write!(out, ", the first at position {position}");
        }
        Some(position) if is_queued => {
            let _ = write!(out, " at position {position}");
        }
        Some(position) => {
            let _ = write!(out, ", position {position} in the queue");
        }
        None => {}
    }
    if let Some(percent) = task.queue_share_percent {
        of_queue.push(format!("uses {percent} % of the cluster"));
    }
    if !of_queue.is_empty() {
        let _ = write!(
            out,
            "; {} queue {}",
            if tasks.is_one() { "its" } else { "their" },
            of_queue.join(" and ")
        );
    }
    out.push('\n');
    for blocker in &task.blockers {
        let _ = writeln!(out, "  {}", line(blocker, task.workers));
    }
    if task.blockers.is_empty() && task.fitting_workers > 0 {
        let _ = writeln!(out, "  fits on {} now", plural(task.fitting_workers, "worker"));
    }
    for note in &tasks.notes() {
        let _ = writeln!(out, "note: {}", localized(note));
    }
    if let Some(change) = &task.smallest_change {
        let _ = writeln!(out, "hint: {change}");
    }
    estimate::start(out, task);
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::BlockerDoc;
    use muster_model::jobs::cause_kind::CauseKind;

    #[test]
    fn explain_shows_blockers_and_hint_of_a_waiting_task() {
        let blocker = |reason: &str, count, holders: &[u64]| BlockerDoc {
            reason: reason.into(),
            count,
            holders: holders.to_vec(),
        };
        let task = TaskExplainDoc {
            task: "train".into(),
            state: "ready".into(),
            blockers: vec![
                blocker("the task needs 5 workers at the same time; the cluster has 3", 0, &[]),
                blocker("its resources are in use", 2, &[3, 7]),
                blocker("no GPU", 1, &[]),
            ],
            position: Some(4),
            workers: 3,
            smallest_change: Some("ask for at most 2 GPUs: worker w1 has room for that now".into()),
            ..TaskExplainDoc::default()
        };
        let doc = ExplainDoc {
            id: "9".into(),
            state: "pending".into(),
            tasks: vec![task],
            ..ExplainDoc::default()
        };
        let expected = "\
job 9 is pending

task train is queued at position 4
  the task needs 5 workers at the same time; the cluster has 3
  2 of 3 workers: its resources are in use (jobs 3, 7)
  1 of 3 workers: no GPU
hint: ask for at most 2 GPUs: worker w1 has room for that now
no estimated start time
";
        assert_eq!(text(&doc), expected);
    }

    #[test]
    fn explain_says_an_equal_reason_once() {
        let task = |number: u64| TaskExplainDoc {
            task: format!("t{number}"),
            state: "ready".into(),
            blockers: vec![BlockerDoc {
                reason: format!("the group g{} lacks room", number / 50),
                ..BlockerDoc::default()
            }],
            position: Some(number),
            notes: vec![if number == 2 { "own" } else { "common" }.to_owned(), "of all".to_owned()],
            ..TaskExplainDoc::default()
        };
        let tasks = (1..=50).map(task).collect();
        let doc = ExplainDoc { id: "9".into(), state: "pending".into(), tasks, ..ExplainDoc::default() };
        let expected = "\
job 9 is pending

tasks t1, t2, t3, t4, t5, t6, t7, t8 and 41 more are queued, the first at position 1
  the group g0 lacks room
note: t1, t3, t4, t5, t6, t7, t8, t9 and 40 more: common
note: of all
note: t2: own
no estimated start time

task t50 is queued at position 50
  the group g1 lacks room
note: common
note: of all
no estimated start time

these are the first 50 tasks; `muster explain 9.TASK` explains any other
";
        assert_eq!(text(&doc), expected);
    }

    #[test]
    fn explain_names_the_tasks_at_a_barrier_together() {
        let task = |name: &str, note: &str| TaskExplainDoc {
            task: name.into(),
            state: "running".into(),
            is_starting: true,
            notes: vec![note.to_owned()],
            ..TaskExplainDoc::default()
        };
        let tasks = vec![task("slow", "fetches"), task("a", "ready"), task("b", "ready")];
        let doc = ExplainDoc { id: "9".into(), state: "running".into(), tasks, ..ExplainDoc::default() };
        let expected = "\
job 9 is starting

task slow is starting
note: fetches

tasks a, b are starting
note: ready
";
        assert_eq!(text(&doc), expected);
    }

    #[test]
    fn explain_gives_the_cause_of_a_failed_job_and_the_next_step() {
        let end = |attempt: &str, cause: &str, text: &str| EndDoc {
            attempt: attempt.into(),
            cause_kind: Some(CauseKind::Exit),
            hint: Some(format!("for {cause}")),
            text: text.into(),
            ..EndDoc::default()
        };
        let mut doc = ExplainDoc {
            id: "4".into(),
            state: "failed".into(),
            ends: vec![end("4.prepare#1", "exit(1)", "exited with code 1")],
            ..ExplainDoc::default()
        };
        let expected = "\
job 4 failed
4.prepare#1: exited with code 1
hint: for exit(1)
";
        assert_eq!(text(&doc), expected);

        let why =
            BlockerDoc { reason: "it needs w to succeed, and w failed".into(), ..BlockerDoc::default() };
        let skipped = TaskExplainDoc {
            task: "x".into(),
            state: "skipped".into(),
            blockers: vec![why],
            ..TaskExplainDoc::default()
        };
        let tasks = vec![skipped];
        doc = ExplainDoc { id: "28.x".into(), state: "failed".into(), tasks, ..ExplainDoc::default() };
        let expected = "job 28 failed\n28.x was skipped: it needs w to succeed, and w failed\n";
        assert_eq!(text(&doc), expected);
        doc = ExplainDoc { id: "5".into(), state: "succeeded".into(), ..ExplainDoc::default() };
        assert_eq!(text(&doc), "job 5 succeeded\n");
    }

    #[test]
    fn explain_has_a_line_for_each_cause_with_its_indices() {
        let end = |attempt: &str, cause: &str, text: &str, indices: &[u32]| EndDoc {
            attempt: attempt.into(),
            cause_kind: Some(if cause == "oom" { CauseKind::Oom } else { CauseKind::Exit }),
            hint: Some(format!("for {cause}")),
            text: text.into(),
            indices: indices.to_vec(),
            ..EndDoc::default()
        };
        let ends = vec![
            end("4.prep#1", "exit(1)", "exited with code 1", &[]),
            end("4.fit[3]#1", "exit(3)", "exited with code 3", &[3, 4, 5, 9]),
            end("4.fit[7]#2", "oom", "ran out of memory", &[7]),
        ];
        let doc = ExplainDoc { id: "4".into(), state: "failed".into(), ends, ..ExplainDoc::default() };
        let expected = "\
job 4 failed
4.prep#1: exited with code 1
4.fit, 4 indices (3-5, 9): exited with code 3
4.fit[7]#2: ran out of memory
hint: for exit(1)
hint: for oom
";
        assert_eq!(text(&doc), expected);
    }

    #[test]
    fn explain_gives_the_state_of_the_part_that_was_asked_for() {
        let part = |state: &str, running| ExplainDoc {
            id: "12.train[0]".into(),
            state: "failed".into(),
            part_state: Some(state.into()),
            running,
            ..ExplainDoc::default()
        };
        assert_eq!(text(&part("succeeded", vec![])), "12.train[0] succeeded\n");
        assert_eq!(text(&part("cancelled", vec![])), "12.train[0] was cancelled\n");
        let since = "2026-12-21T14:03:07.000Z";
        let attempt = RunningDoc {
            attempt: "12.train[0]#1".into(),
            state: "running".into(),
            worker: "w1".into(),
            workers: Vec::new(),
            since: since.into(),
        };
        let gang = RunningDoc { workers: vec!["w1".into(), "w2".into()], ..attempt.clone() };
        for (attempt, place) in [(attempt, "w1"), (gang, "w1, w2")] {
            let expected =
                format!("12.train[0] is running\n12.train[0]#1 runs on {place} since {}\n", stamp(since));
            assert_eq!(text(&part("running", vec![attempt])), expected);
        }
    }

    #[test]
    fn explain_has_no_position_in_a_queue_with_time_slices() {
        let task = TaskExplainDoc {
            task: "t".to_owned(),
            state: TaskStateWord::Ready,
            position: Some(3),
            has_time_slices: true,
            queue_share_percent: Some(50),
            ..TaskExplainDoc::default()
        };
        let mut out = String::new();
        of_tasks(&mut out, &AlikeTasks::one(&task), "is");
        let expected = "\ntask t is queued; its queue has time slices and uses 50 % of the cluster\n";
        assert!(out.starts_with(expected), "{out}");
    }

    #[test]
    fn explain_does_not_call_waiting_work_running() {
        let doc = |id: &str, part_state: Option<&str>, state: &str| ExplainDoc {
            id: id.into(),
            state: "running".into(),
            shown_state: Some(muster_documents::ShownJobState::Waiting),
            part_state: part_state.map(str::to_owned),
            tasks: vec![TaskExplainDoc {
                task: "main".into(),
                state: state.into(),
                position: Some(1),
                ..TaskExplainDoc::default()
            }],
            ..ExplainDoc::default()
        };
        let job = text(&doc("9", None, "ready"));
        assert!(job.starts_with("job 9 is waiting\n"), "{job}");
        let index = text(&doc("13.main[5]", Some("pending"), "running"));
        assert!(index.starts_with("13.main[5] is pending\n") && !index.contains("running"), "{index}");
    }
}
