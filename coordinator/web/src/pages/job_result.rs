//! The results of a job's arrays: the winner of a search, or the metrics of a sweep.

use super::job_output::is_in_group;
use super::usage;
use crate::charts::curves::{self, Chart, Line, line_class};
use crate::charts::scale::CurveView;
use crate::parts::{card_with, task_address};
use crate::visit::Visit;
use crate::words;
use maud::{Html, html};
use muster_documents::{AttemptUsageDoc, JobDoc, SearchDoc, TaskDoc, UsageDoc, figures};
use muster_http::rest::Problem;
use muster_model::sort::Order;
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

/// Number of searches with a winner on the page, and of sweeps in which it looks for metrics.
const ARRAYS_MAX: usize = 5;
/// The page tells why a sweep has failed also if the store does not answer.
const SWEEP_WITHIN: Duration = Duration::from_secs(2);

/// The documents behind the result of a job.
#[derive(Debug, Default, Serialize)]
pub struct JobResult {
    /// Of the trials of the first search, or else of the first sweep with metrics.
    usage: Option<UsageDoc>,
}

fn searches(job: &JobDoc) -> impl Iterator<Item = (&TaskDoc, &SearchDoc)> {
    job.tasks.iter().filter_map(|task| Some((task, task.search.as_ref()?)))
}

/// A running sweep has its results on its own page, whose updates are slower and spare the store.
fn is_ended_sweep(job: &JobDoc, task: &TaskDoc) -> bool {
    task.array && task.counts.finished() == task.counts.total && !is_in_group(job, task)
}

async fn first_sweep_with_metrics(visit: &Visit, job: &JobDoc) -> Result<Option<UsageDoc>, Problem> {
    let sweeps: Vec<&TaskDoc> =
        job.tasks.iter().filter(|task| is_ended_sweep(job, task)).take(ARRAYS_MAX).collect();
    let mut refusal = None;
    for task in sweeps {
        match usage::of_array(visit, format!("{}.{}", job.id, task.name), None).await {
            Ok(doc) if doc.metrics.is_empty() => {}
            Ok(doc) => return Ok(Some(doc)),
            // A later sweep can have the metric to sort by.
            Err(problem) => refusal = Some(problem),
        }
    }
    refusal.map_or(Ok(None), Err)
}

impl JobResult {
    /// # Errors
    /// The results cannot be sorted as the address asks.
    pub async fn read(visit: &Visit, job: &JobDoc) -> Result<Self, Problem> {
        let first = job.tasks.iter().find(|task| task.search.is_some());
        let usage = if let Some(task) = first {
            Some(usage::of_array(visit, format!("{}.{}", job.id, task.name), task.search.as_ref()).await?)
        } else if visit.fields.text("sort").is_empty() {
            timeout(SWEEP_WITHIN, first_sweep_with_metrics(visit, job)).await.unwrap_or(Ok(None))?
        } else {
            first_sweep_with_metrics(visit, job).await?
        };
        Ok(Self { usage })
    }

    pub fn cards(&self, visit: &Visit, job: &JobDoc, scale: &CurveView) -> Html {
        html! {
            @for (position, (task, search)) in searches(job).take(ARRAYS_MAX).enumerate() {
                @let trials = self.usage.as_ref().filter(|_| position == 0);
                (winner(job.id, task, search, trials, scale))
                @if let Some(doc) = trials { (usage::results(visit, job.id, doc, Some(search))) }
            }
            @if let Some(doc) = self.usage.as_ref().filter(|_| searches(job).next().is_none()) {
                (usage::results(visit, job.id, doc, None))
            }
        }
    }
}

/// The best trial of a search with its values, and the curves of `trials`.
pub fn winner(
    job: u64,
    task: &TaskDoc,
    search: &SearchDoc,
    trials: Option<&UsageDoc>,
    scale: &CurveView,
) -> Html {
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
                li { (search.metric) " " strong { (best.value.as_f64().map(figures::number).unwrap_or_default()) } }
            }
            p { @for (name, value) in &best.values {
                code.chip.value { (name) " = " (words::shortened(value, 200)) } " "
            } }
        } @else {
            p { "No trial has succeeded" @if !is_over { " yet" } "." }
        }
        @if let Some(doc) = trials { (trial_curves(doc, search, scale)) }
    };
    card_with(&format!("{} of {}", if is_over { "Winner" } else { "Best trial" }, task.name), link, content)
}

/// The curves of the winner and of the first other trials.
fn trial_curves(doc: &UsageDoc, search: &SearchDoc, choice: &CurveView) -> Html {
    let name = search.metric.as_str();
    let mut drawn: Vec<&AttemptUsageDoc> =
        doc.attempts.iter().filter(|trial| trial.measured.metric(name).is_some()).collect();
    let best = search.best.as_ref().map(|best| best.index);
    drawn.order_by_key(|trial| trial.index != best);
    drawn.truncate(curves::COLOURS);
    let line = |trial: &AttemptUsageDoc| Line {
        name: format!("{}[{}]", trial.task, trial.index.unwrap_or(0)),
        points: trial.measured.metric(name).map(|metric| metric.points.clone()).unwrap_or_default(),
    };
    let lines = drawn.iter().copied().map(line).collect();
    html! {
        div.lead.with-legend {
            (Chart::over_steps(name, html! {}, lines).draw_with(choice, &[]))
            ul.legend.runs { @for (position, trial) in drawn.iter().enumerate() {
                li class=(line_class(position)) { span {
                    (trial.task) "[" (trial.index.unwrap_or(0)) "] " (words::values(&trial.matrix))
                    @if trial.state != "succeeded" { span.muted { " " (trial.state) } }
                } }
            } }
        }
        @if !drawn.is_empty() { (choice.controls) }
    }
}
