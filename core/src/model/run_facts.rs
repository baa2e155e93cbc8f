//! The logical time of a job and what submitted it: `run` in templates. Tasks get these values only
//! through templates, so that a task that uses none of them is the same on every date.

use super::job_spec::JobSpec;
use jiff::Timestamp;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};

/// The variable of a job that carries its [`RunFacts`] as JSON, because released formats have no field
/// for them. Tasks do not get it.
pub const RUN_VARIABLE: &str = "MUSTER_RUN";
/// The fields of `run` in templates.
pub const RUN_FIELDS: [&str; 6] = ["date", "time", "previous", "previous_time", "trigger", "event"];
/// Length of a date such as `2026-12-01`.
const DATE_LENGTH: usize = 10;

/// The logical time of a job, and what submitted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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

    /// The facts of a job. `None` if it is from a file and uses none of them.
    #[must_use]
    pub fn of(spec: &JobSpec) -> Option<Self> {
        serde_json::from_str(spec.env.get(RUN_VARIABLE)?).ok()
    }

    /// Stores the facts in a job.
    pub fn write(&self, spec: &mut JobSpec) {
        spec.env.insert(RUN_VARIABLE.to_owned(), serde_json::to_string(self).unwrap_or_default());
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
pub(crate) fn date_of(time: &str) -> &str {
    time.get(..DATE_LENGTH).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_file::{self, Format, Renderer};
    use crate::model::ids::{JobId, TaskNo};

    fn spec(text: &str) -> Result<JobSpec, String> {
        let loaded = job_file::load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
        loaded.map(|(_, checked)| checked.spec).map_err(|errors| format!("{errors:?}"))
    }

    #[test]
    fn run_date_reaches_tasks_only_through_templates() {
        let text =
            "date: 2026-03-01\ntasks: {a: {run: 'x {{ run.date }} {{ run.previous }} {{ run.trigger }}'}}";
        let rendered = Renderer::new().render(&spec(text).unwrap(), JobId(1), TaskNo(0), 0).unwrap();
        assert_eq!(rendered.run.typed(), "x 2026-03-01 2026-02-28 manual");
        assert!(rendered.env.is_empty());
    }

    #[test]
    fn run_facts_are_absent_from_a_job_that_uses_none() {
        assert!(spec("tasks: {a: {run: 'torchrun {{ job.name }}'}}").unwrap().env.is_empty());
    }

    #[test]
    fn run_text_names_definition_date_and_event() {
        let mut facts = RunFacts::parse("2026-12-10").unwrap();
        assert_eq!(facts.text(), " for 2026-12-10");
        (facts.definition, facts.trigger, facts.event) = ("fit@2".into(), "artifact".into(), "raw@7".into());
        assert_eq!(facts.text(), " as fit@2 for 2026-12-10 after artifact raw@7");
    }

    #[test]
    fn run_date_is_checked() {
        assert!(spec("tasks: {a: {run: 'x {{ run.dates }}'}}").unwrap_err().contains("run.date"));
        assert!(spec("date: 2026-02-30\ntasks: {a: {run: x}}").unwrap_err().contains("invalid date"));
        for bad in ["", "20260301", "2026-03-01T03:00", "2026-03-01T03:00:00Z[UTC]", "today"] {
            assert_eq!(RunFacts::parse(bad), None, "{bad}");
        }
        let facts = RunFacts::parse("2026-01-01T00:30:00+01:00").unwrap();
        assert_eq!((facts.date(), &*facts.previous_time), ("2026-01-01", "2025-12-31T00:30:00+01:00"));
        assert_eq!(RunFacts::at(86_400_999).time, "1970-01-02T00:00:00Z");
    }
}
