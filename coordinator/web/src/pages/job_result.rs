//! What the user of a job came for: the winner of a search, or the output of a single task.

use super::log::{self, LINES_MAX, Log};
use super::usage;
use crate::charts::curves::{self, Chart};
use crate::parts::{card_with, task_address, time};
use crate::visit::Visit;
use crate::words::{self, figure};
use maud::{Markup, html};
use muster_api::jobs::logs::LogQuery;
use muster_documents::{AttemptUsageDoc, JobDoc, SearchDoc, TaskDoc, UsageDoc};
use muster_http::rest::Problem;
use muster_model::ids::JobId;
use muster_model::sort::Order;
use serde::Serialize;

/// Number of searches with a winner on the page, and of metrics above the output.
const SEARCHES_MAX: usize = 5;
const METRICS_MAX: usize = 6;

/// The documents behind the result of a job.
#[derive(Debug, Default, Serialize)]
pub struct JobResult {
    /// Of the trials of the first search, or of the last attempt of a single task.
    usage: Option<UsageDoc>,
    output: Option<Log>,
    #[serde(skip)]
    is_single: bool,
}

fn searches(job: &JobDoc) -> impl Iterator<Item = (&TaskDoc, &SearchDoc)> {
    job.tasks.iter().filter_map(|task| Some((task, task.search.as_ref()?)))
}

impl JobResult {
    /// `is_whole`: whether the document has all tasks of the job.
    ///
    /// # Errors
    /// The trials cannot be sorted as the address asks.
    pub async fn read(visit: &Visit, job: &JobDoc, is_whole: bool) -> Result<Self, Problem> {
        let first = job.tasks.iter().find(|task| task.search.is_some());
        if let Some(task) = first {
            let id = format!("{}.{}", job.id, task.name);
            let usage = usage::of_array(visit, id, task.search.as_ref()).await?;
            return Ok(Self { usage: Some(usage), ..Self::default() });
        }
        let [task] = job.tasks.as_slice() else { return Ok(Self::default()) };
        let is_single = is_whole && !task.array && !task.run.is_empty();
        let Some(attempt) = task.attempts.last().filter(|_| is_single) else {
            return Ok(Self { is_single, ..Self::default() });
        };
        let query = LogQuery {
            job: JobId(job.id),
            task: Some(task.name.clone()),
            attempt: Some(attempt.number),
            stdout: true,
            stderr: true,
            tail: Some(LINES_MAX as u64),
            ..LogQuery::default()
        };
        let output = log::read(visit, query, "").await.ok();
        let usage = usage::of_attempt(visit, format!("{}.{}#{}", job.id, task.name, attempt.number)).await;
        Ok(Self { usage, output, is_single })
    }

    /// Whether it has output, which changes without entries in the log.
    pub const fn has_output(&self) -> bool {
        self.output.is_some()
    }

    /// The part for the first screen.
    pub fn lead(&self, visit: &Visit, job: &JobDoc) -> Markup {
        html! {
            @for (position, (task, search)) in searches(job).take(SEARCHES_MAX).enumerate() {
                @let trials = self.usage.as_ref().filter(|_| position == 0);
                (winner(job.id, task, search, trials))
                @if let Some(doc) = trials { (usage::results(visit, job.id, doc, Some(search))) }
            }
            @if let Some(task) = job.tasks.first().filter(|_| self.is_single) { (self.single(job.id, task)) }
        }
    }

    /// The curves of a single task.
    pub fn curves(&self) -> Markup {
        self.usage.as_ref().filter(|_| self.is_single).map_or_else(|| html! {}, usage::curves)
    }

    fn single(&self, job: u64, task: &TaskDoc) -> Markup {
        let mut ranks = self.usage.iter().flat_map(|doc| &doc.attempts).map(|rank| &rank.measured);
        let reporting = ranks.find(|measured| !measured.metrics.is_empty());
        let content = html! {
            pre.command role="group" aria-label="Command" tabindex="0" { (words::shortened(&task.run, 4_000)) }
            @if let Some(resume) = &task.resume {
                p.muted { "with a restored save: " code { (words::shortened(resume, 4_000)) } }
            }
            @if let Some(packages) = &task.packages { p.muted { "packages: " (packages) } }
            @if let Some(measured) = reporting {
                ul.figures { @for metric in measured.metrics.iter().take(METRICS_MAX) {
                    li {
                        (words::shortened(&metric.name, 40)) " "
                        strong { (usage::marked_last(measured, metric)) }
                    }
                } }
            }
            @if let Some(log) = &self.output {
                @if !log.lines.is_empty() {
                    pre.log.brief id="lines" role="group" aria-label="Output" tabindex="0" { (log.markup("")) }
                }
                @for note in log.notes.iter().take(5) { p.muted { (note) } }
            }
            (kept_files(task))
        };
        let more = html! { a href=(task_address(job, &task.name, None)) { "Search, download, attempts" } };
        card_with("Output", more, content)
    }
}

/// The files of the last attempt that will be deleted.
fn kept_files(task: &TaskDoc) -> Markup {
    let all = task.attempts.last().map_or(&[][..], |attempt| attempt.kept.as_slice());
    html! {
        @for kept in all.iter().take(5) {
            p.callout.warn {
                strong { "Not stored: " } (kept.files) " (" (words::bytes(kept.size)) "). They are in "
                code { (kept.path) } " on " (kept.worker) ", and are deleted by " (time(&kept.until))
                ". Declare them in " code { "outputs" } " to keep them."
            }
        }
    }
}

/// The best trial of a search with its values, and the curves of `trials`.
pub fn winner(job: u64, task: &TaskDoc, search: &SearchDoc, trials: Option<&UsageDoc>) -> Markup {
    let is_over = task.counts.finished() == task.counts.total;
    let link = html! { a href=(task_address(job, &task.name, None)) { (words::counts(&task.counts)) } };
    let content = html! {
        @if let Some(best) = &search.best {
            ul.figures {
                li {
                    a href=(task_address(job, &task.name, Some(best.index))) {
                        strong { (task.name) "[" (best.index) "]" }
                    }
                }
                li { (search.metric) " " strong { (best.value.as_f64().map(figure).unwrap_or_default()) } }
            }
            p { @for (name, value) in &best.values {
                code.chip.value { (name) " = " (words::shortened(value, 200)) } " "
            } }
        } @else {
            p { "No trial has succeeded" @if !is_over { " yet" } "." }
        }
        @if let Some(doc) = trials { (trial_curves(doc, search)) }
    };
    card_with(&format!("{} of {}", if is_over { "Winner" } else { "Best trial" }, task.name), link, content)
}

/// The curves of the winner and of the first other trials.
fn trial_curves(doc: &UsageDoc, search: &SearchDoc) -> Markup {
    let name = search.metric.as_str();
    let mut drawn: Vec<&AttemptUsageDoc> =
        doc.attempts.iter().filter(|trial| trial.measured.metric(name).is_some()).collect();
    let best = search.best.as_ref().map(|best| best.index);
    drawn.order_by_key(|trial| trial.index != best);
    drawn.truncate(curves::COLOURS);
    let line = |trial: &AttemptUsageDoc| -> Vec<(f64, f64)> {
        let points = trial.measured.metric(name).into_iter().flat_map(|metric| &metric.points);
        points.map(|point| (point.step, point.value)).collect()
    };
    let lines = drawn.iter().copied().map(line).collect();
    html! {
        div.compared {
            (Chart::over_steps(name, String::new(), lines).draw())
            ul.legend { @for trial in &drawn {
                li {
                    (trial.task) "[" (trial.index.unwrap_or(0)) "] " (words::values(&trial.matrix))
                    @if trial.state != "succeeded" { span.muted { " " (trial.state) } }
                }
            } }
        }
    }
}
