//! Queues with their shares and quotas, and pools with their wanted and present machines.

use super::{Page, service_levels};
use crate::charts::bars;
use crate::parts::{badge, card, empty, table};
use crate::visit::{Visit, link};
use crate::words::{self, number};
use maud::{Html, html};
use muster_documents::{PoolDoc, QueueDoc, QueueLimitDoc, figures};
use muster_http::rest::Problem;
use muster_model::values::duration::Millis;
use serde_json::json;

fn limit(limit: &QueueLimitDoc) -> Html {
    let amount = |value: f64| {
        if limit.resource == "memory" { figures::size(value as u64) } else { figures::number(value) }
    };
    let name = match limit.resource.as_str() {
        "gpus" => "GPUs",
        "cpus" => "CPUs",
        other => other,
    };
    html! {
        div {
            (name) ": " strong { (amount(limit.in_use)) }
            span.muted {
                @if limit.quota > 0.0 { ", quota " (amount(limit.quota)) }
                @if let Some(max) = limit.max { ", at most " (amount(max)) }
                @if limit.quota > 0.0 && limit.in_use > limit.quota {
                    ", borrows " (amount(limit.in_use - limit.quota))
                }
            }
        }
    }
}

fn queue(queue: &QueueDoc) -> Html {
    let share = format!("{:.0} %", queue.share * 100.0);
    html! {
        tr id={ "queue-" (queue.name) } {
            td {
                a href=(link("jobs", &[("queue", queue.name.as_str())])) { (queue.name) }
                span.sub {
                    "namespace " (queue.namespace) @if !queue.parent.is_empty() { ", in " (queue.parent) }
                }
            }
            td.num { (number(queue.jobs)) }
            td.num {
                @if let Some(stalled) = queue.tasks.stalled {
                    a href=(link("jobs", &[("queue", queue.name.as_str()), ("state", "running")])) {
                        (badge("bad", &format!("{} stalled", number(stalled))))
                    } " "
                }
                (number(queue.tasks.live()))
            }
            td.num { (number(queue.tasks.ready)) }
            td.num { (queue.weight) }
            td { div.progress { (bars::bar(&share, &[("busy", queue.share)], 1.0)) span { (share) } } }
            td.num { (format!("{:.0} %", queue.past_share * 100.0)) }
            td.wide {
                @for one in &queue.limits { (limit(one)) }
                @if let Some(ms) = queue.time_ms {
                    span.sub {
                        "time limit " (Millis(ms).to_string())
                        @if let Some(ms) = queue.max_time_ms { ", at most " (Millis(ms).to_string()) }
                        @if let Some(ms) = queue.max_grace_ms { " and a grace of " (Millis(ms).to_string()) }
                    }
                }
                @for rule in &queue.rules {
                    span.sub { "rule: " (rule.message.as_ref().unwrap_or(&rule.expression)) }
                }
            }
        }
    }
}

fn pool(pool: &PoolDoc) -> Html {
    let signal = pool.signal.as_ref();
    html! {
        tr id={ "pool-" (pool.name) } {
            td {
                (pool.name) @if pool.spot { span.muted { " spot" } } @if let Some(template) = &pool.template {
                    span.sub { (template) }
                }
            }
            td.num { (pool.workers) }
            td.num { @if let Some(signal) = signal { (signal.desired) } @else { "–" } }
            td.num { @if let Some(signal) = signal { (signal.booting) } @else { "–" } }
            td.num {
                @if let (Some(min), Some(max)) = (pool.min, pool.max) { (min) " to " (max) } @else { "–" }
            }
            td.num { @if let Some(price) = pool.usd_per_hour { (words::usd(price)) } @else { "–" } }
            td.wide {
                @if let Some(signal) = signal {
                    (signal.reason)
                    @for text in signal.hold.iter().chain(&signal.provider_error).chain(&signal.warnings) {
                        span.sub { (text) }
                    }
                    @for text in &signal.not_consolidated {
                        span.sub { "not consolidated: " (text) }
                    }
                } @else {
                    span.muted { "This pool does not scale." }
                }
            }
        }
    }
}

pub async fn page(visit: Visit) -> Result<Page, Problem> {
    let pools = visit.read("GET /v1/pools", visit.service.list_pools()).await?;
    let queues =
        visit.read_if_allowed("GET /v1/queues", visit.service.list_queues()).await?.unwrap_or_default();
    let objectives = service_levels::read(&visit).await?;

    let of_queues = [
        "Queue",
        ">Open jobs",
        ">Running tasks",
        ">Ready tasks",
        ">Weight",
        "Share now",
        ">Recent share",
        "In use and quota",
    ];
    let of_pools =
        ["Pool", ">Present", ">Wanted", ">Booting", ">Limits", ">Price per machine-hour", "Reason"];
    let pool_rows = html! { @for one in &pools.pools { (pool(one)) } };
    let body = html! {
        div.title { h1 { "Queues and pools" } }
        (card("Queues", table("Queues", &of_queues, html! { @for one in &queues.queues { (queue(one)) } })))
        (service_levels::list(&objectives))
        @if pools.pools.is_empty() { (card("Pools", empty("There is no pool."))) }
        @else { (card("Pools", table("Pools", &of_pools, pool_rows))) }
    };
    Ok(Page::new(
        "Queues and pools",
        body,
        move || json!({ "queues": queues.queues, "pools": pools.pools, "objectives": objectives }),
    ))
}
