//! Formats times, durations and sizes for people.

pub use muster_documents::figures::span;
use muster_model::values::rfc3339::parse_rfc3339;
use std::time::{SystemTime, UNIX_EPOCH};

/// Current time, ms since 1970.
#[must_use]
pub fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}

/// Time since an RFC 3339 timestamp. An invalid timestamp is returned unchanged.
#[must_use]
pub fn ago(time: &str, now_ms: i64) -> String {
    parse_rfc3339(time).map_or_else(|_| time.to_owned(), |then| span(now_ms - then))
}

/// Time until an RFC 3339 timestamp. An invalid timestamp is returned unchanged.
#[must_use]
pub fn until(time: &str, now_ms: i64) -> String {
    parse_rfc3339(time).map_or_else(|_| time.to_owned(), |then| span(then - now_ms))
}

/// Duration from start to end, or until now. Empty if there was no start.
#[must_use]
pub fn took(started: Option<&str>, ended: Option<&str>, now_ms: i64) -> String {
    let Some(Ok(started)) = started.map(parse_rfc3339) else { return String::new() };
    span(ended.and_then(|e| parse_rfc3339(e).ok()).unwrap_or(now_ms) - started)
}

/// CPUs from thousandths: `0.25`, `8`.
#[must_use]
pub fn cpus(milli: u64) -> String {
    let text = format!("{}.{:03}", milli / 1_000, milli % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Bytes in the largest binary unit, one decimal: `64GiB`, `1.5TiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut unit = 0;
    let mut tenths = u128::from(bytes) * 10;
    while tenths >= 10_240 && unit < UNITS.len() - 1 {
        tenths = (tenths + 512) / 1_024;
        unit += 1;
    }
    let (whole, tenth) = (tenths / 10, tenths % 10);
    if tenth == 0 || whole >= 100 {
        format!("{whole}{}", UNITS[unit])
    } else {
        format!("{whole}.{tenth}{}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_exact_and_without_trailing_zeros() {
        let texts = [0, 250, 1_000, 1_500, 10_000, 64_001].map(cpus);
        assert_eq!(texts, ["0", "0.25", "1", "1.5", "10", "64.001"]);
    }

    #[test]
    fn durations_and_sizes_are_formatted() {
        for (ms, text) in [
            (0, "0ms"),
            (850, "850ms"),
            (12_900, "12s"),
            (200_000, "3m20s"),
            (18_000_000, "5h"),
            (183_600_000, "2d3h"),
        ] {
            assert_eq!(span(ms), text);
        }
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1536, "1.5KiB"), (64 << 30, "64GiB"), (3 << 39, "1.5TiB")]
        {
            assert_eq!(size(bytes), text);
        }
        assert_eq!(took(Some("1970-01-01T00:00:00Z"), Some("1970-01-01T00:00:07Z"), 0), "7s");
        assert_eq!(took(None, None, 0), "");
    }
}
