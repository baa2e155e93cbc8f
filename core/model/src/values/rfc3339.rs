//! Times in API documents: RFC 3339, UTC, with milliseconds, such as `2026-11-23T11:05:00.250Z`.
//!
//! Only the calendar of jiff is used. Its clock and its time zone database are disabled, because
//! the core reads neither.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::Pieces;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid time `{0}`: write it as in 2026-11-23T11:05:00Z")]
pub struct BadTime(pub String);

/// The epoch. This is a `DateTime`, because a `Timestamp` ends 26 hours before the end of the year
/// 9999.
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Formats milliseconds since 1970-01-01 UTC. Times outside the years 0 to 9999 are limited to that
/// range.
#[must_use]
pub fn rfc3339(ms: i64) -> String {
    let time = EPOCH.saturating_add(SignedDuration::from_millis(ms)).max(DateTime::ZERO);
    format!("{time:.3}Z")
}

/// Parses an RFC 3339 time with any offset into milliseconds since 1970-01-01 UTC. Digits below a
/// millisecond are ignored. Other ISO 8601 forms of a time with an offset are accepted too.
///
/// # Errors
/// [`BadTime`] if the text is not such a time.
pub fn parse_rfc3339(text: &str) -> Result<i64, BadTime> {
    parse(text).ok_or_else(|| BadTime(text.to_owned()))
}

/// Parses a time without an offset: `2026-12-18`, `2026-12-18 15:33`, `15:33`, `today` or
/// `yesterday`. Times are in ms since 1970-01-01 00:00 of an unknown time zone, in which `now` is the
/// current time. A time without a date is the last one before `now`.
#[must_use]
pub fn parse_local(text: &str, now: i64) -> Option<i64> {
    let today = now.div_euclid(DAY_MS) * DAY_MS;
    match text {
        "today" => return Some(today),
        "yesterday" => return Some(today - DAY_MS),
        _ => {}
    }
    if let Some(time) = time_of_day(text) {
        return Some(if today + time > now { today + time - DAY_MS } else { today + time });
    }
    let pieces = Pieces::parse(text).ok()?;
    if pieces.to_numeric_offset().is_some() {
        return None;
    }
    let time = pieces.time().unwrap_or_default();
    let local = pieces.date().to_datetime(time).duration_since(EPOCH);
    i64::try_from(local.as_millis()).ok()
}

const DAY_MS: i64 = 86_400_000;

/// `15:33` or `15:33:07` in ms since midnight.
fn time_of_day(text: &str) -> Option<i64> {
    let parts: Vec<i64> = text
        .split(':')
        .map(|part| part.parse::<i64>().ok().filter(|_| part.len() <= 2))
        .collect::<Option<_>>()?;
    let (hours, minutes, seconds) = match parts[..] {
        [hours, minutes] => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return None,
    };
    let is_valid = (0..24).contains(&hours) && (0..60).contains(&minutes) && (0..60).contains(&seconds);
    is_valid.then_some((hours * 3_600 + minutes * 60 + seconds) * 1_000)
}

fn parse(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
    let offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
    // Rounds down and not towards 1970, so that further digits are also ignored before 1970.
    i64::try_from((local - offset).as_nanos().div_euclid(1_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rfc3339_writes_and_reads_known_times() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_250, "2024-02-29T23:59:59.250Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            (-62_167_219_200_000, "0000-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(ms), text);
            assert_eq!(parse_rfc3339(text), Ok(ms));
        }
    }

    #[test]
    fn rfc3339_has_one_form_and_is_read_back() {
        // From 1600 to 2400 in steps of 11 days, 1 hour, 1 minute, 1 second and 1 millisecond, so
        // that every field changes.
        for ms in (-11_676_096_000_000..13_569_465_600_000).step_by(954_061_001) {
            let text = rfc3339(ms);
            assert_eq!((text.len(), parse_rfc3339(&text)), (24, Ok(ms)), "{text}");
        }
    }

    #[test]
    fn rfc3339_parses_offsets_and_fractions() {
        assert_eq!(parse_rfc3339("1970-01-01T01:00:00+01:00"), Ok(0));
        assert_eq!(parse_rfc3339("1969-12-31T19:00:00.1-05:00"), Ok(100));
        assert_eq!(parse_rfc3339("1970-01-01 00:00:00.123456789Z"), Ok(123));
        assert_eq!(parse_rfc3339("1969-12-31t23:59:59.9999z"), Ok(-1));
    }

    #[test]
    fn rfc3339_rejects_invalid_times() {
        for bad in [
            "",
            "now",
            "2h",
            "2026-11-23",
            "2026-02-29T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-11-23T24:00:00Z",
            "2026-11-23T11:05:00",
            "2026-11-23T11:05:00.Z",
            "2026-11-23T11:05:00+1:00",
            "+026-11-23T11:05:00Z",
            "2026-11-23T11:05:00é",
        ] {
            assert_eq!(parse_rfc3339(bad), Err(BadTime(bad.to_owned())), "{bad}");
        }
    }

    #[test]
    fn local_time_needs_no_offset() {
        let now = parse_rfc3339("2026-12-21T14:03:07Z").unwrap();
        for (text, expected) in [
            ("2026-12-18", "2026-12-18T00:00:00Z"),
            ("2026-12-18T15:33", "2026-12-18T15:33:00Z"),
            ("2026-12-18 15:33:07.25", "2026-12-18T15:33:07.250Z"),
            ("13:33", "2026-12-21T13:33:00Z"),
            ("15:33", "2026-12-20T15:33:00Z"),
            ("9:05:01", "2026-12-21T09:05:01Z"),
            ("today", "2026-12-21T00:00:00Z"),
            ("yesterday", "2026-12-20T00:00:00Z"),
        ] {
            assert_eq!(parse_local(text, now), parse_rfc3339(expected).ok(), "{text}");
        }
        for bad in ["", "2h", "24:00", "15", "15:60", "-1:30", "2026-13-01", "2026-12-18T15:33:00Z", "soon"] {
            assert_eq!(parse_local(bad, now), None, "{bad}");
        }
    }

    #[test]
    fn rfc3339_limits_times_to_four_digit_years() {
        assert_eq!(rfc3339(i64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(rfc3339(i64::MIN), "0000-01-01T00:00:00.000Z");
    }
}
