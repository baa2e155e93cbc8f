//! The first page: what runs, waits and fails, the GPUs, the members, and what needs attention.

use super::gpu_state::{GpuState, Tally};
use super::gpus::{history, week_card};
use super::{Page, faults, service_levels};
use crate::charts::bars;
use crate::parts::{
    card, card_with, empty, expected_start, job_badge, job_command, job_link, state, tile, time,
};
use crate::visit::Visit;
use crate::words::{self, count, number};
use maud::{Html, html};
use muster_api::cluster::events::EventFilter;
use muster_api::views::JobFilter;
use muster_documents::faults::FaultKind;
use muster_documents::{
    ClusterDoc, EventsDoc, ExplainDoc, JobSummary, JobsDoc, ShownJobState, StateCriterion, WorkerRowDoc,
    WorkerStateWord,
};
use muster_http::rest::Problem;
use muster_model::values::rfc3339::rfc3339;
use muster_storage::util::clock::wall_ms;
use serde_json::{Value, json};
use std::time::Duration;

/// Number of jobs in each list, and of events.
const LISTED: u32 = 6;
/// Number of queued jobs with an estimate. Each one costs an explanation.
const ESTIMATED: usize = 3;
const DAY_MS: u64 = 86_400_000;
/// The list of the jobs that have not ended, and of which nothing runs.
const QUEUED_ADDRESS: &str = "jobs?state=pending,waiting,held";

async fn jobs(
    visit: &Visit,
    states: Vec<StateCriterion>,
    since_ago_ms: Option<u64>,
) -> Result<JobsDoc, Problem> {
    let filter = JobFilter { states, since_ago_ms, limit: LISTED, count: true, ..JobFilter::default() };
    Ok(visit.read_if_allowed("GET /v1/jobs", visit.service.list_jobs(&filter)).await?.unwrap_or_default())
}

fn total(doc: &JobsDoc) -> u64 {
    doc.jobs.len() as u64 + doc.omitted.unwrap_or(0)
}

fn list(title: &str, address: &str, doc: &JobsDoc, none: &str, detail: impl Fn(&JobSummary) -> Html) -> Html {
    let all =
        html! { @if total(doc) > doc.jobs.len() as u64 { a href=(address) { "All " (number(total(doc))) } } };
    let content = html! {
        @if doc.jobs.is_empty() { (empty(none)) } @else {
            ul.rows { @for job in &doc.jobs {
                li id={ "job-" (job.id) } {
                    div.spread {
                        span {
                            (job_link(job.id, &job.name)) " " (job_command(job)) (job_badge(&job.shown_state(), &job.tasks))
                        }
                        span.muted { (job.user) }
                    }
                    (detail(job))
                }
            } }
        }
    };
    card_with(title, all, content)
}

fn members(cluster: &ClusterDoc) -> Html {
    html! {
        ul.rows { @for member in &cluster.members {
            li.spread {
                span { "Member " (member.id) " " span.muted { (member.address) } } (state(&member.role))
            }
        } }
        p.muted { "Version " (cluster.version) "." }
    }
}

fn events(doc: &EventsDoc) -> Html {
    html! {
        ul.events {
            @for event in doc.events.iter().rev() { li { (time(&event.time)) span { (event.text) } } }
        }
    }
}

/// What the page shows of the workers.
#[derive(Default)]
struct WorkerSums {
    all: usize,
    ready: usize,
    gpus: Tally,
}

impl WorkerSums {
    fn include(&mut self, row: &WorkerRowDoc) {
        self.all += 1;
        self.ready += usize::from(row.worker.state == WorkerStateWord::Ready);
        self.gpus.include(row);
    }
}

/// The documents behind the sums and the faults, for a client that asks for the data of the page.
async fn sources(visit: &Visit) -> Result<Value, Problem> {
    let service = &visit.service;
    let workers = visit.read("GET /v1/workers", service.list_workers()).await?.workers;
    let pools = visit.read("GET /v1/pools", service.list_pools()).await?.pools;
    let budgets = visit.read_if_allowed("GET /v1/budgets", service.budgets()).await?.unwrap_or_default();
    let approvals = visit.read_if_allowed("GET /v1/approvals", service.list_approvals()).await?;
    let approvals = approvals.map(|doc| doc.approvals).unwrap_or_default();
    let objectives = service_levels::read(visit).await?;
    Ok(json!({
        "workers": workers, "pools": pools, "budgets": budgets.budgets, "approvals": approvals,
        "objectives": objectives,
    }))
}

pub async fn page(visit: Visit) -> Result<Page, Problem> {
    let (service, now) = (&visit.service, wall_ms());
    let cluster = visit.read("GET /v1/cluster", async { Ok(service.cluster().await) }).await?;
    let mut sums = WorkerSums::default();
    let scan = Box::pin(service.faults_of(&cluster, |row: &WorkerRowDoc| sums.include(row)));
    let queued_states = vec![StateCriterion::PENDING, StateCriterion::WAITING, StateCriterion::HELD];
    let month = rfc3339(now).get(..7).unwrap_or_default().to_owned();
    let newest = EventFilter { limit: LISTED as usize, ..EventFilter::default() };
    let running_with_steps = async {
        let running = jobs(&visit, vec![StateCriterion::RUNNING_NOW], None).await?;
        let ids: Vec<u64> = running.jobs.iter().map(|job| job.id).collect();
        Ok((running, super::ranks::steps(&visit, &ids).await?))
    };
    // Each read waits for the leader, which takes long in a busy cluster, so they wait together.
    let (found, (running, steps), waiting, queued, failed, cost, happened, past) = tokio::try_join!(
        Box::pin(visit.read(faults::GET, scan)),
        Box::pin(running_with_steps),
        Box::pin(jobs(&visit, vec![StateCriterion::WAITING], None)),
        Box::pin(jobs(&visit, queued_states, None)),
        Box::pin(jobs(&visit, vec![StateCriterion::FAILED], Some(7 * DAY_MS))),
        Box::pin(
            visit.read_if_allowed("GET /v1/cost", service.cost("pool", None, Some(&month), Some(&month)))
        ),
        Box::pin(visit.read_if_allowed("Api/ListEvents", service.events(newest, Duration::ZERO))),
        Box::pin(history(&visit))
    )?;
    let WorkerSums { all, ready, gpus } = sums;
    let further = if visit.wants_data { sources(&visit).await? } else { Value::Null };
    let startable: Vec<u64> =
        queued.jobs.iter().filter(|job| job.shown_state() != ShownJobState::Held).map(|job| job.id).collect();
    let mut explained: Vec<ExplainDoc> = Vec::new();
    for id in startable.into_iter().take(ESTIMATED) {
        let id = id.to_string();
        explained.extend(
            visit.read("GET /v1/jobs/{id}/explain", service.explain_with(&id, visit.patience)).await.ok(),
        );
    }

    let reason = |job: &JobSummary| {
        html! {
            @if let Some(reason) = &job.reason { span.sub { (words::shortened(reason, 300)) } }
        }
    };
    let progress = |job: &JobSummary| bars::progress_at(&job.tasks, steps.of_job(job.id));
    let estimate = |job: &JobSummary| {
        let found = explained.iter().find(|doc| doc.id == job.id.to_string());
        html! { (reason(job)) @if let Some(doc) = found { span.sub { (expected_start(doc, now)) } } }
    };
    // The list behind the tile also has the waiting jobs, which count as queued here.
    let stalled = found.counts.get(FaultKind::Stall.as_str()).copied().unwrap_or(0);
    let running_remark = match total(&waiting) {
        _ if stalled > 0 => format!("{} stalled", number(stalled)),
        0 => "now".to_owned(),
        idle => format!("not counting {} waiting", number(idle)),
    };
    let body = html! {
        div.title {
            h1 { "Cluster" }
            p.muted {
                @if let Some(leader) = cluster.leader { "Member " (leader) " leads" } @else { "No leader" }
                " · " (cluster.answering) " of " (count(u64::from(cluster.voters), "member")) " up · "
                (ready) " of " (count(all as u64, "worker")) " ready"
            }
        }
        (faults::brief_card(&found))
        div.tiles id="tiles" {
            (tile("Running jobs", &number(total(&running)), &running_remark, Some("jobs?state=running")))
            (tile("Queued jobs", &number(total(&queued)), "pending, waiting or held", Some(QUEUED_ADDRESS)))
            (tile("Failed jobs", &number(total(&failed)), "submitted within 7 days",
                Some("jobs?state=failed&since=7d")))
            (tile("Free GPUs", &number(gpus.count(GpuState::Free)),
                &format!("of {}; {} allocated", number(gpus.total()), number(gpus.allocated())),
                Some("gpus")))
            @if let Some(cost) = &cost {
                @let (money, seconds) = (&cost.total.usd, &cost.total.gpu_seconds);
                @let has_unused = money.idle + money.unhealthy + seconds.idle + seconds.unhealthy > 0.0;
                @let of = if has_unused { "jobs and unused capacity" } else { "jobs" };
                (tile("Cost this month", &words::cost(&cost.total, money.total),
                    &format!("{of} so far; {} GPU-hours", words::hours(seconds.total)), Some("cost")))
            }
        }
        @if gpus.total() > 0 { (card_with("GPUs", html! { a href="gpus" { "Heat map" } }, gpus.chart())) }
        div.columns id="jobs" {
            (list("Running", "jobs?state=running", &running, "No job runs.", progress))
            (list("Queued", QUEUED_ADDRESS, &queued, "No job is queued.", estimate))
            (list("Failed", "jobs?state=failed&since=7d", &failed, "No job of the last 7 days failed.",
                reason))
        }
        (week_card(&past))
        div.columns id="more" {
            (card("Members", members(&cluster)))
            @if let Some(doc) = &happened { (card("Recent events", events(doc))) }
        }
    };
    Ok(Page::new("Cluster", body, move || {
        let mut data = json!({
            "cluster": cluster, "faults": found, "history": past,
            "running": running, "waiting": waiting, "failed": failed, "explanations": explained, "cost": cost,
            "events": happened, "queued": queued,
        });
        if let (Value::Object(fields), Value::Object(further)) = (&mut data, further) {
            fields.extend(further);
        }
        data
    }))
}
