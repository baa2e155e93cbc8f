//! The printed results of a change of jobs, tasks or indices.

use super::mutate::Verb;
use crate::failure::{DONE, Done, Failure, REFUSED};
use crate::output::{self, plural::plural};
use serde_json::json;

/// Up to this number of targets, each has its own line.
const LINES_MAX: usize = 10;

/// The result for one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// As on the command line.
    pub target: String,
    /// Number of changed indices, or why the target was not changed.
    pub indices: Result<u64, Failure>,
}

impl Outcome {
    /// Whether nothing had to be done, because the target of a cancel had already ended.
    fn had_ended(&self, verb: Verb) -> bool {
        verb == Verb::Cancel && matches!(&self.indices, Err(failure) if failure.code == "WRONG_STATE")
    }

    fn error(&self, verb: Verb) -> Option<&Failure> {
        self.indices.as_ref().err().filter(|_| !self.had_ended(verb))
    }

    /// The line for a target without an error.
    fn line(&self, verb: Verb) -> String {
        let kind = match (self.target.contains('.'), self.target.contains('[')) {
            (false, _) => "job",
            (true, false) => "task",
            (true, true) => "index",
        };
        let what = format!("{kind} {}", self.target);
        match (&self.indices, verb) {
            (Err(failure), _) => failure.message.clone(),
            (Ok(0), Verb::Cancel) => format!("{what} has already ended or is being stopped"),
            // Unlike a job or a task, an index has no hold for its later attempts.
            (Ok(0), Verb::Hold) if kind == "index" => {
                let task = self.target.split('[').next().unwrap_or_default();
                format!(
                    "{what} was not changed: it runs, has ended or is already held\n\
                     hint: `muster hold {task}` also prevents the next attempt of an index that runs"
                )
            }
            (Ok(0), Verb::Hold) => format!("held {what}: running attempts continue, and no new ones start"),
            (Ok(0), Verb::Release) if kind != "job" => format!("{what} has no hold of its own"),
            (Ok(0), Verb::Release) => format!("{what} has no hold now; no task was waiting for that"),
            (Ok(0), Verb::Rerun) => format!("{what} is already waiting to run again"),
            // The number includes the tasks that depend on this one.
            (Ok(_), Verb::Rerun) if kind != "job" => format!("{} {what}", did(verb)),
            (Ok(n), _) => format!("{} {what} ({})", did(verb), plural(*n, "index")),
        }
    }

    fn document(&self, verb: Verb) -> String {
        let indices = *self.indices.as_ref().unwrap_or(&0);
        let mut document = json!({"target": self.target, "indices": indices});
        if let Err(failure) = &self.indices {
            if self.had_ended(verb) {
                document["reason"] = failure.message.clone().into();
            } else {
                document["error"] =
                    json!({"code": failure.code, "message": failure.message, "hint": failure.hint});
            }
        }
        document.to_string()
    }
}

fn did(verb: Verb) -> &'static str {
    match verb {
        Verb::Cancel => "cancelled",
        Verb::Hold => "held",
        Verb::Release => "released",
        Verb::Rerun => "rerunning",
    }
}

/// The line if no job is selected.
fn nothing(verb: Verb) -> String {
    let done = if verb == Verb::Rerun { "run again" } else { did(verb) };
    format!("no job matches; nothing was {done}")
}

/// Prints the outcomes. The exit code is 0 if every target was changed, or had ended before it was
/// cancelled.
///
/// # Errors
/// The failure of the only target, or stdout is closed.
pub fn report(verb: Verb, mut outcomes: Vec<Outcome>, json: bool) -> Done {
    let is_refused = matches!(outcomes.as_slice(), [only] if only.error(verb).is_some());
    if is_refused && let Some(Outcome { indices: Err(failure), .. }) = outcomes.pop() {
        return Err(failure);
    }
    if json {
        let lines: Vec<String> = outcomes.iter().map(|outcome| outcome.document(verb)).collect();
        output::data(&lines.join("\n"))?;
    }
    for line in lines(verb, &outcomes) {
        output::talk(&line);
    }
    Ok(if outcomes.iter().any(|outcome| outcome.error(verb).is_some()) { REFUSED } else { DONE })
}

fn lines(verb: Verb, outcomes: &[Outcome]) -> Vec<String> {
    if outcomes.is_empty() {
        return vec![nothing(verb)];
    }
    let errors: Vec<&Failure> = outcomes.iter().filter_map(|outcome| outcome.error(verb)).collect();
    let mut lines: Vec<String> = if outcomes.len() <= LINES_MAX {
        let without_error = outcomes.iter().filter(|outcome| outcome.error(verb).is_none());
        without_error.map(|outcome| outcome.line(verb)).collect()
    } else {
        summary(verb, outcomes)
    };
    lines.extend(errors.iter().take(LINES_MAX).map(|failure| format!("error: {}", failure.message)));
    if errors.len() > LINES_MAX {
        lines.push(format!("error: {} more were not changed", errors.len() - LINES_MAX));
    }
    let mut hints: Vec<&str> = errors.iter().filter_map(|failure| failure.hint.as_deref()).collect();
    hints.sort_unstable();
    hints.dedup();
    lines.extend(hints.into_iter().take(LINES_MAX).map(|hint| format!("hint: {hint}")));
    lines
}

/// For many targets: the number of those that were changed, and the names of the others.
fn summary(verb: Verb, outcomes: &[Outcome]) -> Vec<String> {
    let changed: Vec<u64> = outcomes
        .iter()
        .filter_map(|outcome| outcome.indices.as_ref().ok().copied())
        .filter(|n| *n > 0)
        .collect();
    let indices = plural(changed.iter().sum(), "index");
    let targets = plural(changed.len() as u64, if is_all_jobs(outcomes) { "job" } else { "target" });
    let mut lines = vec![format!("{} {targets} ({indices})", did(verb))];
    let ended: Vec<&str> = outcomes
        .iter()
        .filter(|outcome| outcome.had_ended(verb))
        .map(|outcome| outcome.target.as_str())
        .collect();
    if !ended.is_empty() {
        lines.push(format!("already ended: {}", ranges(&ended)));
    }
    let same: Vec<&str> = outcomes
        .iter()
        .filter(|outcome| outcome.indices == Ok(0))
        .map(|outcome| outcome.target.as_str())
        .collect();
    if !same.is_empty() {
        let what = match verb {
            Verb::Cancel => "already ended or being stopped",
            Verb::Hold if same.iter().any(|target| target.contains('[')) => "nothing waiting to hold",
            Verb::Hold => "held, with nothing waiting",
            Verb::Release => "not on hold",
            Verb::Rerun => "already waiting to run again",
        };
        lines.push(format!("{what}: {}", ranges(&same)));
    }
    lines
}

fn is_all_jobs(outcomes: &[Outcome]) -> bool {
    outcomes.iter().all(|outcome| !outcome.target.contains('.'))
}

/// The targets in order, with consecutive jobs as a range: `3, 5-9, 12.train`.
fn ranges(targets: &[&str]) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut open: Option<(u64, u64)> = None;
    let text = |(first, last): (u64, u64)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    for target in targets {
        match (target.parse::<u64>(), open) {
            (Ok(job), Some((first, last))) if last.checked_add(1) == Some(job) => open = Some((first, job)),
            (job, before) => {
                parts.extend(before.map(text));
                open = job.ok().map(|job| (job, job));
                if open.is_none() {
                    parts.push((*target).to_owned());
                }
            }
        }
    }
    parts.extend(open.map(text));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(target: &str, indices: Result<u64, (&str, &str)>) -> Outcome {
        let indices = indices.map_err(|(code, message)| Failure::new(code, message));
        Outcome { target: target.into(), indices }
    }

    #[test]
    fn cancel_names_jobs_that_had_ended_and_succeeds() {
        let ended = Err(("WRONG_STATE", "job 17 has already failed; nothing to cancel"));
        let outcomes = [outcome("17", ended), outcome("39", Ok(1)), outcome("40.a[3]", Ok(1))];
        let expected = [
            "job 17 has already failed; nothing to cancel",
            "cancelled job 39 (1 index)",
            "cancelled index 40.a[3] (1 index)",
        ];
        assert_eq!(lines(Verb::Cancel, &outcomes), expected);
        assert_eq!(report(Verb::Cancel, outcomes.to_vec(), false), Ok(DONE));
        assert_eq!(report(Verb::Hold, outcomes.to_vec(), false), Ok(REFUSED));
    }

    #[test]
    fn selection_without_a_job_says_that_nothing_changed() {
        assert_eq!(lines(Verb::Cancel, &[]), ["no job matches; nothing was cancelled"]);
        assert_eq!(lines(Verb::Rerun, &[]), ["no job matches; nothing was run again"]);
    }

    #[test]
    fn cancel_of_an_unknown_job_does_not_hide_the_others() {
        let outcomes = [outcome("39", Ok(2)), outcome("99", Err(("JOB_NOT_FOUND", "no job 99")))];
        assert_eq!(lines(Verb::Cancel, &outcomes), ["cancelled job 39 (2 indices)", "error: no job 99"]);
        assert_eq!(report(Verb::Cancel, outcomes.to_vec(), false), Ok(REFUSED));
        let only = report(Verb::Cancel, outcomes[1..].to_vec(), false);
        assert_eq!(only, Err(Failure::new("JOB_NOT_FOUND", "no job 99")));
    }

    #[test]
    fn release_of_a_job_without_a_hold_does_not_say_released() {
        assert_eq!(
            lines(Verb::Release, &[outcome("10", Ok(0))]),
            ["job 10 has no hold now; no task was waiting for that"]
        );
        assert_eq!(lines(Verb::Release, &[outcome("57", Ok(1))]), ["released job 57 (1 index)"]);
    }

    #[test]
    fn hold_of_a_running_index_does_not_say_held() {
        let expected = "index 4.fit[1] was not changed: it runs, has ended or is already held\n\
                        hint: `muster hold 4.fit` also prevents the next attempt of an index that runs";
        assert_eq!(lines(Verb::Hold, &[outcome("4.fit[1]", Ok(0))]), [expected]);
        let many: Vec<Outcome> = (0..20).map(|index| outcome(&format!("4.fit[{index}]"), Ok(0))).collect();
        assert!(lines(Verb::Hold, &many)[1].starts_with("nothing waiting to hold: 4.fit[0], "));
        let expected = "held task 4.fit: running attempts continue, and no new ones start";
        assert_eq!(lines(Verb::Hold, &[outcome("4.fit", Ok(0))]), [expected]);
    }

    #[test]
    fn rerun_of_a_task_does_not_count_the_tasks_that_depend_on_it() {
        assert_eq!(lines(Verb::Rerun, &[outcome("4.fit", Ok(8))]), ["rerunning task 4.fit"]);
        assert_eq!(lines(Verb::Rerun, &[outcome("4", Ok(8))]), ["rerunning job 4 (8 indices)"]);
    }

    #[test]
    fn cancel_of_many_jobs_prints_a_summary() {
        let mut outcomes: Vec<Outcome> = (1..=20).map(|job| outcome(&job.to_string(), Ok(2))).collect();
        for ended in [3, 4, 5, 9] {
            outcomes[ended].indices = Err(Failure::new("WRONG_STATE", "m"));
        }
        let expected = ["cancelled 16 jobs (32 indices)", "already ended: 4-6, 10"];
        assert_eq!(lines(Verb::Cancel, &outcomes), expected);
    }
}
