//! The list of current faults: its page, and its short form for other pages. The API builds the entries.

use super::Page;
use crate::parts::{card, card_with, empty, sentence, sentence_with, time, worker_link};
use crate::visit::Visit;
use crate::words::{self, AttemptId, number};
use maud::{Markup, html};
use muster_documents::faults::{ClusterFaultDoc, ClusterFaultsDoc, FaultKind, FaultLevel};
use muster_http::rest::Problem;
use serde_json::json;

pub const GET: &str = "GET /v1/faults";
const TITLE: &str = "Needs attention";
/// The kinds share this number of entries in the short form, and an entry has at most so many characters. That
/// fits the first screen of a phone.
const BRIEF_ENTRIES: usize = 8;
const BRIEF_LENGTH: usize = 150;

pub fn tone(fault: &ClusterFaultDoc) -> &'static str {
    match fault.level {
        FaultLevel::Degraded => "bad",
        FaultLevel::Note => "calm",
        _ => "warn",
    }
}

/// A word of a text, as a link if it names a worker or the job of the fault.
fn linked(fault: &ClusterFaultDoc, word: &str) -> Markup {
    let name = word.trim_end_matches([' ', ',', ':', ';']);
    let named_job = AttemptId::parse(name).map(|id| id.job).or_else(|| name.parse().ok());
    let job = fault.job.filter(|job| named_job == Some(*job));
    let is_worker = fault.workers.iter().any(|worker| worker == name);
    let is_time = fault.kind == FaultKind::Notice && words::ms(name).is_some();
    html! {
        @if is_worker { (worker_link(name)) }
        @else if let Some(job) = job { a href={ "jobs/" (job) } { (name) } }
        @else if is_time { (time(name)) }
        @else { (name) }
        (&word[name.len()..])
    }
}

/// The page that has more about faults of this kind, unless their texts have links.
fn address(kind: &FaultKind) -> Option<&'static str> {
    match kind {
        FaultKind::WorkerLost => Some("workers?state=lost"),
        FaultKind::PoolFails | FaultKind::PoolWarning => Some("queues#pools"),
        FaultKind::ServiceLevel => Some("queues#service-levels"),
        FaultKind::BudgetSpent | FaultKind::BudgetLow => Some("cost#budgets"),
        _ => None,
    }
}

/// `more`: the number of further faults of its kind that the list leaves out.
fn entry(fault: &ClusterFaultDoc, more: u64, is_brief: bool) -> Markup {
    let text = words::shortened(&fault.text, if is_brief { BRIEF_LENGTH } else { usize::MAX });
    html! {
        li class=(tone(fault)) data-kind=(fault.kind.as_str()) {
            (sentence_with(&text, |word| linked(fault, word)))
            @if more > 0 { " " strong { "(and " (number(more)) " more)" } }
            @if let Some(address) = address(&fault.kind) { " · " a href=(address) { "details" } }
            @if let Some(hint) = &fault.hint { span.sub.minor[is_brief] { (sentence(hint)) } }
        }
    }
}

/// Each kind has an entry, so that many equal faults hide no other one.
fn list(doc: &ClusterFaultsDoc, is_brief: bool) -> Markup {
    let of_kind = if is_brief { (BRIEF_ENTRIES / doc.counts.len().max(1)).max(1) } else { usize::MAX };
    let mut entries = Vec::new();
    for alike in doc.by_kind() {
        let shown = alike.len().min(of_kind);
        for (position, fault) in alike[..shown].iter().enumerate() {
            let more = if position + 1 == shown { doc.beyond(&fault.kind, shown) } else { 0 };
            entries.push(entry(fault, more, is_brief));
        }
    }
    html! { ul.findings { @for entry in entries { (entry) } } }
}

/// The card of the first page. Nothing without faults.
pub fn brief_card(doc: &ClusterFaultsDoc) -> Markup {
    let all = html! { a href="faults" { "All " (number(doc.counts.values().sum())) ", with next steps" } };
    html! { @if !doc.faults.is_empty() { (card_with(TITLE, all, list(doc, true))) } }
}

/// The card with all entries. Nothing without faults.
pub fn full_card(doc: &ClusterFaultsDoc) -> Markup {
    html! { @if !doc.faults.is_empty() { (card(TITLE, list(doc, false))) } }
}

pub async fn page(visit: Visit) -> Result<Page, Problem> {
    let doc = visit.read(GET, visit.service.faults()).await?;
    let body = html! {
        div.title { h1 { "Faults" } }
        @if doc.faults.is_empty() { (empty("Nothing needs attention.")) }
        (full_card(&doc))
    };
    Ok(Page::new("Faults", body, move || json!(doc)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_shows_a_stall_among_many_other_faults() {
        let mut all = vec![ClusterFaultDoc::new(FaultKind::DiskFull, "<b>full"); 64];
        all.push(ClusterFaultDoc::of_job(FaultKind::Stall, 7, "is stalled"));
        let text = brief_card(&ClusterFaultsDoc::of(all)).into_string();
        assert!(text.contains("job <a href=\"jobs/7\">7</a> is stalled"), "{text}");
        assert!(text.contains("(and 60 more)") && !text.contains("<b>"), "{text}");
    }
}
