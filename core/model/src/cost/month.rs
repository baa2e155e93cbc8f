//! Calendar months in UTC.

use crate::time::Wall;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Milliseconds per day.
const DAY_MS: i64 = 86_400_000;

/// The end of the year 9999, the last supported time. Later times of a wall clock count as this
/// one.
pub(crate) const WALL_MAX: i64 = 253_402_300_799_999;

/// A month as a six-digit number, such as `202611`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, Stored)]
#[serde(transparent)]
pub struct Month(pub u32);

impl Month {
    /// The month of a wall clock time.
    #[must_use]
    pub fn of(wall: Wall) -> Self {
        let days = wall.0.clamp(0, WALL_MAX) / DAY_MS;
        // Converts days to a date with Howard Hinnant's `civil_from_days`, whose years begin in
        // March.
        let z = days + 719_468;
        let era = z / 146_097;
        let day_of_era = z - era * 146_097;
        let year_of_era =
            (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let shifted = (5 * day_of_year + 2) / 153;
        let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
        let year = year_of_era + era * 400 + i64::from(month <= 2);
        Self(u32::try_from(year * 100 + month).unwrap_or_default())
    }

    /// The start of the month.
    #[must_use]
    pub fn start(self) -> Wall {
        let (year, month) = (i64::from(self.0 / 100), i64::from(self.0 % 100));
        let year = if month <= 2 { year - 1 } else { year };
        let era = year / 400;
        let year_of_era = year - era * 400;
        let shifted = if month > 2 { month - 3 } else { month + 9 };
        let day_of_year = (153 * shifted + 2) / 5;
        let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
        Wall((era * 146_097 + day_of_era - 719_468) * DAY_MS)
    }

    /// The previous month.
    #[must_use]
    pub fn before(self) -> Self {
        if self.0 % 100 <= 1 { Self((self.0 / 100).saturating_sub(1) * 100 + 12) } else { Self(self.0 - 1) }
    }

    /// Parses `2026-11`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (year, month) = text.split_once('-')?;
        let digits = year.len() == 4 && month.len() == 2;
        let all_digits = year.bytes().chain(month.bytes()).all(|b| b.is_ascii_digit());
        let (year, month): (u32, u32) = (year.parse().ok()?, month.parse().ok()?);
        (digits && all_digits && year >= 1970 && (1..=12).contains(&month))
            .then_some(Self(year * 100 + month))
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0 / 100, self.0 % 100)
    }
}
