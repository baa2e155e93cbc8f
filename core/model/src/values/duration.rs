//! Durations in text form, such as `500ms`, `30s`, `2h` or `1h30m`, stored in milliseconds.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::size::{ScaleError, scaled, split_number};

/// A duration in milliseconds, written with a unit in files and flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

/// Why a text is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("`{0}` is not a duration: write a number and a unit, as in `30s` or `2h`")]
    NoNumber(String),
    /// The text is a number without a unit, or ends with one, as in `1h30`.
    #[error("{}", without_unit(.0))]
    NoUnit(String),
    #[error("`{text}` has the unknown unit `{unit}`: use ms, s, m, h or d{}", similar(.text, .unit))]
    Unit {
        text: String,
        /// The unknown unit.
        unit: String,
    },
    /// The duration is longer than [`MAX_MS`].
    #[error("`{0}` is too long: the maximum is 36500d")]
    TooLong(String),
}

/// The error for a number without a unit. After another unit, as in `1h30`, the next smaller one is meant.
fn without_unit(text: &str) -> String {
    let text = text.trim();
    let Some(last) = text.rfind(|c: char| c.is_ascii_alphabetic()) else {
        return format!("`{text}` has no unit: write `{text}m` for minutes or `{text}s` for seconds");
    };
    let (before, number) = text.split_at(last + 1);
    let next = match before.rsplit(|c: char| !c.is_ascii_alphabetic()).next() {
        Some("d") => "h",
        Some("h") => "m",
        Some("m") => "s",
        _ => "ms",
    };
    format!("the `{}` in `{text}` has no unit: write `{text}{next}`", number.trim())
}

/// The same duration with a known unit, as the end of the error: `5min` means `5m`.
fn similar(text: &str, unit: &str) -> String {
    let known = match unit.to_ascii_lowercase().as_str() {
        "d" | "day" | "days" => "d",
        "h" | "hr" | "hrs" | "hour" | "hours" => "h",
        "m" | "min" | "mins" | "minute" | "minutes" => "m",
        "s" | "sec" | "secs" | "second" | "seconds" => "s",
        "ms" | "msec" | "msecs" | "millisecond" | "milliseconds" => "ms",
        _ => return String::new(),
    };
    format!("; did you mean `{}`?", text.trim().replacen(unit, known, 1))
}

/// The longest duration, 100 years in milliseconds. Sums of a few durations stay far from overflow.
pub const MAX_MS: u64 = 36_500 * DAY;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

const UNITS: [(&str, u64); 5] = [("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", SECOND), ("ms", 1)];

impl Millis {
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    #[must_use]
    pub const fn from_secs(seconds: u64) -> Self {
        Self(seconds.saturating_mul(SECOND))
    }

    /// Parses `500ms`, `1.5h`, `1h30m` or `0`. A number without a unit is rejected unless it is 0,
    /// because its unit is ambiguous.
    ///
    /// # Errors
    /// The text has no number, no unit or an unknown unit, or the duration exceeds 36,500 days.
    pub fn parse(text: &str) -> Result<Self, DurationError> {
        let mut rest = text.trim();
        if rest == "0" {
            return Ok(Self(0));
        }
        let mut total: u64 = 0;
        loop {
            let (number, after) = split_number(rest);
            let after = after.trim_start();
            if number.is_empty() {
                return Err(DurationError::NoNumber(text.to_owned()));
            }
            let end = after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len());
            let (unit, tail) = after.split_at(end);
            if unit.is_empty() && tail.is_empty() {
                return Err(DurationError::NoUnit(text.to_owned()));
            }
            let &(_, scale) = UNITS
                .iter()
                .find(|(name, _)| *name == unit)
                .ok_or_else(|| DurationError::Unit { text: text.to_owned(), unit: unit.to_owned() })?;
            let part = scaled(number, scale).map_err(|e| match e {
                ScaleError::NoNumber => DurationError::NoNumber(text.to_owned()),
                ScaleError::TooLarge => DurationError::TooLong(text.to_owned()),
            })?;
            total = total.saturating_add(part);
            if total > MAX_MS {
                return Err(DurationError::TooLong(text.to_owned()));
            }
            rest = tail.trim_start();
            if rest.is_empty() {
                return Ok(Self(total));
            }
        }
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, scale) in UNITS {
            if self.0 >= scale && self.0.is_multiple_of(scale) {
                return write!(f, "{}{name}", self.0 / scale);
            }
        }
        f.write_str("0s")
    }
}

impl std::str::FromStr for Millis {
    type Err = DurationError;
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        Self::parse(s)
    }
}

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        super::scalar::read(deserializer, "a duration with its unit, such as `30s` or `2h`", Self::parse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_parses_units() {
        for (text, ms) in [
            ("0", 0),
            ("500ms", 500),
            ("30s", 30_000),
            ("10m", 600_000),
            ("6h", 21_600_000),
            ("2d", 172_800_000),
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            ("2 h", 7_200_000),
        ] {
            assert_eq!(Millis::parse(text), Ok(Millis(ms)), "{text}");
        }
    }

    #[test]
    fn duration_errors_name_the_reason() {
        assert_eq!(Millis::parse("30"), Err(DurationError::NoUnit("30".into())));
        for (text, message) in [
            ("10", "`10` has no unit: write `10m` for minutes or `10s` for seconds"),
            ("1h30", "the `30` in `1h30` has no unit: write `1h30m`"),
            ("1d 2h 5", "the `5` in `1d 2h 5` has no unit: write `1d 2h 5m`"),
            ("2s500", "the `500` in `2s500` has no unit: write `2s500ms`"),
        ] {
            assert_eq!(Millis::parse(text).expect_err(text).to_string(), message);
        }
        assert_eq!(Millis::parse("soon"), Err(DurationError::NoNumber("soon".into())));
        assert_eq!(Millis::parse("-5s"), Err(DurationError::NoNumber("-5s".into())));
        assert_eq!(Millis::parse("5w"), Err(DurationError::Unit { text: "5w".into(), unit: "w".into() }));
        for (text, meant) in [("5min", "; did you mean `5m`?"), ("1h 2 secs", "`1h 2 s`?"), ("5w", "h or d")]
        {
            let error = Millis::parse(text).expect_err(text).to_string();
            assert!(error.ends_with(meant), "{error}");
        }
        assert_eq!(Millis::parse("99999999d"), Err(DurationError::TooLong("99999999d".into())));
        assert_eq!(
            Millis::parse("99999999999999999999d"),
            Err(DurationError::TooLong("99999999999999999999d".into()))
        );
    }

    #[test]
    fn duration_displays_shortest_exact_text() {
        for (text, shown) in
            [("90s", "90s"), ("120s", "2m"), ("24h", "1d"), ("1500ms", "1500ms"), ("0", "0s")]
        {
            assert_eq!(Millis::parse(text).expect("duration").to_string(), shown);
        }
    }
}
