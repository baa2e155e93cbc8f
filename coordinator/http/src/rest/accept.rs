//! The request header `Accept`: which of several content types a client prefers (RFC 9110).

use axum::http::header::{ACCEPT, HeaderMap};

/// The offered content type with the greatest weight in the header, and among equal ones the first
/// of the header. The first offer if the header is missing or accepts none of them.
pub(super) fn preferred<'a>(headers: &HeaderMap, offers: &[&'a str]) -> &'a str {
    let header = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let ranges: Vec<(&str, f32)> = header.split(',').map(weighted).collect();
    let mut best: Option<(f32, usize, &'a str)> = None;
    for &offer in offers {
        let Some((weight, place)) = range_of(&ranges, offer).filter(|(weight, _)| *weight > 0.0) else {
            continue;
        };
        if best.is_none_or(|(most, first, _)| weight > most || (weight >= most && place < first)) {
            best = Some((weight, place, offer));
        }
    }
    best.map_or_else(|| offers.first().copied().unwrap_or_default(), |(_, _, offer)| offer)
}

/// A content type of the header and its weight.
fn weighted(range: &str) -> (&str, f32) {
    let mut parts = range.split(';').map(str::trim);
    let media = parts.next().unwrap_or_default();
    let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
    (media, weight.map_or(1.0, |weight| weight.parse().unwrap_or(0.0)))
}

/// Weight and place of the most exact range for this content type.
fn range_of(ranges: &[(&str, f32)], offer: &str) -> Option<(f32, usize)> {
    let group = offer.split('/').next().unwrap_or_default();
    let whole_group = format!("{group}/*");
    [offer, whole_group.as_str(), "*/*"].iter().find_map(|wanted| {
        let places = ranges.iter().enumerate().filter(|(_, (media, _))| media.eq_ignore_ascii_case(wanted));
        // Prometheus lists one content type several times, with different parameters.
        places.map(|(place, (_, weight))| (*weight, place)).reduce(|a, b| if b.0 > a.0 { b } else { a })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_prefers_the_greatest_weight_and_then_the_order() {
        const JSON: &str = "application/json";
        const EVENTS: &str = "text/event-stream";
        for (accept, expected) in [
            ("", JSON),
            ("*/*", JSON),
            ("text/html", JSON),
            (EVENTS, EVENTS),
            ("application/json, text/event-stream", JSON),
            ("text/event-stream, application/json", EVENTS),
            ("text/event-stream;q=0.1, application/json", JSON),
            ("text/event-stream; q=0.1, */*;q=0.5", JSON),
            ("application/json;q=0, */*", EVENTS),
            ("TEXT/*", EVENTS),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().expect("a header"))]);
            assert_eq!(preferred(&headers, &[JSON, EVENTS]), expected, "{accept}");
        }
        assert_eq!(preferred(&HeaderMap::new(), &[JSON, EVENTS]), JSON);
    }
}
