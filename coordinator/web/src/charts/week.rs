//! The used, free and broken GPUs of the last week, or of as much of it as is recorded, as one
//! stacked column for each hour.

use super::{bars, percent};
use crate::parts::time;
use crate::words;
use maud::{Html, html};
use muster_documents::{GpuHistoryDoc, GpuHourDoc, figures};
use muster_model::values::rfc3339::rfc3339;

const HOUR_MS: i64 = 3_600_000;
const HOURS_MAX: i64 = 7 * 24;

struct Layer {
    class: &'static str,
    name: &'static str,
    gpus: fn(&GpuHourDoc) -> f64,
}

/// From the bottom to the top.
const LAYERS: [Layer; 4] = [
    Layer { class: "busy", name: "used", gpus: |hour| hour.used },
    Layer { class: "sage", name: "free", gpus: |hour| hour.free },
    Layer { class: "calm", name: "on workers that take no tasks", gpus: |hour| hour.closed },
    Layer { class: "bad", name: "broken or lost", gpus: |hour| hour.broken },
];

fn total(hour: &GpuHourDoc) -> f64 {
    LAYERS.iter().map(|layer| (layer.gpus)(hour)).sum()
}

/// The mean of a layer over these hours, as in `5.5 used`.
fn mean(layer: &Layer, hours: &[GpuHourDoc]) -> String {
    let gpus = hours.iter().map(layer.gpus).sum::<f64>() / hours.len() as f64;
    format!("{} {}", figures::number((gpus * 100.0).round() / 100.0), layer.name)
}

/// Number of full hours from the beginning of an hour until `now`.
fn hours_ago(hour: &GpuHourDoc, now: i64) -> Option<i64> {
    Some(now / HOUR_MS - words::ms(&hour.time)? / HOUR_MS)
}

/// `hours`: the number of columns of the chart.
fn column(hour: &GpuHourDoc, most: f64, hours: i64, now: i64) -> Option<Html> {
    let x = percent((hours - 1 - hours_ago(hour, now)?) as f64 / hours as f64);
    let width = percent(1.0 / hours as f64);
    let mut top = 1.0;
    let mut parts = Vec::new();
    let mut texts = Vec::new();
    for layer in LAYERS.iter().filter(|layer| (layer.gpus)(hour) > 0.0) {
        let height = (layer.gpus)(hour) / most;
        top -= height;
        parts.push(html! { rect class=(layer.class) x=(x) y=(percent(top)) width=(width) height=(percent(height)) {} });
        texts.push(mean(layer, std::slice::from_ref(hour)));
    }
    let begin = hour.time.get(..16)?.replace('T', " ");
    Some(html! { g { title { (begin) " UTC: " (texts.join(", ")) } @for part in parts { (part) } } })
}

/// The chart and its means. The history must have an hour.
pub fn chart(doc: &GpuHistoryDoc, now: i64) -> Html {
    let most = doc.hours.iter().map(total).fold(1.0, f64::max).round();
    let means = LAYERS.map(|layer| (layer.class, mean(&layer, &doc.hours)));
    let oldest = doc.hours.iter().filter_map(|hour| hours_ago(hour, now)).max().unwrap_or(0);
    let hours = (oldest + 1).clamp(1, HOURS_MAX);
    let begin = rfc3339((now / HOUR_MS + 1 - hours) * HOUR_MS);
    let columns = doc.hours.iter().filter_map(|hour| column(hour, most, hours, now));
    html! {
        figure.week {
            div.range { span { (figures::number(most)) } span { "0" } }
            svg role="img" aria-label="Used, free and broken GPUs by hour" { @for one in columns { (one) } }
            div.axis { span { (time(&begin)) } span { "now" } }
        }
        (bars::legend(&means))
        p.muted { "Means of the " (words::count(doc.hours.len() as u64, "hour")) " that this member has recorded." }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_week_stacks_each_hour_at_its_time() {
        let hour = GpuHourDoc { time: rfc3339(0), used: 6.0, broken: 2.0, ..GpuHourDoc::default() };
        let text = chart(&GpuHistoryDoc { hours: vec![hour] }, 3 * HOUR_MS).into_string();
        assert!(text.contains(r#"x="0.00%" y="25.00%" width="25.00%" height="75.00%""#), "{text}");
        assert!(text.contains("1970-01-01 00:00 UTC: 6 used, 2 broken or lost"), "{text}");
    }
}
