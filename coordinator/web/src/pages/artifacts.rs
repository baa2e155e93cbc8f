//! The collections of artifacts, and one artifact with its origin, its lineage and the other versions.

use super::{Pace, Page, job_cards};
use crate::charts::graph::{self, Node};
use crate::charts::layout::Edges;
use crate::parts::{artifact_address, badge, card, empty, job_link, table, task_address, time, tone};
use crate::visit::Visit;
use crate::words::AttemptId;
use maud::{Html, html};
use muster_api::artifacts::{ArtifactPage, Named};
use muster_documents::{ArtifactDoc, ArtifactsDoc, LineageDoc, LineageNodeDoc, figures};
use muster_http::rest::Problem;
use serde_json::json;

const LIST: &str = "GET /v1/artifacts";
const LISTED: usize = 50;

fn field(visit: &Visit, name: &str) -> Option<String> {
    Some(visit.fields.text(name).to_owned()).filter(|text| !text.is_empty())
}

fn aliases(artifact: &ArtifactDoc) -> Html {
    html! { @for alias in &artifact.aliases { " " code.chip { (alias) } } }
}

fn maker(artifact: &ArtifactDoc) -> Html {
    html! {
        @if let Some(origin) = &artifact.origin {
            (job_link(origin.job, &origin.job_name)) " / "
            a href=(task_address(origin.job, &origin.task, origin.index)) { (origin.task) }
        } @else {
            "an upload of " (artifact.user)
        }
    }
}

/// Versions of one collection, or the newest one of each.
fn list(visit: &Visit, doc: &ArtifactsDoc, of_one: bool) -> Html {
    let rows = html! {
        @for artifact in &doc.artifacts {
            tr {
                td {
                    a href=(artifact_address(&artifact.id, &artifact.namespace)) { (artifact.id) }
                    (aliases(artifact))
                }
                @if !of_one {
                    td { (artifact.namespace) }
                    td.num { @if let Some(totals) = &artifact.totals { (totals.versions) } }
                }
                td.num { (figures::size(artifact.size)) }
                td { @if let Some(created) = &artifact.created { (time(created)) } }
                td.wide { (maker(artifact)) }
            }
        }
    };
    let headings: &[&str] = if of_one {
        &["Version", ">Size", "Created", "Made by"]
    } else {
        &["Newest version", "Namespace", ">Versions", ">Size", "Created", "Made by"]
    };
    html! {
        (table("Artifacts", headings, rows))
        @if let Some(next) = &doc.next {
            div.foot { a.button href=(visit.with(&[("after", next.as_str())])) { "Next" } }
        }
    }
}

pub async fn collections(visit: Visit) -> Result<Page, Problem> {
    let (namespace, after) = (field(&visit, "namespace"), field(&visit, "after"));
    let wanted = ArtifactPage { namespace, collection: None, job: None, after, limit: LISTED };
    let doc = visit.read(LIST, visit.service.list_artifacts(&wanted)).await?;

    let none = "There is no collection. The outputs of a job are on its page.";
    let body = html! {
        div.title { h1 { "Artifacts" } }
        (card("Collections", if doc.artifacts.is_empty() { empty(none) } else { list(&visit, &doc, false) }))
    };
    Ok(Page::new("Artifacts", body, move || json!(doc)))
}

fn node(lineage: &LineageDoc, node: &LineageNodeDoc) -> Node {
    let state = node.state.as_deref();
    let (address, colour, remark) = match node.kind.as_str() {
        "task" => {
            let address =
                AttemptId::parse(&node.id).map(|id| task_address(id.job, id.task, id.index.parse().ok()));
            let remark =
                node.job_name.as_ref().map_or_else(|| "task".to_owned(), |name| format!("task of {name}"));
            let remark = if state == Some("reused") { format!("reused, {remark}") } else { remark };
            (address, tone(state.unwrap_or_default()), remark)
        }
        "object" => (None, "calm", "external object".to_owned()),
        _ if state == Some("deleted") => (None, "calm", "deleted".to_owned()),
        kind => {
            let words: Vec<&str> =
                [kind].into_iter().chain(node.aliases.iter().map(String::as_str)).collect();
            (Some(artifact_address(&node.id, &lineage.namespace)), "violet", words.join(", "))
        }
    };
    Node { name: node.id.clone(), remark, tone: colour, address, counts: None, is_chosen: node.depth == 0 }
}

/// The graph, or a list if it is too large for a picture.
fn lineage(doc: &LineageDoc) -> Html {
    let nodes: Vec<Node> = doc.nodes.iter().map(|one| node(doc, one)).collect();
    let position = |id: &str| doc.nodes.iter().take(graph::NODES_MAX).position(|node| node.id == id);
    let edges: Edges =
        doc.edges.iter().filter_map(|edge| position(&edge.from).zip(position(&edge.to))).collect();
    html! {
        @if let Some(picture) = graph::draw("Graph of the lineage", &nodes, edges) { (picture) } @else {
            ul.rows { @for (node, found) in nodes.iter().zip(&doc.nodes) {
                li.spread {
                    @if let Some(address) = &node.address {
                        a href=(address) { (node.name) }
                    } @else { (node.name) }
                    span.muted {
                        (node.remark)
                        @if found.depth < 0 { ", upstream" } @else if found.depth > 0 { ", downstream" }
                    }
                }
            } }
        }
        @if doc.truncated { p.muted { "More distant artifacts and tasks are left out." } }
    }
}

fn facts(artifact: &ArtifactDoc) -> Html {
    html! {
        dl {
            dt { "Made by" } dd { (maker(artifact)) }
            @if let Some(created) = &artifact.created { dt { "Created" } dd { (time(created)) } }
            dt { "Size" } dd { (figures::size(artifact.size)) }
            dt { "Content" } dd { code { (artifact.hash) } }
            @if let Some(origin) = &artifact.origin {
                dt { "Code" } dd { code { (origin.code) } }
                @for input in origin.inputs.iter().take(LISTED) {
                    dt { "Input " (input.name) } dd { code { (input.id) } }
                }
            }
        }
    }
}

/// An artifact. For the ID of a job or a task, only its lineage.
pub async fn one(visit: Visit) -> Result<Page, Problem> {
    let service = &visit.service;
    let named = Named { name: visit.fields.text("name").to_owned(), namespace: field(&visit, "namespace") };
    let related = visit.read("GET /v1/lineage", service.lineage(&named)).await?;
    let is_artifact = |node: &LineageNodeDoc| node.id == related.root && node.kind != "task";
    let mut artifact = None;
    if related.nodes.iter().any(is_artifact) {
        artifact = Some(visit.read("GET /v1/artifacts/info", service.show_artifact(&named)).await?);
    }
    let mut versions = None;
    let collection = artifact.as_ref().and_then(|artifact| artifact.collection.clone());
    if collection.is_some() {
        let (namespace, after) = (Some(related.namespace.clone()), field(&visit, "after"));
        let wanted = ArtifactPage { namespace, collection, job: None, after, limit: LISTED };
        versions = Some(visit.read(LIST, service.list_artifacts(&wanted)).await?);
    }

    let origin = artifact.as_ref().and_then(|artifact| artifact.origin.as_ref());
    let body = html! {
        div.title {
            div {
                p.muted {
                    @if artifact.is_some() { "Artifact" } @else { "Lineage" } " in namespace "
                    (related.namespace)
                }
                h1 {
                    (related.root)
                    @if let Some(artifact) = &artifact {
                        (aliases(artifact))
                        @if artifact.incomplete.is_some() { " " (badge("warn", "incomplete")) }
                        @if artifact.rejected { " " (badge("bad", "rejected")) }
                    }
                }
            }
            @if let Some(artifact) = &artifact {
                a.button href={ "." (artifact.url) } download { "Download" }
            }
        }
        (card("Lineage", lineage(&related)))
        div.columns id="more" {
            @if let Some(artifact) = &artifact { (card("Origin", facts(artifact))) }
            @if let Some(origin) = origin.filter(|origin| !origin.params.is_empty()) {
                (card("Parameters", job_cards::parameters(&origin.params)))
            }
        }
        @if let Some(doc) = &versions { (card("Versions", list(&visit, doc, true))) }
    };
    let title = related.root.clone();
    let data = move || json!({ "artifact": artifact, "lineage": related, "versions": versions });
    Ok(Page::new(title, body, data).at(Pace::Slow))
}
