//! How far a job has come: steps, metrics and checkpoints, and the results of its arrays.

use super::attempts::{self, ListedAttempt};
use super::evidence::{JobEvidence, LastSave};
use super::{listed_names, shortened};
use muster_documents::figures::{number, span};
use muster_documents::{JobDoc, TaskDoc, TaskMetricDoc, TaskStateWord, task_names};
use muster_model::values::shell::quoted;

/// Maximum number of described tasks, and of the metrics of each.
const TASKS_MAX: usize = 2;
const METRICS_MAX: usize = 4;

pub(super) fn lines(job: &JobDoc, evidence: &JobEvidence, now_ms: i64) -> Vec<String> {
    // One ended index says nothing about its array.
    let telling = attempts::measured(job).into_iter().filter(|it| it.is_live() || !it.task.array);
    telling.filter_map(|it| line(job, it, evidence, now_ms)).take(TASKS_MAX).collect()
}

fn line(job: &JobDoc, listed: ListedAttempt<'_>, evidence: &JobEvidence, now_ms: i64) -> Option<String> {
    let mut parts: Vec<String> = values(listed, evidence).into_iter().collect();
    parts.extend(checkpoint_text(listed, evidence, now_ms));
    if parts.is_empty() {
        return None;
    }
    // The effective time counts the unsaved work of a running attempt as kept.
    if listed.attempt.at_risk_warning.is_some() {
        parts.push("its newer saves give no complete checkpoint".to_owned());
    } else {
        parts.extend(listed.effective_time(job).map(|time| format!("{:.1} % effective", time.percent)));
    }
    Some(format!("{}: {}", listed.index_name(), parts.join("; ")))
}

/// The metrics of an attempt that are neither stale nor ambiguous.
fn metrics<'a>(listed: ListedAttempt<'_>, evidence: &'a JobEvidence) -> Vec<&'a TaskMetricDoc> {
    let Some(measured) = evidence.metrics.get(&listed.attempt.token) else { return Vec::new() };
    measured.metrics.iter().filter(|it| !measured.unusable.contains_key(&it.name)).collect()
}

/// As in `step 1130, loss 0.39`.
fn values(listed: ListedAttempt<'_>, evidence: &JobEvidence) -> Option<String> {
    let metrics = metrics(listed, evidence);
    let stored = metrics.iter().filter(|it| !it.steps_are_lines).map(|it| it.step).reduce(f64::max);
    let live = evidence.steps.get(&listed.attempt.token);
    let newest = live.map(|step| *step as f64).or(stored);
    let step = live.map(u64::to_string).or_else(|| stored.map(number));
    let mut parts: Vec<String> = step.iter().map(|step| format!("step {step}")).collect();
    for metric in metrics.iter().filter(|it| it.name != "step").take(METRICS_MAX) {
        let mut text = format!("{} {}", metric.name, metric.last.map_or_else(|| "NaN".to_owned(), number));
        // Metrics are stored later than steps, and some are not reported in each step.
        let is_apart =
            !metric.steps_are_lines && newest.is_some_and(|step| (step - metric.step).abs() >= 1.0);
        text.extend(is_apart.then(|| format!(" (at step {})", number(metric.step))));
        parts.push(text);
    }
    let is_incomplete = evidence.metrics.get(&listed.attempt.token).is_some_and(|it| it.incomplete);
    let mark = if is_incomplete { " (incomplete)" } else { "" };
    (!parts.is_empty()).then(|| shortened(&parts.join(", ")) + mark)
}

/// As in `last checkpoint at step ~70, 12 s at risk`.
fn checkpoint_text(listed: ListedAttempt<'_>, evidence: &JobEvidence, now_ms: i64) -> Option<String> {
    let token = listed.attempt.token;
    let at_risk = listed.attempt.at_risk_seconds.map(at_risk_text);
    let Some(LastSave { name, committed_ms, is_doubtful }) = evidence.saves.get(&token) else {
        if !evidence.with_checkpoints.contains(&token) {
            return None;
        }
        return Some(format!("no checkpoint yet, {}", at_risk?));
    };
    let doubt = if *is_doubtful { " (doubtful)" } else { "" };
    let age = at_risk.unwrap_or_else(|| format!("{} ago", span(now_ms - committed_ms)));
    Some(format!("last checkpoint at {name}{doubt}, {age}"))
}

fn at_risk_text(seconds: u64) -> String {
    match seconds {
        0..600 => format!("{seconds} s at risk"),
        600..7_200 => format!("{} min at risk", seconds / 60),
        _ => format!("{} h {} min at risk", seconds / 3_600, seconds / 60 % 60),
    }
}

/// The winners of searches, what arrays have finished, and what a failure has prevented.
pub(super) fn results(job: &JobDoc, evidence: &JobEvidence) -> Vec<String> {
    let searches = job.tasks.iter().filter_map(|task| Some(task.search.as_ref()?.text(&task.name)));
    let mut lines: Vec<String> = searches.take(TASKS_MAX).map(|text| shortened(&text)).collect();
    let arrays = attempts::measured(job).into_iter().filter(|it| it.task.array);
    lines.extend(arrays.filter_map(|it| array_line(job, it, evidence)).take(TASKS_MAX));
    if job.counts.failed > 0 {
        lines.extend(tasks_in(job, &TaskStateWord::Skipped));
        lines.extend(tasks_in(job, &TaskStateWord::Cancelled));
    }
    if !job.flaws.is_empty() {
        let mut tasks: Vec<&str> = job.flaws.iter().map(|flaw| flaw.task.as_str()).collect();
        tasks.sort_unstable();
        tasks.dedup();
        lines.push(format!("read the warnings about {} before you use the results", task_names(&tasks)));
    }
    lines
}

fn array_line(job: &JobDoc, listed: ListedAttempt<'_>, evidence: &JobEvidence) -> Option<String> {
    let TaskDoc { name, counts, search, .. } = listed.task;
    let reported = metrics(listed, evidence).into_iter().map(|it| &it.name);
    let reported = reported.min_by_key(|name| TaskMetricDoc::is_direction_guessed(name));
    let metric = search.as_ref().map(|search| &search.metric).or(reported);
    if counts.succeeded == 0 || (metric.is_none() && counts.failed == 0) {
        return None;
    }
    let mut text = format!("{} of {} indices of {name} succeeded", counts.succeeded, counts.total);
    text.extend(counts.pruned.map(|pruned| format!(", {pruned} pruned")));
    text.extend(
        metric.map(|it| format!("; `muster show {}.{name} --best {}` ranks them", job.id, quoted(it))),
    );
    Some(text)
}

fn tasks_in(job: &JobDoc, state: &TaskStateWord) -> Option<String> {
    let names: Vec<&str> =
        job.tasks.iter().filter(|it| it.state == *state).map(|it| it.name.as_str()).collect();
    let verb = if names.len() == 1 { "was" } else { "were" };
    (!names.is_empty()).then(|| format!("{} {verb} {}", listed_names(job, &names), state.as_str()))
}
