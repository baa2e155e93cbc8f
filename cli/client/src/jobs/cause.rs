//! Why a job failed: a sentence, the last lines of its stderr, and the next step.

use super::remedy::{own_path_hint, shipped_program_hint};
use super::{errors, failed, missing_file};
use crate::failure::{Failure, NO_CODE};
use crate::jobs::job_page::fetch;
use crate::jobs::watch::Ended;
use crate::output::visible::visible;
use crate::{Client, output};
use muster_documents::{
    ActionDoc, ActionKind, ActionTarget, AttemptDoc, AttemptStateWord, JobDoc, Remedy, SummaryDoc,
    SummaryLineKind, TaskDoc,
};
use muster_model::jobs::attempt::EXIT_SAVED;
use muster_model::jobs::cause_kind::CauseKind;
use muster_proto::api::{JobPageRequest, LogsRequest};
use muster_proto::convert::TargetName;

/// Number of printed lines of the output.
const LINES: usize = 10;

/// Exit code for the cause of an end: that of the command, 128 plus the number of a signal, 124 for
/// a timeout, else 125.
#[must_use]
pub fn code_of_cause(cause: &str) -> u8 {
    let number = |prefix: &str| cause.strip_prefix(prefix)?.strip_suffix(')')?.parse::<i32>().ok();
    if let Some(code) = number("exit(") {
        return u8::try_from(code).unwrap_or(NO_CODE);
    }
    if let Some(signal) = number("signal(") {
        return u8::try_from(128 + signal).unwrap_or(NO_CODE);
    }
    // The second one is that of idle GPUs.
    if matches!(cause, "timeout" | "timeout(idle)" | "stalled") { 124 } else { NO_CODE }
}

/// What was printed while the job ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Printed {
    Nothing,
    /// The output of its tasks.
    Output,
    /// The output of a single command, which ends like a local one.
    Command,
}

/// Prints why a job failed, the last lines of its stderr, and the next step. The lines of stderr are left
/// out if they were already printed. For a single command, the cause is printed only for an exit code
/// that may not come from its program.
pub async fn print_cause(client: &mut Client, job: u64, ended: &Ended, printed: Printed) {
    let name = TargetName { job, task: None, index: None, attempt: None };
    print_cause_of(client, &name, ended, printed, false).await;
}

/// As [`print_cause`], for a job, a task or an index. `sets_path`: the job is known to replace `PATH`.
pub async fn print_cause_of(
    client: &mut Client,
    name: &TargetName,
    ended: &Ended,
    printed: Printed,
    sets_path: bool,
) {
    print_untold(client, name, ended, printed, sets_path, None).await;
}

/// As [`print_cause_of`], without what the printed summary `told` says already.
pub async fn print_cause_after(
    client: &mut Client,
    name: &TargetName,
    ended: &Ended,
    told: Option<&SummaryDoc>,
) {
    print_untold(client, name, ended, Printed::Nothing, false, told).await;
}

async fn print_untold(
    client: &mut Client,
    name: &TargetName,
    ended: &Ended,
    printed: Printed,
    sets_path: bool,
    told: Option<&SummaryDoc>,
) {
    // This exit code has a meaning for Muster.
    let is_special = i32::from(ended.code) == EXIT_SAVED;
    let is_command = printed == Printed::Command && !is_special;
    if ended.state != "failed" || (is_command && ended.code < 124) {
        return;
    }
    // The job has ended in any case, so a failure of a request changes nothing.
    let job = name.job;
    let index = name.index.map_or_else(String::new, |index| format!("[{index}]"));
    let id = name.task.as_ref().map_or_else(|| job.to_string(), |task| format!("{job}.{task}{index}"));
    let failed = JobPageRequest { id, failed: true, ..JobPageRequest::default() };
    let Ok(mut page) = fetch(client, &failed).await else { return };
    failed::keep_part(&mut page.job, name);
    page.job.tasks.iter_mut().for_each(failed::keep_failed);
    for task in page.job.tasks.iter().filter(|task| !is_told(told, &task.name)) {
        failed_without_attempt(task).iter().for_each(|line| output::talk(line));
    }
    let Some((task, attempt)) = decisive_failure(&page.job, ended.code) else { return };
    if let Some(reason) = task.reason.as_deref().filter(|_| page.job.is_failed_by_doubt(task, attempt.index))
        && !is_told(told, &task.name)
    {
        output::talk(reason);
    }
    let kind = attempt.kind().0;
    if is_command && kind == CauseKind::Exit {
        return;
    }
    let may_miss_file = !page.job.has_workdir && missing_file::paths(&task.run).next().is_some();
    let mut written = if kind.has_run() && (printed == Printed::Nothing || may_miss_file) {
        written(client, job, task, attempt).await.unwrap_or_default()
    } else {
        Written::default()
    };
    let misses_file = may_miss_file && missing_file::named(&task.run, &written.end.fatal_lines).is_some();
    if printed != Printed::Nothing {
        written = Written::default();
    }
    let index_name = failed::name(job, task, attempt.index);
    let index = attempt.index.map_or_else(String::new, |index| format!("[{index}]"));
    let is_in_summary = is_told(told, &format!("{}{index}#{}", task.name, attempt.number));
    let mut lines = if is_in_summary {
        quoted_lines(&format!("{index_name}, "), &written)
    } else {
        cause_lines(job, task, attempt, &written)
    };
    if printed == Printed::Nothing || attempt.ranks.len() > 1 {
        let deadline = tokio::time::Instant::now() + errors::PATIENCE;
        let found = errors::of_attempt(client, job, task, attempt, deadline).await;
        lines.extend(errors::beyond(&written.lines, found));
        lines.extend(errors::of_peers(client, &page.job, task, attempt).await);
    }
    if sets_path && let Some(hint) = own_path_hint(attempt) {
        lines.push(hint);
    } else if let Some(hint) = own_hint(job, task, attempt) {
        lines.push(format!("hint: {hint}"));
    } else if !is_in_summary {
        lines.push(format!("hint: {}", general_hint(job, task, attempt, &written)));
    }
    if page.job.has_workdir {
        lines.extend(shipped_program_hint(attempt));
    }
    if misses_file {
        lines.push(format!("hint: {}", missing_file::HINT));
    }
    let others = failed::others(&page.job, &index_name);
    for line in lines.into_iter().chain(others) {
        output::talk(&line);
    }
}

/// Whether the printed summary has the failure of the task or the attempt with this name.
fn is_told(summary: Option<&SummaryDoc>, name: &str) -> bool {
    summary.is_some_and(|summary| summary.has_line_about(SummaryLineKind::Failure, name))
}

/// Prints the next step if the command of a job without a `workdir` did not find one of its files.
pub async fn print_missing_file(client: &mut Client, job: u64, command: &str) {
    if missing_file::paths(command).next().is_none() {
        return;
    }
    let failed = JobPageRequest { id: job.to_string(), failed: true, ..JobPageRequest::default() };
    let Ok(page) = fetch(client, &failed).await else { return };
    let mut attempts = page.job.tasks.iter().flat_map(|task| task.attempts.iter().map(move |a| (task, a)));
    let Some((task, attempt)) = attempts.rfind(|(_, attempt)| attempt.state == AttemptStateWord::Failed)
    else {
        return;
    };
    let end = errors::logged_end(client, job, task, attempt).await;
    if missing_file::named(command, &end.fatal_lines).is_some() {
        output::talk(&format!("hint: {}", missing_file::HINT));
    }
}

/// The failure that gave the job this exit code, after [`failed::keep_failed`]. It is the earliest one,
/// which need not belong to the first task of the file.
fn decisive_failure(job: &JobDoc, code: u8) -> Option<(&TaskDoc, &AttemptDoc)> {
    let ends = job.tasks.iter().flat_map(|task| task.attempts.iter().map(move |attempt| (task, attempt)));
    ends.min_by_key(|(task, attempt)| {
        let has_code = attempt.cause.as_deref().is_some_and(|cause| code_of_cause(cause) == code);
        (!has_code, !job.is_failed_by_doubt(task, attempt.index), attempt.ended.clone())
    })
}

/// Why a task failed that has no attempt with a cause, as after a rollback or an invalid list.
fn failed_without_attempt(task: &TaskDoc) -> Option<String> {
    let reason = task.reason.as_deref().filter(|_| task.cause_kind.is_some())?;
    Some(format!("task \"{}\" failed: {}", task.name, visible(reason)))
}

/// The output of the failed attempt.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// The last lines of the stream that says more about its end.
    pub lines: Vec<String>,
    has_stdout: bool,
    end: errors::LoggedEnd,
}

impl Written {
    /// The name of that stream.
    pub fn stream(&self) -> &'static str {
        if self.end.is_on_stdout { "stdout" } else { "stderr" }
    }
}

pub(super) async fn written(
    client: &mut Client,
    job: u64,
    task: &TaskDoc,
    attempt: &AttemptDoc,
) -> Result<Written, Failure> {
    let request = LogsRequest {
        job,
        task: Some(task.name.clone()),
        index: attempt.index,
        attempt: Some(attempt.number),
        rank: attempt.failed_rank.filter(|_| attempt.ranks.len() > 1),
        both: true,
        tail: Some(LINES as u64),
        ..LogsRequest::default()
    };
    let mut stream = client.call(async |api| api.logs(request.clone()).await).await?;
    let mut stderr = Vec::new();
    let mut stdout = Vec::new();
    while let Some(chunk) = stream.message().await? {
        let bytes = if chunk.stderr { &mut stderr } else { &mut stdout };
        bytes.extend_from_slice(&chunk.bytes);
    }
    if stderr.is_empty() && stdout.is_empty() {
        return Ok(Written::default());
    }
    let end = Box::pin(errors::logged_end(client, job, task, attempt)).await;
    let lines = last_lines(if end.is_on_stdout { &stdout } else { &stderr });
    Ok(Written { lines, has_stdout: !stdout.is_empty(), end })
}

/// The last lines that are not blank. Of a line that a program has overwritten, as a progress bar does,
/// only the last text counts.
fn last_lines(bytes: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let shown = text.lines().map(|line| line.trim_end().rsplit('\r').next().unwrap_or_default());
    let lines: Vec<String> = shown.filter(|line| !line.trim().is_empty()).map(str::to_owned).collect();
    lines[lines.len().saturating_sub(LINES)..].to_vec()
}

/// The cause, and the last lines of stderr.
fn cause_lines(job: u64, task: &TaskDoc, attempt: &AttemptDoc, written: &Written) -> Vec<String> {
    // An index is named as in other commands, so that the ID can be copied.
    let what = match attempt.index {
        Some(_) => failed::name(job, task, attempt.index),
        None => format!("task \"{}\"", task.name),
    };
    let place = attempt.unnamed_place().map_or_else(String::new, |worker| format!(" on {worker}"));
    let mut lines = vec![format!("{what} failed{place}: {}", visible(&cause(attempt)))];
    lines.extend(quoted_lines("", written));
    lines
}

/// `start`: what precedes the heading on its line.
fn quoted_lines(start: &str, written: &Written) -> Vec<String> {
    if written.lines.is_empty() {
        return Vec::new();
    }
    let heading = format!("{start}the last lines of its {}:", written.stream());
    std::iter::once(heading).chain(written.lines.iter().map(|line| format!("  {line}"))).collect()
}

/// The next step, where it says more than that of a summary.
fn own_hint(job: u64, task: &TaskDoc, attempt: &AttemptDoc) -> Option<String> {
    let target = ActionTarget::index(job, &task.name, attempt.index);
    match attempt.kind() {
        (CauseKind::OutputMissing, _) if attempt.resumed_step.is_some() && attempt.number > 1 => {
            Some(format!(
                "an earlier attempt may have written it, and its file has not come back with the checkpoint; \
                 `muster show {job}` lists what is left, and `muster cp '{}#{}:' DIR` fetches the files of that \
                 attempt for a day",
                target.id(),
                attempt.number - 1
            ))
        }
        (CauseKind::Contract, Some(output)) => {
            let download = ActionDoc::new(ActionKind::Download, target.named(&output)).which("fetches it");
            Some(format!("the output is kept as rejected; {}", download.sentence()))
        }
        _ => super::remedy::remedy(attempt, task.image.is_some()),
    }
}

/// The remedy for the cause, or else where to read on.
fn general_hint(job: u64, task: &TaskDoc, attempt: &AttemptDoc, written: &Written) -> String {
    let index = ActionTarget::index(job, &task.name, attempt.index);
    if let Some(remedy) = Remedy::of_attempt(attempt, &index) {
        return remedy.text();
    }
    let culprit = if attempt.ranks.len() > 1 { attempt.failed_rank } else { None };
    let target = ActionTarget { rank: culprit, ..index };
    let action = if !written.lines.is_empty() && !written.end.is_on_stdout {
        ActionDoc::new(ActionKind::Errors, target).which("prints its whole stderr")
    } else if written.has_stdout && attempt.kind().0 != CauseKind::OutputUnstored {
        ActionDoc::new(ActionKind::Output, target)
    } else {
        ActionDoc::new(ActionKind::Details, ActionTarget::job(job)).which("lists its tasks and events")
    };
    action.sentence()
}

/// The cause as a sentence.
pub fn cause(attempt: &AttemptDoc) -> String {
    attempt.cause_text.clone().or_else(|| attempt.cause.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::RankDoc;
    use muster_model::jobs::attempt::Cause;
    use muster_model::jobs::cause_kind::{BadOutput, Unstarted};

    /// An attempt with this cause, and with the kind and the subject that a member sends for it.
    fn ended(text: &str) -> AttemptDoc {
        let cause = match text.strip_suffix(')').and_then(|it| it.split_once('(')).unwrap_or((text, "")) {
            ("launch", why) => Cause::Launch(Unstarted::of_message(why)),
            ("contract", why) => Cause::Contract(BadOutput::of_message(why.trim_start_matches("output: "))),
            ("exit", code) => Cause::Exit(code.parse().unwrap()),
            ("oom", _) => Cause::Oom,
            ("timeout", _) => Cause::Timeout,
            _ => panic!("no test has the cause {text}"),
        };
        AttemptDoc {
            cause: Some(text.into()),
            cause_kind: Some(cause.kind()),
            cause_subject: cause.subject(),
            ..AttemptDoc::default()
        }
    }

    fn lines(job: u64, task: &TaskDoc, attempt: &AttemptDoc, written: &Written) -> Vec<String> {
        let hint = own_hint(job, task, attempt).unwrap_or_else(|| general_hint(job, task, attempt, written));
        [cause_lines(job, task, attempt, written), vec![format!("hint: {hint}")]].concat()
    }

    fn explained(cause: &str, text: &str, index: Option<u32>, written: &Written) -> Vec<String> {
        let attempt = AttemptDoc {
            state: "failed".into(),
            cause_text: Some(text.into()),
            worker: "w1".into(),
            index,
            cause_names_worker: text.contains(" on w1"),
            limit_updated: text.contains("the limit is now"),
            ..ended(cause)
        };
        let image = cause.contains("container").then(|| "python".into());
        let task = TaskDoc { name: "main".into(), state: "failed".into(), image, ..TaskDoc::default() };
        lines(36, &task, &attempt, written)
    }

    #[test]
    fn failed_deployment_has_the_reason_of_the_rollback() {
        let reason = Some("service a: revision 2 was rolled back: slow".to_owned());
        let task = TaskDoc {
            name: "s".into(),
            cause_kind: Some(CauseKind::NotDeployed),
            reason,
            ..TaskDoc::default()
        };
        let line = "task \"s\" failed: service a: revision 2 was rolled back: slow";
        assert_eq!(failed_without_attempt(&task).as_deref(), Some(line));
    }

    #[test]
    fn cause_of_a_failed_job_has_a_hint_for_the_next_step() {
        let empty = "the command starts in an empty directory; `--workdir .` (`workdir: .` in a job file) \
                     sends your files";
        for (cause, text, hint) in [
            (
                "launch(program \"x\" not found)",
                "program \"x\" not found on w1",
                "check the spelling and the task's PATH, or install the program on w1",
            ),
            ("launch(program \"./run.sh\" not found)", "program \"./run.sh\" not found on w1", empty),
            (
                "launch(program \"./run.sh\" is not executable)",
                "could not start on w1: program \"./run.sh\" is not executable",
                "run `chmod +x ./run.sh`, or name its interpreter, as in `sh ./run.sh`; if it is a \
                 directory, name a program in it",
            ),
            (
                "launch(program \"A=1\" not found)",
                "program \"A=1\" not found on w1",
                "set the variable A with `--env` (`env` in a job file)",
            ),
            (
                "launch(program \"--cpus\" not found)",
                "program \"--cpus\" not found on w1",
                "`--cpus` is taken as the program; options of `muster run` come before `--`",
            ),
            (
                "launch(program \"/usr\" is not executable)",
                "could not start on w1: program \"/usr\" is not executable",
                "`/usr` is a directory; name a program in it",
            ),
            (
                "launch(program \"/no-such.py\" is not executable in the container)",
                "could not start on w1: program \"/no-such.py\" is not executable in the container",
                "make it executable in the image or mount, or name its interpreter, as in `python3 /no-such.py`",
            ),
            (
                "launch(program \"./no-such.py\" is not executable)",
                "could not start on w1: program \"./no-such.py\" is not executable",
                "run `chmod +x ./no-such.py`, or name its interpreter, as in `python3 ./no-such.py`; if \
                 it is a directory, name a program in it",
            ),
            (
                "launch(program \"echo a; exit 3\" not found)",
                "program \"echo a; exit 3\" not found on w1",
                "the command is executed without a shell; use `sh -c '…'`",
            ),
            (
                "launch(program \"cd\" not found)",
                "program \"cd\" not found on w1",
                "`cd` is a command of the shell; use `sh -c 'cd …'`",
            ),
        ] {
            let expected = [format!("task \"main\" failed: {text}"), format!("hint: {hint}")];
            assert_eq!(explained(cause, text, None, &Written::default()), expected, "{cause}");
        }
        for (cause, text, hint) in [
            ("oom", "ran out of memory", "raise its memory (`--memory` or `resources.memory`)"),
            (
                "timeout",
                "stopped after its time limit of 1 s",
                "raise its time limit (`--time` or `timeout`)",
            ),
            (
                "oom",
                "ran out of memory; the limit is now 8 GiB",
                "`muster rerun 36 --failed` runs it again with the new limit",
            ),
            ("exit(3)", "exited with code 3", "`muster show 36 --full` lists its tasks and events"),
            (
                "contract(output: x)",
                "exited with 0 but did not write its output \"x\"",
                "write it in the working directory or in $MUSTER_OUTPUT_DIR; a file that was only shipped is no result",
            ),
            (
                "contract(output: x: the disk is full)",
                "exited with 0, but its output \"x\" could not be stored: the disk is full",
                "`muster show 36 --full` lists its tasks and events",
            ),
        ] {
            let expected = [format!("task \"main\" failed on w1: {text}"), format!("hint: {hint}")];
            assert_eq!(explained(cause, text, None, &Written::default()), expected, "{cause}");
        }
    }

    #[test]
    fn cause_of_an_output_that_is_missing_after_a_resume_names_the_earlier_attempt() {
        let attempt = AttemptDoc { number: 2, resumed_step: Some(5), ..ended("contract(output: x)") };
        let task = TaskDoc { name: "main".into(), ..TaskDoc::default() };
        let hint = lines(4, &task, &attempt, &Written::default()).pop().unwrap();
        assert!(hint.contains("`muster cp '4.main#1:' DIR`"), "{hint}");
    }

    #[test]
    fn cause_of_a_task_with_a_checkpoint_has_the_command_that_continues() {
        let task = TaskDoc { name: "train".into(), ..TaskDoc::default() };
        for (cause, committed, resumed, expected) in [
            (
                "oom",
                Some(35),
                Some(20),
                "hint: `muster rerun 4 --failed` continues from step 35, with the same memory",
            ),
            (
                "timeout",
                None,
                Some(20),
                "hint: `muster rerun 4 --failed` continues from step 20, with the same time",
            ),
            ("timeout", None, None, "hint: raise its time limit"),
            ("exit(1)", Some(35), None, "hint: `muster show 4 --full`"),
        ] {
            let attempt = AttemptDoc { checkpoint_step: committed, resumed_step: resumed, ..ended(cause) };
            let hint = lines(4, &task, &attempt, &Written::default()).pop().unwrap();
            assert!(hint.starts_with(expected), "{cause}: {hint}");
        }
    }

    #[test]
    fn cause_of_a_gang_names_the_failed_rank_and_its_logs() {
        let rank = |rank, worker: &str| RankDoc { rank, worker: worker.into(), ..RankDoc::default() };
        let attempt = AttemptDoc {
            cause_text: Some("rank 1 on w2 exited with code 7".into()),
            worker: "w1".into(),
            ranks: vec![rank(0, "w1"), rank(1, "w2")],
            failed_rank: Some(1),
            cause_names_worker: true,
            ..ended("exit(7)")
        };
        let task = TaskDoc { name: "train".into(), ..TaskDoc::default() };
        let written = Written { has_stdout: true, ..Written::default() };
        let expected = [
            "task \"train\" failed: rank 1 on w2 exited with code 7",
            "hint: `muster logs 4.train --rank 1` prints its output",
        ];
        assert_eq!(lines(4, &task, &attempt, &written), expected);
    }

    #[test]
    fn cause_describes_the_failure_that_gave_the_exit_code() {
        let failed = |name: &str, cause: &str, at: &str| TaskDoc {
            name: name.into(),
            attempts: vec![AttemptDoc { ended: Some(at.into()), ..ended(cause) }],
            ..TaskDoc::default()
        };
        let job = JobDoc {
            id: 7,
            tasks: vec![
                failed("slow", "timeout", "2026-01-01T00:00:03.000Z"),
                failed("late", "exit(3)", "2026-01-01T00:00:02.000Z"),
                failed("quick", "exit(3)", "2026-01-01T00:00:01.000Z"),
            ],
            ..JobDoc::default()
        };
        let name = |job: &JobDoc, code| decisive_failure(job, code).map(|(task, _)| task.name.clone());
        assert_eq!(name(&job, 3).as_deref(), Some("quick"));
        assert_eq!(name(&job, 124).as_deref(), Some("slow"));
    }

    #[test]
    fn cause_of_a_program_that_failed_contains_the_last_lines_of_its_stderr() {
        let stderr = last_lines(b"10%\r20%\n\nValueError: x\n");
        let written = Written { lines: stderr, has_stdout: true, ..Written::default() };
        let expected = [
            "36.main[7] failed on w1: exited with code 1",
            "the last lines of its stderr:",
            "  20%",
            "  ValueError: x",
            "hint: `muster logs '36.main[7]' --stderr` prints its whole stderr",
        ];
        assert_eq!(explained("exit(1)", "exited with code 1", Some(7), &written), expected);
        let silent = Written { has_stdout: true, ..Written::default() };
        let hint = explained("exit(1)", "exited with code 1", None, &silent).pop();
        assert_eq!(hint.as_deref(), Some("hint: `muster logs 36.main` prints its output"));
        let end = errors::LoggedEnd { is_on_stdout: true, fatal_lines: Vec::new() };
        let printed = Written { lines: vec!["nan".into()], has_stdout: true, end };
        let expected =
            ["the last lines of its stdout:", "  nan", "hint: `muster logs 36.main` prints its output"];
        assert_eq!(explained("exit(1)", "exited with code 1", None, &printed)[1..], expected);
        let many = "x\n".repeat(30);
        assert_eq!(last_lines(many.as_bytes()).len(), LINES);
    }

    #[test]
    fn exit_code_follows_from_the_cause() {
        for (cause, code) in [
            ("exit(7)", 7),
            ("signal(9)", 137),
            ("timeout", 124),
            ("timeout(idle)", 124),
            ("oom", 125),
            ("lost(worker)", 125),
            ("exit(x)", 125),
        ] {
            assert_eq!(code_of_cause(cause), code, "{cause}");
        }
    }

    #[test]
    fn shipped_program_without_a_path_gets_a_hint() {
        let hint =
            |program: &str| shipped_program_hint(&ended(&format!("launch(program \"{program}\" not found)")));
        assert!(hint("t.sh").unwrap().ends_with("write `./t.sh`"));
        for program in ["./t.sh", "cd", "echo a"] {
            assert_eq!(hint(program), None, "{program}");
        }
    }

    #[test]
    fn violation_names_the_rejected_output() {
        for (index, name) in [(None, "36.main.data"), (Some(7), "'36.main[7].data'")] {
            let lines = explained("contract(output: data: violated: x)", "x", index, &Written::default());
            assert!(lines.last().unwrap().contains(&format!("`muster artifact get {name}`")), "{lines:?}");
        }
    }
}
