//! The logical time of a job and what submitted it: `run` in templates. Tasks get these values only
//! through templates, so that a task that uses none of them is the same on every date.

use jiff::Timestamp;
use jiff::civil::Date;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// The fields of `run` in templates.
pub const RUN_FIELDS: [&str; 6] = ["date", "time", "previous", "previous_time", "trigger", "event"];
/// Length of a date such as `2026-12-01`.
const DATE_LENGTH: usize = 10;

/// Whether a template in this text has another value on each logical date.
#[must_use]
pub fn uses_date(text: &str) -> bool {
    const USES: [&str; 4] = ["run.date", "run.time", "run.previous", "run["];
    let mut templates = text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
    templates.any(|template| {
        let names = template.split(|c: char| !c.is_alphanumeric() && !"_.[".contains(c));
        names.map(|name| name.trim_start_matches('[')).any(|name| USES.iter().any(|it| name.starts_with(it)))
    })
}

/// The logical time of a job, and what submitted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct RunFacts {
    /// RFC 3339, with the offset of the schedule's time zone.
    pub time: String,
    /// The time of the schedule before `time`. One day earlier without a schedule.
    pub previous_time: String,
    /// `manual`, `schedule`, `backfill`, `artifact`, `job` or `webhook`.
    pub trigger: String,
    /// The version of the artifact, or the ID of the job or of the webhook's call. Else empty.
    pub event: String,
    /// The definition with its version, as in `nightly@3`. Empty for a job from a file.
    pub definition: String,
    /// Number of triggers in the chain that led to this job.
    pub depth: u32,
}

impl Default for RunFacts {
    /// The values with which a client checks templates. The member sets the real ones.
    fn default() -> Self {
        Self::manual("2000-01-02T00:00:00Z".to_owned())
    }
}

impl RunFacts {
    fn manual(time: String) -> Self {
        let before = date_of(&time).parse::<Date>().and_then(Date::yesterday);
        let clock = time.get(DATE_LENGTH..).unwrap_or_default();
        let previous_time = before.map_or_else(|_| time.clone(), |date| format!("{date}{clock}"));
        let (event, definition) = (String::new(), String::new());
        Self { time, previous_time, trigger: "manual".to_owned(), event, definition, depth: 0 }
    }

    /// A submission by a user at a time in ms since 1970.
    #[must_use]
    pub fn at(ms: i64) -> Self {
        Self::manual(Timestamp::from_second(ms.div_euclid(1_000)).unwrap_or_default().to_string())
    }

    /// A submission by a user for a date, or for a time in RFC 3339. `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let date = date_of(text);
        date.parse::<Date>().ok().filter(|parsed| parsed.to_string() == date)?;
        if text == date {
            return Some(Self::manual(format!("{date}T00:00:00Z")));
        }
        let is_plain = text.chars().all(|c| c.is_ascii_digit() || "TZ:+-.".contains(c));
        (is_plain && text.parse::<Timestamp>().is_ok()).then(|| Self::manual(text.to_owned()))
    }

    /// The logical date, as in `2026-12-01`.
    #[must_use]
    pub fn date(&self) -> &str {
        date_of(&self.time)
    }

    /// The text after `submitted by USER` in a timeline: logical date, definition and event.
    #[must_use]
    pub fn text(&self) -> String {
        let part = |word: &str, value: &str| {
            if value.is_empty() { String::new() } else { format!(" {word} {value}") }
        };
        let after = format!("after {}", self.trigger);
        [part("as", &self.definition), part("for", self.date()), part(&after, &self.event)].concat()
    }

    /// The values of [`RUN_FIELDS`].
    #[must_use]
    pub fn values(&self) -> [&str; 6] {
        [
            self.date(),
            &self.time,
            date_of(&self.previous_time),
            &self.previous_time,
            &self.trigger,
            &self.event,
        ]
    }
}

/// The day of a time in RFC 3339.
pub fn date_of(time: &str) -> &str {
    time.get(..DATE_LENGTH).unwrap_or(time)
}
