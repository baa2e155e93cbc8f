//! Stored jobs with their schedules and triggers, and the runs of one of them.

use super::Page;
use crate::parts::{badge, card, empty, state, table, time};
use crate::visit::{Visit, link};
use crate::words::{number, segment};
use maud::{Html, html};
use muster_api::automation::definitions::Named;
use muster_documents::{DefinitionDoc, DefinitionRunDoc};
use muster_http::rest::Problem;
use serde_json::json;

const RUNS_LISTED: usize = 100;

fn starts(definition: &DefinitionDoc) -> Html {
    html! {
        @if let Some(schedule) = &definition.schedule {
            div { code { (schedule.cron) } " " span.muted { (schedule.timezone) } }
        }
        @for trigger in &definition.triggers { div { "on " (trigger) } }
        @if definition.schedule.is_none() && definition.triggers.is_empty() { span.muted { "only by hand" } }
    }
}

fn job_of(run: &DefinitionRunDoc) -> Html {
    html! { @if let Some(job) = run.job { a href={ "jobs/" (job) } { "job " (job) } } }
}

fn row(one: &DefinitionDoc) -> Html {
    let address =
        link(&format!("schedules/{}", segment(&one.name)), &[("namespace", one.namespace.as_str())]);
    html! {
        tr {
            td { a href=(address) { (one.name) } span.sub { (one.owner) " in " (one.namespace) } }
            td { (starts(one)) }
            td {
                @if one.paused {
                    (badge("warn", "paused"))
                } @else if let Some(next) = &one.next { (time(next)) }
            }
            td.num { (number(one.running)) }
            td.num { (number(one.waiting)) }
            td.wide {
                @if let Some(last) = &one.last { (state(&last.state)) " " (job_of(last)) }
                @for warning in &one.warnings { span.sub { (warning) } }
            }
        }
    }
}

pub async fn list(visit: Visit) -> Result<Page, Problem> {
    let namespace = visit.fields.text("namespace");
    let doc = visit.read("GET /v1/definitions", visit.service.list_definitions(namespace)).await?;

    let headings = ["Name", "Starts", "Next run", ">Running", ">Waiting", "Last run"];
    let content = if doc.definitions.is_empty() {
        empty("No job is stored. Store one with: muster job put FILE")
    } else {
        table("Stored jobs", &headings, html! { @for one in &doc.definitions { (row(one)) } })
    };
    let body = html! { div.title { h1 { "Schedules" } } (card("Stored jobs", content)) };
    Ok(Page::new("Schedules", body, move || json!(doc)))
}

pub async fn one(visit: Visit) -> Result<Page, Problem> {
    let named =
        Named { name: visit.name(0).to_owned(), namespace: visit.fields.text("namespace").to_owned() };
    let doc = visit.read("GET /v1/definitions/{name}", visit.service.get_definition(&named)).await?;

    let definition = &doc.definition;
    let rows = html! {
        @for run in doc.waiting_runs.iter().rev().chain(doc.runs.iter().take(RUNS_LISTED)) {
            tr {
                td { (time(&run.time)) }
                td { (run.trigger) @if let Some(event) = &run.event { span.sub { (event) } } }
                td { (state(&run.state)) }
                td.wide { (job_of(run)) @if let Some(reason) = &run.reason { span.sub { (reason) } } }
            }
        }
    };
    let runs = if doc.runs.is_empty() && doc.waiting_runs.is_empty() {
        empty("It has not run yet.")
    } else {
        table("Runs", &["Date", "Started by", "State", "Job"], rows)
    };
    let settings = html! {
        dl {
            dt { "Starts" } dd { (starts(definition)) }
            @if let Some(schedule) = &definition.schedule {
                dt { "If it still runs" } dd { (schedule.overlap) }
                dt { "Missed dates" } dd { (schedule.catch_up) }
            }
            dt { "Owner" } dd { (definition.owner) }
            dt { "Version" } dd { (definition.version) }
        }
    };
    let body = html! {
        div.title { div {
            p.muted { "Stored job in namespace " (definition.namespace) }
            h1 { (definition.name) @if definition.paused { " " (badge("warn", "paused")) } }
        } }
        @for warning in &definition.warnings { p.callout.warn { (warning) } }
        div.columns id="more" {
            (card("Settings", settings))
            @if !doc.upcoming.is_empty() {
                (card("Next dates", html! {
                    ul.events { @for date in &doc.upcoming { li { (time(date)) } } }
                }))
            }
        }
        (card("Runs", runs))
    };
    let title = definition.name.clone();
    Ok(Page::new(title, body, move || json!(doc)))
}
