//! The summary of a job. The API writes its sentences, and this file adds none.

use crate::parts::{sentence, time, tone};
use crate::visit::Visit;
use maud::{Markup, html};
use muster_documents::{JobDoc, SummaryLineDoc, SummaryLineKind};
use muster_http::rest::Problem;

/// Adds the summary of the tasks that the document lists.
///
/// # Errors
/// The user may not read jobs.
pub async fn add(visit: &Visit, job: &mut JobDoc) -> Result<(), Problem> {
    let use_case = async {
        visit.service.add_summary(job).await;
        Ok(())
    };
    visit.read("GET /v1/jobs/{id}", use_case).await
}

/// The colour of a line that needs attention.
fn tone_of(line: &SummaryLineDoc) -> Option<&'static str> {
    match line.kind {
        SummaryLineKind::Failure | SummaryLineKind::Fault => Some("bad"),
        SummaryLineKind::Waiting => Some("warn"),
        _ => None,
    }
}

fn callout(lines: &[SummaryLineDoc], state: &str, heading: &Markup) -> Markup {
    let colour = lines.iter().find_map(tone_of).unwrap_or_else(|| tone(state));
    html! {
        section class={ "callout " (colour) } id="summary" {
            (heading)
            @for line in lines {
                p {
                    @if let Some(at) = &line.time { span.muted { (time(at)) } " " }
                    @if line.kind == SummaryLineKind::Next { strong { "Next step: " } }
                    (sentence(&line.text))
                }
            }
        }
    }
}

pub fn of_job(job: &JobDoc) -> Markup {
    let Some(summary) = &job.summary else { return html! {} };
    let state = job.shown_state();
    let heading = html! { h2 { (state.as_str()) " " (sentence(&summary.headline)) } };
    callout(&summary.lines, state.as_str(), &heading)
}

/// For a document of one task or index with this state. The headline is about the whole job.
pub fn of_task(job: &JobDoc, state: &str) -> Markup {
    let lines = job.summary.as_ref().map_or(&[][..], |summary| summary.lines.as_slice());
    html! { @if !lines.is_empty() { (callout(lines, state, &Markup::default())) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_summary_marks_a_fault_and_keeps_output_as_text() {
        let lines = [
            SummaryLineDoc::new(SummaryLineKind::Fault, "stalled at `<b>'".to_owned()),
            SummaryLineDoc::new(SummaryLineKind::Next, "`muster stacks 2` shows where".to_owned()),
        ];
        let page = callout(&lines, "running", &Markup::default()).into_string();
        for part in
            ["callout bad", "stalled at `&lt;b&gt;", "Next step: </strong><code>muster stacks 2</code>"]
        {
            assert!(page.contains(part), "{page}");
        }
    }

    #[test]
    fn dashboard_summary_has_no_raw_time() {
        let page = sentence("estimated start 2027-01-02T11:25:36.000Z; soon").into_string();
        assert!(page.ends_with(">2027-01-02 11:25:36 UTC</time>; soon"), "{page}");
    }
}
