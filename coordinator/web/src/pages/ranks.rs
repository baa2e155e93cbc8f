//! The ranks of a gang's attempt: the choice of the rank whose output a page has, and their table.

use crate::parts::{attempt_worker, card, live_word, state, table, tabs_in, time};
use crate::visit::Visit;
use crate::words::{self, count, number};
use maud::{Html, html};
use muster_api::training::steps::LiveSteps;
use muster_documents::{AttemptDoc, RankProgressDoc, RanksDoc, figures};
use muster_http::rest::Problem;
use muster_model::sort::Order;
use std::collections::BTreeSet;

const GET: &str = "GET /v1/ranks";
/// Number of first ranks with a tab, and of rows of the table.
const TABS_MAX: usize = 8;
const ROWS_MAX: usize = 256;

/// The rank that the address names, or else rank 0, which prints the progress of most trainings. `None`
/// without a gang.
///
/// # Errors
/// The attempt has no such rank.
pub fn chosen(asked: Option<u32>, attempt: &AttemptDoc) -> Result<Option<u32>, Problem> {
    let rank = asked.unwrap_or(0);
    if rank as usize >= attempt.ranks.len().max(1) {
        let detail = format!("attempt {} has no rank {rank}", attempt.number);
        return Err(Problem::bad_request(detail).hint("remove `rank` from the address"));
    }
    Ok((attempt.ranks.len() > 1).then_some(rank))
}

/// Links to the output of the first ranks and of the culprit. The table has links to the others.
pub fn choice(visit: &Visit, attempt: &AttemptDoc, chosen: Option<u32>) -> Html {
    if attempt.ranks.len() < 2 {
        return html! {};
    }
    let first = attempt.ranks.iter().take(TABS_MAX).map(|rank| rank.rank);
    let offered: BTreeSet<u32> = first.chain(attempt.failed_rank).chain(chosen).collect();
    let values: Vec<String> = offered.iter().map(u32::to_string).collect();
    let options: Vec<(&str, &str)> = values.iter().map(|value| (value.as_str(), value.as_str())).collect();
    let chosen = chosen.map(|rank| rank.to_string()).unwrap_or_default();
    html! { div.actions { span.muted { "Rank" } (tabs_in("#output", visit, "Rank", "rank", &chosen, &options)) } }
}

/// `id` names `attempt`. `None` without a gang, and if the ranks cannot be read.
pub async fn read(visit: &Visit, id: &str, attempt: &AttemptDoc) -> Option<RanksDoc> {
    if attempt.ranks.len() < 2 {
        return None;
    }
    visit.read(GET, visit.service.ranks(id)).await.ok()
}

/// The steps of those of these jobs that run.
///
/// # Errors
/// The user may not read ranks.
pub async fn steps(visit: &Visit, jobs: &[u64]) -> Result<LiveSteps, Problem> {
    visit.read(GET, async { Ok(visit.service.live_steps(jobs).await) }).await
}

fn row(visit: &Visit, attempt: &AttemptDoc, rank: &RankProgressDoc) -> Html {
    let name = rank.rank.to_string();
    let devices = attempt.ranks.get(rank.rank as usize).map_or(&[][..], |own| own.devices.as_slice());
    html! {
        tr id={ "rank-" (name) } {
            td { a href={ (visit.with(&[("rank", name.as_str())])) "#output" } { "rank " (name) } }
            td { (attempt_worker(attempt, &rank.worker)) }
            td.wide {
                (state(live_word(&rank.state, attempt.stalled)))
                @if let Some(evidence) = &rank.suspect { " " strong { (evidence) } }
            }
            td.num title=(devices.join(" ")) { (devices.len()) }
            td.num { @if let Some(step) = rank.step { (number(step)) } }
            td.num { @if let Some(seconds) = rank.step_seconds { (figures::latency(seconds * 1e3)) } }
            td { @if let Some(at) = &rank.last_progress { (time(at)) } }
        }
    }
}

/// The ranks with their workers, suspects first.
pub fn table_card(visit: &Visit, attempt: &AttemptDoc, doc: &RanksDoc) -> Html {
    let mut ranks: Vec<&RankProgressDoc> = doc.ranks.iter().collect();
    ranks.order_by_key(|rank| (rank.suspect.is_none(), rank.rank));
    let rows = html! { @for rank in ranks.iter().take(ROWS_MAX) { (row(visit, attempt, rank)) } };
    let headings = ["Rank", "Worker", "State", ">GPUs", ">Step", ">Step time", "Last progress"];
    let content = html! {
        (table("Ranks", &headings, rows))
        @if ranks.len() > ROWS_MAX {
            p.muted { code { "muster ranks '" (doc.id) "'" } " lists all " (ranks.len()) " ranks." }
        }
        @for domains in &attempt.domains {
            p.muted {
                (domains.level) ": " (words::shortened(&domains.names.join(", "), 300))
                @if domains.outside > 0 { " (" (count(u64::from(domains.outside), "worker")) " without a domain)" }
            }
        }
    };
    card("Ranks", content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::RankDoc;

    #[test]
    fn dashboard_gang_has_the_output_of_rank_0_unless_another_is_chosen() {
        let gang = AttemptDoc { ranks: vec![RankDoc::default(); 2], ..AttemptDoc::default() };
        let found = [None, Some(1), Some(2)].map(|asked| chosen(asked, &gang).ok());
        assert_eq!(found, [Some(Some(0)), Some(Some(1)), None]);
        assert_eq!(chosen(None, &AttemptDoc::default()).ok(), Some(None));
    }
}
