//! What a job, a task or an index has stored, with a link to each download: outputs and checkpoints.

use crate::addresses::Subject;
use crate::parts::{artifact_address, badge, card, card_with, table, time};
use crate::visit::Visit;
use maud::{Html, html};
use muster_api::views::OutputPage;
use muster_documents::{CheckpointDoc, OutputDoc, figures};
use muster_http::rest::Problem;

/// Maximum number of outputs in one archive.
pub const OUTPUTS_MAX: usize = 10_000;
/// Number of outputs on a page, and of checkpoints.
pub const OUTPUTS_LISTED: usize = 50;
const CHECKPOINTS_LISTED: usize = 12;

/// The first outputs of a job or of a part of it, and whether it has more.
///
/// # Errors
/// The user may not see the job, or it has no such task or index.
pub async fn outputs_of(
    visit: &Visit,
    subject: &Subject,
    limit: usize,
) -> Result<(Vec<OutputDoc>, bool), Problem> {
    let page = OutputPage {
        task: Some(subject.task.clone()).filter(|task| !task.is_empty()),
        // The outputs of an index follow its output with an empty name.
        after: subject.index.map(|_| format!("{}.", subject.index_label())),
        limit,
    };
    let (doc, has_more) =
        visit.read("GET /v1/jobs/{id}/outputs", visit.service.list_outputs(subject.job, &page)).await?;
    let mut outputs = doc.outputs;
    outputs.retain(|output| subject.index.is_none() || output.index == subject.index);
    let has_more = has_more && outputs.len() == limit;
    Ok((outputs, has_more))
}

pub fn outputs_card(job: u64, outputs: &[OutputDoc], has_more: bool) -> Html {
    let list = html! {
        ul.rows { @for output in outputs {
            li.spread {
                span {
                    a href=(artifact_address(&format!("{job}.{}", output.id), "")) { (output.id) }
                    @if output.incomplete.is_some() { " " (badge("warn", "incomplete")) }
                    @if output.rejected { " " (badge("bad", "rejected")) }
                }
                a href={ "." (output.url) } download { "Download " (figures::size(output.size)) }
            }
        } }
        @if has_more { p.muted { "These are the first " (outputs.len()) "." } }
    };
    let lineage = html! { a href=(artifact_address(&job.to_string(), "")) { "Lineage" } };
    html! { @if !outputs.is_empty() { (card_with("Artifacts", lineage, list)) } }
}

/// The newest checkpoints of a task or an index, and the best one.
pub fn checkpoints_card(subject: &Subject, all: &[CheckpointDoc]) -> Html {
    let listed = || {
        let numbered = all.iter().rev().enumerate();
        numbered.filter(|(place, one)| *place < CHECKPOINTS_LISTED || one.best).map(|(_, one)| one)
    };
    let has_remarks = listed().any(|one| !one.remarks().is_empty());
    let rows = html! {
        @for one in listed() {
            @let size = figures::size(one.size);
            tr {
                td.num { (muster_documents::marked_step(one.step, one.step_source.as_deref())) }
                td { @if one.local_only { (size) } @else {
                    a href=(subject.save(one.step, one.pick())) { "Download " (size) }
                } }
                td { code { (one.id) } } td { (time(&one.committed)) }
                td.num { (figures::span((one.took_seconds * 1_000.0) as i64)) }
                td { (one.place()) }
                @if has_remarks { td { (one.remarks()) } }
            }
        }
    };
    let mut headings = vec![">Step", "Files", "Name", "Committed", ">Upload", "Where"];
    headings.extend(has_remarks.then_some("Note"));
    html! { @if !all.is_empty() { (card("Checkpoints", table("Checkpoints", &headings, rows))) } }
}
