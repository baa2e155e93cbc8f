//! The table of workers, with a filter. Workers with faults come first.

use super::gpu_state::{GpuState, Tally};
use super::{Page, faults};
use crate::parts::{badge, card, empty, sentence, table, tabs, worker_link, worker_state};
use crate::visit::Visit;
use crate::words::{self, count, number};
use maud::{Html, html};
use muster_api::views::Detail;
use muster_documents::faults::{ClusterFaultDoc, FaultLevel};
use muster_documents::{WorkerCriterion, WorkerDoc, name_key};
use muster_http::rest::Problem;
use muster_model::sort::Order;
use muster_storage::util::clock::wall_ms;
use serde_json::json;

/// Number of workers on one page, and of faults in a row.
const LISTED: usize = 200;
const FAULTS_LISTED: usize = 3;
/// The value of `state` for the workers with a fault. The others are those of `muster workers --state`.
const FAULTY: &str = "faulty";
const STATES: [(&str, &str); 6] = [
    ("", "All"),
    (FAULTY, "With faults"),
    ("ready", "Ready"),
    ("draining,drained", "Drained"),
    ("repairing,needs_repair", "In repair"),
    ("lost", "Lost"),
];

struct Row {
    worker: WorkerDoc,
    faults: Vec<ClusterFaultDoc>,
}

impl Row {
    fn of(worker: WorkerDoc, now: i64) -> Self {
        Self { faults: worker.faults(now), worker }
    }

    fn is_faulty(&self) -> bool {
        self.faults.iter().any(|fault| fault.level != FaultLevel::Note)
    }

    /// Whether each word is in its name, state, pool, labels, GPUs or faults.
    fn has_words(&self, wanted: &str) -> bool {
        let worker = &self.worker;
        let mut parts = vec![format!("{} {} {}", worker.name, worker.state_word(), worker.pool)];
        parts.extend(worker.labels.iter().map(|(name, value)| format!("{name}={value}")));
        parts.extend(worker.gpus.iter().map(|gpu| format!("{} {}", gpu.model, gpu.health)));
        parts.extend(self.faults.iter().map(|fault| fault.text.clone()));
        let text = parts.join(" ").to_lowercase();
        wanted.to_lowercase().split_whitespace().all(|word| text.contains(word))
    }

    fn markup(&self) -> Html {
        let worker = &self.worker;
        let gpus = Tally::of([worker]);
        let word = worker.state_word();
        html! {
            tr id={ "worker-" (worker.id) } {
                td.wide {
                    (worker_link(&worker.name)) " "
                    @if word == worker.state.as_str() { (worker_state(&worker.state)) }
                    @else { (badge("warn", word)) }
                    @if !self.faults.is_empty() {
                        ul.findings { @for fault in self.faults.iter().take(FAULTS_LISTED) {
                            li class=(faults::tone(fault)) { (sentence(&words::shortened(&fault.text, 300))) }
                        } }
                    }
                }
                td.num { (gpus.count(GpuState::Free)) " of " (gpus.total()) }
                td.num { (worker.leases.len()) }
                td { @if let Some(gpu) = worker.gpus.first() { (gpu.model) } }
                td { (worker.pool) }
            }
        }
    }
}

fn criteria(state: &str) -> Result<Vec<WorkerCriterion>, Problem> {
    let named = state.split(',').filter(|word| !word.is_empty() && state != FAULTY);
    let all: Result<Vec<WorkerCriterion>, _> = named.map(str::parse::<WorkerCriterion>).collect();
    all.map_err(|error| Problem::bad_request(format!("state: {error}")))
}

pub async fn page(visit: Visit) -> Result<Page, Problem> {
    let state = visit.fields.text("state");
    let wanted = visit.fields.text("q");
    let from = visit.fields.number::<usize>("from")?.unwrap_or(0);
    let states = criteria(state)?;
    let detail = if visit.wants_data { Detail::Brief } else { Detail::Rows };
    let read = visit.service.workers_after(0, usize::MAX, detail, &states);
    let workers = visit.read("GET /v1/workers", read).await?.workers;
    let now = wall_ms();
    let mut rows: Vec<Row> = workers.into_iter().map(|worker| Row::of(worker, now)).collect();
    rows.retain(|row| (state != FAULTY || row.is_faulty()) && (wanted.is_empty() || row.has_words(wanted)));
    rows.order_by(|a, b| {
        b.is_faulty()
            .cmp(&a.is_faulty())
            .then_with(|| name_key(&a.worker.name).cmp(&name_key(&b.worker.name)))
    });
    let total = rows.len();
    let faulty = rows.iter().filter(|row| row.is_faulty()).count();
    let rows: Vec<Row> = rows.into_iter().skip(from).take(LISTED).collect();

    let page_at = |from: usize| visit.with(&[("from", from.to_string().as_str())]);
    let has_next = from.saturating_add(LISTED) < total;
    let cells = html! { @for row in &rows { (row.markup()) } };
    let content = html! {
        (tabs(&visit, "State", "state", state, &STATES))
        form.filters id="filters" action="workers" role="search" {
            @if !state.is_empty() { input type="hidden" name="state" value=(state); }
            label { "Name, pool, label, GPU or fault" input name="q" value=(wanted) placeholder="rack=a H100"; }
            button { "Filter" }
        }
        @if rows.is_empty() { (empty("No worker matches.")) } @else {
            (table("Workers", &["Worker", ">Free GPUs", ">Attempts", "Model", "Pool"], cells))
        }
        @if from > 0 || has_next { div.actions {
            @if from > 0 { a.button href=(page_at(from.saturating_sub(LISTED))) { "Previous workers" } }
            @if has_next { a.button href=(page_at(from + LISTED)) { "Next workers" } }
        } }
    };
    let body = html! {
        div.title {
            h1 { "Workers" }
            p.muted { (count(total as u64, "worker")) ", " (number(faulty as u64)) " with faults" }
        }
        (card("Machines", content))
    };
    let workers: Vec<WorkerDoc> = rows.into_iter().map(|row| row.worker).collect();
    Ok(Page::new("Workers", body, move || json!({ "workers": workers, "total": total })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_filters_workers_by_labels_and_faults() {
        let labels = [("rack".to_owned(), "a".to_owned())].into();
        let row =
            Row::of(WorkerDoc { name: "w1".into(), labels, disk_full: true, ..WorkerDoc::default() }, 0);
        assert_eq!(["W1 rack=a", "disk", "w1 rack=b"].map(|text| row.has_words(text)), [true, true, false]);
        assert_eq!(
            ["", FAULTY, "lost,off", "x"].map(|state| criteria(state).is_ok()),
            [true, true, true, false]
        );
    }
}
