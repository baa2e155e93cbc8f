//! One worker: its GPUs, its attempts, and its drain.

use super::gpu_state::GpuState;
use super::gpus::{activity, measured};
use super::{Page, faults, usage};
use crate::actions::Action;
use crate::addresses;
use crate::parts::{
    attempt_link, badge, card, empty, live_word, pairs, state, table, tile, time, worker_state,
};
use crate::visit::Visit;
use crate::words;
use maud::{Html, html};
use muster_api::cluster::faults::list_for_caller;
use muster_documents::{WorkerDoc, WorkerStateWord, figures};
use muster_http::rest::Problem;
use muster_storage::util::clock::wall_ms;
use serde_json::json;

const ATTEMPTS_LISTED: usize = 200;

fn gpus(worker: &WorkerDoc) -> Html {
    let shown = |value: Option<u64>, unit: &str| {
        value.map_or_else(|| "–".to_owned(), |value| format!("{value} {unit}"))
    };
    let rows = html! {
        @for (position, gpu) in worker.gpus.iter().enumerate() {
            @let values = measured(gpu);
            @let found = GpuState::of(worker, gpu);
            @let power = gpu.sample.as_ref().and_then(|sample| sample.power_milliwatts);
            @let watts = power.map(|milli| u64::from(milli) / 1_000);
            tr {
                td { a href=(addresses::gpu(&gpu.uuid)) title="Its history" { "GPU " (position) } }
                td title=(gpu.uuid) { (gpu.model) @if gpu.simulated { span.muted { " simulated" } } }
                td { (badge(if found == GpuState::Free { "calm" } else { found.class() }, found.text())) }
                td.num { (shown(values[0], "%")) }
                @for percent in activity(gpu) {
                    td.num { @if percent.is_some() { (shown(percent, "%")) } @else { "n/a" } }
                }
                td.num { (shown(values[1], "%")) }
                td.num { (shown(values[2], "°C")) } td.num { (shown(watts, "W")) }
                td.wide {
                    @if let Some(holder) = &gpu.held_by { (attempt_link(holder)) }
                    @if gpu.spare { " (kept as a spare)" }
                    @if let Some(reason) = &gpu.reason { span.sub { (reason) } }
                }
            }
        }
    };
    let headings =
        ["GPU", "Model", "State", ">Use", ">SMs", ">Tensor", ">Memory", ">Temperature", ">Power", "Held by"];
    table("GPUs", &headings, rows)
}

fn ports(worker: &WorkerDoc) -> Html {
    let rows = html! { @for port in &worker.ports { tr { @for cell in port.cells() { td { (cell) } } } } };
    table("Network ports", &["Port", "Link", "State", "Rate", "Errors"], rows)
}

fn facts(worker: &WorkerDoc) -> Html {
    html! {
        dl {
            dt { "Host" } dd { (worker.host) }
            dt { "Pool" } dd { (worker.pool) @if worker.spot { " (spot)" } }
            @if !worker.labels.is_empty() { dt { "Labels" } dd { (pairs(&worker.labels)) } }
            @if let Some(repair) = &worker.repair {
                dt { "Repair" } dd { "It " (repair.text()) ". Fault of " (repair.fault) }
            }
            @if let Some(reason) = &worker.drain_reason {
                dt { "Drain" }
                dd {
                    (reason) @if let Some(deadline) = &worker.drain_deadline { ", until " (time(deadline)) }
                }
            }
            dt { "Isolation" } dd { (worker.shown_isolation()) }
            dt { "Version" } dd { (worker.shown_version()) }
            dt { "Joined" } dd { (time(&worker.joined)) }
        }
    }
}

pub async fn page(visit: Visit) -> Result<Page, Problem> {
    let worker = visit.read("GET /v1/workers/{id}", visit.service.get_worker(visit.name(0))).await?;
    let samples =
        visit.read("GET /v1/workers/{id}/samples", visit.service.worker_samples(visit.name(0))).await?;

    let action = if matches!(worker.state, WorkerStateWord::Draining | WorkerStateWord::Drained) {
        Action::Undrain
    } else {
        Action::Drain
    };
    let found = list_for_caller(worker.faults(wall_ms()));
    let cpus = |milli: u64| figures::number(milli as f64 / 1_000.0);
    let attempts = html! {
        @if worker.leases.is_empty() { (empty("Nothing runs here.")) } @else {
            ul.rows { @for lease in worker.leases.iter().take(ATTEMPTS_LISTED) {
                li.spread { (attempt_link(&lease.attempt)) (state(live_word(lease.shown_state(), lease.stalled))) }
            } }
        }
    };
    let body = html! {
        div.title {
            div { p.muted { "Worker" } h1 { (worker.name) " " (worker_state(&worker.state)) } }
            div.actions {
                a.button href=(addresses::worker_history(&worker.name)) { "History" }
                @if visit.may(action.call()) { (action.button(&visit, &worker.name)) }
            }
        }
        (faults::full_card(&found))
        div.tiles id="tiles" {
            (tile("GPUs allocated", &words::number(worker.used_gpus), &format!("of {}", worker.gpus.len()),
                None))
            (tile("CPUs allocated", &cpus(worker.used_cpu_milli), &format!("of {}", cpus(worker.cpu_milli)),
                None))
            (tile("Memory allocated", &figures::size(worker.used_memory), &format!("of {}", figures::size(worker.memory)),
                None))
            @if let Some(machine) = &worker.machine {
                (tile("Free disk", &figures::size(machine.disk_free), &format!("of {}", figures::size(machine.disk_total)),
                    None))
            }
        }
        @if !worker.gpus.is_empty() { (card("GPUs", gpus(&worker))) }
        @if !worker.ports.is_empty() { (card("Network", ports(&worker))) }
        (usage::of_worker(&samples))
        div.columns id="more" { (card("Attempts", attempts)) (card("Machine", facts(&worker))) }
    };
    Ok(Page::new(worker.name.clone(), body, move || json!({ "worker": worker, "samples": samples })))
}
