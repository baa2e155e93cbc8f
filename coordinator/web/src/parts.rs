//! The pieces that several pages have: links, states, cards and tables.

use crate::visit::{Visit, link};
use crate::words::{self, AttemptId, segment};
use maud::{Html, html};
use muster_documents::{
    CountsDoc, DeviceDoc, ExplainDoc, JobSummary, ShownJobState, TaskDoc, WorkerStateWord, figures,
};
use muster_model::values::rfc3339::rfc3339;
use std::collections::BTreeMap;

/// Maximum number of axes of a matrix that have a column.
const AXES_MAX: usize = 8;

/// The colour of a state, as a class of the style sheet.
pub fn tone(state: &str) -> &'static str {
    match state {
        "succeeded" | "reused" | "healthy" | "leader" | "met" => "good",
        "running" | "starting" | "stopping" | "storing" | "joining" | "submitted" => "busy",
        "failed" | "lost" | "unreachable" | "quarantined" | "unknown" | "refused" | "breached" => "bad",
        "stalled" | "partly stalled" => "bad",
        "pending" | "ready" | "held" | "evicted" | "draining" | "drained" => "warn",
        "pruned" => "sage",
        _ => "calm",
    }
}

pub fn badge(tone: &str, text: &str) -> Html {
    html! { span class={ "badge " (tone) } { (text) } }
}

pub fn state(state: &str) -> Html {
    badge(tone(state), state)
}

/// A job that is `waiting` makes no progress, but a task that is `waiting` only follows others.
fn job_state(state: &ShownJobState) -> Html {
    badge(if *state == ShownJobState::Waiting { "warn" } else { tone(state.as_str()) }, state.as_str())
}

/// The state of a job with these counts. A job that makes no progress is not shown as running.
pub fn job_badge(shown: &ShownJobState, counts: &CountsDoc) -> Html {
    counts.stall_word().map_or_else(|| job_state(shown), state)
}

/// As [`job_badge`], for a task.
pub fn task_badge(task: &TaskDoc) -> Html {
    state(task.counts.stall_word().unwrap_or(task.state.as_str()))
}

/// The state of an attempt, an index or a run. A stop or a lost worker is newer than the stall.
pub fn live_word(word: &str, is_stalled: bool) -> &str {
    if is_stalled && ["starting", "running"].contains(&word) { "stalled" } else { word }
}

/// As in `GPU 3 of w2`, or the UUID if no worker reports the GPU.
pub fn gpu_name(device: &DeviceDoc) -> String {
    device.index.map_or_else(|| device.uuid.clone(), |index| format!("GPU {index} of {}", device.worker))
}

/// A worker that is `ready` works, but a task that is `ready` waits.
pub fn worker_state(state: &WorkerStateWord) -> Html {
    badge(if *state == WorkerStateWord::Ready { "good" } else { tone(state.as_str()) }, state.as_str())
}

/// A time in UTC. The script changes it to the time zone of the browser.
pub fn time(text: &str) -> Html {
    // Dates of schedules have the offset of their time zone.
    let utc = words::ms(text).map_or_else(|| text.to_owned(), rfc3339);
    html! { time datetime=(utc) { (utc.get(..19).unwrap_or(&utc).replace('T', " ")) " UTC" } }
}

/// A sentence of the API, with its commands as code and its times in the zone of the browser.
pub fn sentence(text: &str) -> Html {
    sentence_with(text, |word| {
        let bare = word.trim_end_matches([' ', ',', ':', ';', ')']);
        let is_time = bare.ends_with('Z') && words::ms(bare).is_some();
        html! { @if is_time { (time(bare)) (&word[bare.len()..]) } @else { (word) } }
    })
}

/// The parts in backticks as code, and each other word as `render` writes it. A backtick without a partner is
/// output of a program, unless the text was shortened.
pub fn sentence_with(text: &str, render: impl Fn(&str) -> Html) -> Html {
    let has_code = text.matches('`').count().is_multiple_of(2) || text.ends_with('…');
    let parts: Vec<&str> = if has_code { text.split('`').collect() } else { vec![text] };
    html! {
        @for (position, part) in parts.into_iter().enumerate() {
            @if position.is_multiple_of(2) {
                @for word in part.split_inclusive(' ') { (render(word)) }
            } @else { code { (part) } }
        }
    }
}

pub fn job_link(id: u64, name: &str) -> Html {
    html! { a href={ "jobs/" (id) } { span.id { (id) } " " (name) } }
}

/// The command of a job without a name of its own, for a list.
pub fn job_command(job: &JobSummary) -> Html {
    html! { @if let Some(command) = &job.command { code.chip { (command) } " " } }
}

/// A worker of an attempt. A removed one has no page.
pub fn attempt_worker(attempt: &muster_documents::AttemptDoc, name: &str) -> Html {
    if attempt.worker_removed {
        html! { (name) }
    } else {
        worker_link(name)
    }
}

pub fn worker_link(name: &str) -> Html {
    html! {
        @if name.ends_with("(removed)") { (name) } @else { a href={ "workers/" (segment(name)) } { (name) } }
    }
}

pub fn task_address(job: u64, task: &str, index: Option<u32>) -> String {
    let index = index.map(|index| index.to_string()).unwrap_or_default();
    link(&format!("jobs/{job}/tasks/{}", segment(task)), &[("index", index.as_str())])
}

/// The page of an artifact, or the lineage of a job.
pub fn artifact_address(name: &str, namespace: &str) -> String {
    link("lineage", &[("name", name), ("namespace", namespace)])
}

/// The page of an attempt, such as `42.train[7]#2`, or of a run. `None` for one of another namespace.
pub fn attempt_address(id: &str) -> Option<String> {
    let found = AttemptId::parse(id)?;
    let path = format!("jobs/{}/tasks/{}", found.job, segment(found.task));
    Some(link(&path, &[("index", found.index), ("attempt", found.number)]))
}

/// A link to an attempt. Text for one of another namespace.
pub fn attempt_link(id: &str) -> Html {
    html! { @if let Some(address) = attempt_address(id) { a href=(address) { (id) } } @else { (id) } }
}

/// A link to the outputs of a run, such as `42.train[7]`.
pub fn outputs_link(id: &str) -> Html {
    html! { @if let Some(address) = attempt_address(id) {
        a href={ (address) "#artifacts" } aria-label={ "Outputs of " (id) } { "Outputs" }
    } }
}

fn slug(title: &str) -> String {
    title.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}

/// A section with a heading. Its ID lets an update find it again.
pub fn card(title: &str, content: Html) -> Html {
    card_with(title, html! {}, content)
}

/// A section with links or controls beside its heading.
pub fn card_with(title: &str, beside: Html, content: Html) -> Html {
    html! { section.card id=(slug(title)) { div.card-head { h2 { (title) } (beside) } (content) } }
}

/// A table that scrolls sideways on a phone. A heading that begins with `>` is that of numbers.
pub fn table(name: &str, headings: &[&str], rows: Html) -> Html {
    html! {
        div.scroll role="group" aria-label=(name) tabindex="0" {
            table {
                thead { tr { @for heading in headings {
                    th class=[heading.starts_with('>').then_some("num")] scope="col" {
                        (heading.trim_start_matches('>'))
                    }
                } } }
                tbody { (rows) }
            }
        }
    }
}

pub fn empty(text: &str) -> Html {
    html! { p.empty { (text) } }
}

/// A large number with its name and a remark.
pub fn tile(name: &str, value: &str, remark: &str, address: Option<&str>) -> Html {
    let content = html! { span.name { (name) } " " strong { (value) } " " span.sub { (remark) } };
    html! {
        @if let Some(address) = address {
            a.tile href=(address) { (content) }
        } @else { div.tile { (content) } }
    }
}

/// Links that set one field of the page. Each option has a value and a label. Lists begin again.
pub fn tabs(visit: &Visit, name: &str, field: &str, chosen: &str, options: &[(&str, &str)]) -> Html {
    tabs_in("", visit, name, field, chosen, options)
}

/// As [`tabs`], with links that return to a section, such as `#output`.
pub fn tabs_in(
    anchor: &str,
    visit: &Visit,
    name: &str,
    field: &str,
    chosen: &str,
    options: &[(&str, &str)],
) -> Html {
    html! {
        div.tabs role="group" aria-label=(name) {
            @for (value, label) in options {
                @let address = visit.with(&[(field, *value), ("after", ""), ("before", ""), ("from", "")]);
                a href={ (address) (anchor) } aria-current=[(*value == chosen).then_some("true")] { (label) }
            }
        }
    }
}

/// Names with values, such as labels or parameters.
pub fn pairs(pairs: &BTreeMap<String, String>) -> Html {
    html! { @for (name, value) in pairs { code.chip { (name) "=" (words::shortened(value, 200)) } " " } }
}

/// The names of the axes of a matrix for the columns of a table, from the values of one of its indices.
pub fn axes(first: Option<&BTreeMap<String, String>>) -> Vec<&str> {
    first.into_iter().flat_map(BTreeMap::keys).map(String::as_str).take(AXES_MAX).collect()
}

/// The cells of one index in these columns.
pub fn matrix_cells(axes: &[&str], matrix: &BTreeMap<String, String>) -> Html {
    html! {
        @for axis in axes { td { @if let Some(value) = matrix.get(*axis) { (words::shortened(value, 60)) } } }
    }
}

/// When a waiting job or task is expected to start, or why that is unknown.
pub fn expected_start(doc: &ExplainDoc, now: i64) -> Html {
    html! {
        @if let Some(start) = &doc.estimated_start {
            @let wait = words::ms(start).map_or(0, |start| start - now);
            strong {
                "Expected to start "
                @if wait < 1_000 { "now" } @else {
                    // An estimate is not exact to the second.
                    @let rounded = if wait < 120_000 { wait } else { (wait + 30_000) / 60_000 * 60_000 };
                    "in " (figures::span(rounded)) ", at " (time(start))
                }
            }
            @if let (Some(earliest), Some(latest)) = (&doc.earliest_start, &doc.latest_start) {
                @if earliest != latest { " (between " (time(earliest)) " and " (time(latest)) ")" }
            }
            "."
        } @else if let Some(note) = &doc.estimate_note {
            "No estimate of the start: " (note) "."
        }
    }
}

/// Whether a part shows anything.
pub fn has_content(part: &Html) -> bool {
    !part.clone().into_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_parts_keep_markup_as_text() {
        let text = "\"><b x='";
        let labels = BTreeMap::from([(text.to_owned(), text.to_owned())]);
        let id = format!("1.{text}[{text}]#{text}");
        for part in
            [job_link(1, text), worker_link(text), attempt_link(&id), state(text), time(text), pairs(&labels)]
        {
            let part = part.into_string();
            assert!(!part.contains("<b"), "{part}");
        }
    }
}
