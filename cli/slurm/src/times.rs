//! Times and sizes in the forms of Slurm. Times of day are local.

use crate::error;
use muster_client::failure::Failure;
use muster_client::output::zone;
use muster_model::values::rfc3339::{parse_local, parse_rfc3339, rfc3339};

/// `1-02:03:04` or `02:03:04`.
pub fn long(seconds: u64) -> String {
    let days = if seconds >= 86_400 { format!("{}-", seconds / 86_400) } else { String::new() };
    format!("{days}{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60)
}

/// As `squeue` prints it: `3:04`, `2:03:04` or `1-02:03:04`.
pub fn short(seconds: u64) -> String {
    match seconds {
        0..3_600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60),
        _ => long(seconds),
    }
}

/// `2026-12-26T05:06:01`.
pub fn stamp(ms: i64) -> String {
    rfc3339(zone::local(ms)).chars().take(19).collect()
}

/// Bytes in the largest unit without a remainder, but at least in MiB: `512M`, `4G`.
pub fn memory(bytes: u64) -> String {
    match bytes >> 20 {
        0 => "0".to_owned(),
        mib if mib.is_multiple_of(1_024) => format!("{}G", mib / 1_024),
        mib => format!("{mib}M"),
    }
}

/// Reads the value of `sacct --starttime`: `now-2hours`, `today`, `14:30`, `2026-12-26` or `2026-12-26T14:30`.
///
/// # Errors
/// The text has another form.
pub fn parse(text: &str, now_ms: i64) -> Result<i64, Failure> {
    let local = |text: &str| {
        let whole = [":00Z", "Z"].into_iter().find_map(|end| parse_rfc3339(&format!("{text}{end}")).ok());
        whole.or_else(|| parse_local(text, zone::local(now_ms))).map(zone::utc)
    };
    let found = match text.to_lowercase().as_str() {
        "today" | "midnight" => local("00:00"),
        "noon" => local("12:00"),
        lower => {
            lower.strip_prefix("now").map_or_else(|| local(text), |rest| now_ms.checked_add(offset_ms(rest)?))
        }
    };
    found.ok_or_else(|| {
        error(format!("Invalid time specification: {text}")).hint("write now-2days or 2026-12-26T14:30")
    })
}

/// Reads `-2days` or `+30`.
fn offset_ms(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }
    let (count, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let units = [("seconds", 1), ("minutes", 60), ("hours", 3_600), ("days", 86_400), ("weeks", 604_800)];
    let (_, seconds) = units.into_iter().find(|(name, _)| name.starts_with(unit))?;
    count.parse::<i64>().ok()?.checked_mul(seconds * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slurm_times_have_their_forms() {
        assert_eq!([5, 3_725, 90_000].map(short), ["0:05", "1:02:05", "1-01:00:00"]);
        assert_eq!([5, 90_000].map(long), ["00:00:05", "1-01:00:00"]);
        assert_eq!([0, 100 << 20, 4 << 30].map(memory), ["0", "100M", "4G"]);
        let now = 1_798_000_000_000;
        assert_eq!((parse("now", now), parse("now-2hours", now)), (Ok(now), Ok(now - 7_200_000)));
        for text in ["2026-12-20T14:30:00", "2026-12-20T14:30"] {
            assert_eq!(stamp(parse(text, now).unwrap()), "2026-12-20T14:30:00");
        }
        assert!(stamp(parse("today", now).unwrap()).ends_with("T00:00:00") && parse("soon", now).is_err());
    }
}
