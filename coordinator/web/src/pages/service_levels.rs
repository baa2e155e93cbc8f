//! Service level objectives with their burn and their breaches.

use crate::charts::bars;
use crate::parts::{card, state, table, time};
use crate::visit::Visit;
use maud::{Html, html};
use muster_documents::SloDoc;
use muster_http::rest::Problem;
use muster_model::sort::Order;

const LISTED: usize = 100;

/// The objectives that the user may see, breached ones first.
///
/// # Errors
/// There is no leader.
pub async fn read(visit: &Visit) -> Result<Vec<SloDoc>, Problem> {
    let found = visit.read_if_allowed("GET /v1/slos", visit.service.list_slos()).await?;
    let mut all = found.map(|doc| doc.objectives).unwrap_or_default();
    all.order_by_key(|slo| slo.state != "breached");
    Ok(all)
}

fn burn(burn: f64) -> Html {
    let text = format!("{:.0} %", burn * 100.0);
    let class = match burn {
        ..0.8 => "good",
        ..=1.0 => "warn",
        _ => "bad",
    };
    html! { div.progress { (bars::bar(&text, &[(class, burn)], 1.0)) span { (text) } } }
}

/// Nothing without an objective.
pub fn list(all: &[SloDoc]) -> Html {
    let rows = html! {
        @for slo in all.iter().take(LISTED) {
            tr {
                td { span.muted { (slo.scope) } " " (slo.name) }
                td { (slo.goal) }
                td { (state(&slo.state.replace('_', " "))) }
                td { @if let Some(part) = slo.burn { (burn(part)) } }
                td.num { (slo.breaches) }
                td.wide {
                    (slo.detail)
                    @if let Some(since) = &slo.breached_since { span.sub { "Breached since " (time(since)) } }
                }
            }
        }
    };
    let content = html! {
        (table("Service levels", &["Of", "Objective", "State", "Allowance used", ">Breaches", "Details"], rows))
        p.muted {
            "An objective allows some misses, or some age. Above 100 %, more than that is used: "
            "1000 % is ten times the allowance. Commands call this figure burn."
        }
    };
    html! { @if !all.is_empty() { (card("Service levels", content)) } }
}
