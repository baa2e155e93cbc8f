//! AWS: scheduled maintenance, which reboots, stops or retires an instance. AWS announces it days
//! before, and the instance works until shortly before the start.

use crate::aws::{ABSENT_MAX, AwsError, Session};
use crate::http::{Answer, parse_date};
use crate::merge::Standing;
use crate::reporter::{Reporter, Trouble};
use jiff::Timestamp;
use muster_host::clock::boot_ms;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const SCHEDULED: &str = "/latest/meta-data/events/maintenance/scheduled";
/// Maximum number of events that are read from one answer.
const EVENTS_MAX: usize = 64;

/// An event as the service returns it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    event_id: String,
    code: String,
    not_before: String,
    /// The latest end. Empty for an instance that is retired.
    #[serde(default)]
    not_after: String,
    #[serde(default)]
    state: String,
    #[serde(default)]
    description: String,
}

/// An event that is not over.
struct Known {
    event: Event,
    /// The notice, with the start of the maintenance. The start is `None` if it had passed when the
    /// worker first saw the event.
    standing: Standing,
    /// How often the event was missing in a row.
    absent: u32,
}

/// The scheduled events of this instance.
pub(crate) struct Maintenance {
    trouble: Trouble,
    known: BTreeMap<String, Known>,
}

/// The current time by several clocks.
#[derive(Debug, Clone, Copy)]
struct Now {
    /// The service's clock, to which the times of events refer.
    date: Timestamp,
    here: Instant,
    /// The time since the instance booted.
    up: Duration,
}

impl Maintenance {
    pub fn new(reporter: &Reporter) -> Self {
        Self { trouble: reporter.trouble(SCHEDULED), known: BTreeMap::new() }
    }

    /// Reads the events and reports what follows from them.
    pub async fn once(&mut self, session: &mut Session, reporter: &Reporter) {
        match session.get(SCHEDULED).await.and_then(|answer| Ok((read(&answer)?, answer.date()))) {
            Ok((events, date)) => {
                self.trouble.over();
                let now = Now { date, here: Instant::now(), up: Duration::from_millis(boot_ms()) };
                self.take(events, now, reporter);
            }
            Err(error) => self.trouble.met(&error),
        }
    }

    fn take(&mut self, events: Vec<(Timestamp, Event)>, now: Now, reporter: &Reporter) {
        let open = events.into_iter().filter(|(start, event)| event.is_open(*start, now)).take(EVENTS_MAX);
        let mut open: BTreeMap<String, (Timestamp, Event)> =
            open.map(|(start, event)| (event.event_id.clone(), (start, event))).collect();
        // 1. Withdraw the notices of events that are over, cancelled or completed.
        self.known.retain(|id, known| {
            known.absent = if open.contains_key(id) { 0 } else { known.absent + 1 };
            let stays = known.absent < ABSENT_MAX;
            if !stays {
                reporter.report(&part(id), None);
            }
            stays
        });
        // 2. An unchanged event keeps the start that was computed when it was first seen.
        open.retain(|id, (_, event)| self.known.get(id).is_none_or(|known| known.event != *event));
        for (id, (start, event)) in open {
            tracing::warn!(
                code = event.code,
                start = event.not_before,
                "AWS has scheduled maintenance of this instance; its tasks are evicted 15 minutes before"
            );
            let left = Duration::try_from(start.duration_since(now.date)).ok();
            let detail = format!("scheduled maintenance {} at {}", event.code, event.not_before);
            let standing = Standing::preemption(left.map(|left| now.here + left), &detail);
            self.known.insert(id, Known { event, standing, absent: 0 });
        }
        // 3. Report again, because the time until the start decides what follows. Repeating a notice
        //    is harmless.
        for (id, known) in &self.known {
            reporter.report(&part(id), known.standing.when_near(now.here));
        }
    }
}

/// The subject of a notice.
fn part(id: &str) -> String {
    format!("maintenance {id}")
}

/// Parses the events and their start.
fn read(answer: &Answer) -> Result<Vec<(Timestamp, Event)>, AwsError> {
    let events: Vec<Event> = match answer.status {
        200 => serde_json::from_slice(&answer.body)?,
        404 => Vec::new(),
        status => return Err(AwsError::Status(status)),
    };
    let start = |event: Event| match parse_date(&event.not_before) {
        Some(start) => Ok((start, event)),
        None => Err(AwsError::Start(event.not_before)),
    };
    events.into_iter().map(start).collect()
}

impl Event {
    /// Whether the instance still has to expect this event. AWS can take an hour to remove a
    /// completed one, so an instance that booted after the start counts as maintained.
    fn is_open(&self, start: Timestamp, now: Now) -> bool {
        let is_closed = ["completed", "canceled"].contains(&self.state.as_str())
            || ["[Completed]", "[Canceled]"].iter().any(|mark| self.description.starts_with(mark));
        let is_past = parse_date(&self.not_after).is_some_and(|end| end < now.date);
        let since_start = Duration::try_from(now.date.duration_since(start)).unwrap_or_default();
        !(is_closed || is_past || now.up < since_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::SourceReport;
    use muster_model::workers::notice::{NoticeKind, NoticeSource};
    use reqwest::header::HeaderMap;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    /// Kind and remaining minutes of the last report. `None` if there is no notice.
    type Heard = Option<(NoticeKind, Option<u64>)>;

    struct Case {
        maintenance: Maintenance,
        reporter: Reporter,
        reports: UnboundedReceiver<SourceReport>,
        now: Now,
    }

    impl Case {
        /// An instance that booted an hour ago.
        fn new() -> Self {
            let (out, reports) = unbounded_channel();
            let reporter = Reporter::new(NoticeSource::Aws, out);
            let date = parse_date("21 Jan 2019 08:00:00 GMT").unwrap();
            let now = Now { date, here: Instant::now(), up: Duration::from_secs(3_600) };
            Self { maintenance: Maintenance::new(&reporter), reporter, reports, now }
        }

        /// The notice after this answer, `minutes` later.
        fn after(&mut self, minutes: u64, events: &str) -> Heard {
            let passed = Duration::from_secs(60 * minutes);
            let Now { date, here, up } = self.now;
            self.now = Now { date: date + passed, here: here + passed, up: up + passed };
            self.maintenance.take(read(&answer(events)).unwrap(), self.now, &self.reporter);
            let left = |at: Instant| at.saturating_duration_since(self.now.here).as_secs() / 60;
            let mut last = None;
            while let Ok(SourceReport { standing, .. }) = self.reports.try_recv() {
                last = standing.map(|standing| (standing.kind, standing.at.map(left)));
            }
            last
        }
    }

    fn answer(body: &str) -> Answer {
        Answer { status: 200, headers: HeaderMap::new(), body: body.to_owned().into() }
    }

    fn event(start: &str, rest: &str) -> String {
        format!(
            r#"[{{"NotBefore": "{start}", "Code": "system-reboot", "Description": "scheduled reboot",
                "EventId": "instance-event-1", "State": "active"{rest}}}]"#
        )
    }

    #[test]
    fn aws_maintenance_is_a_notice_shortly_before_its_start() {
        let mut case = Case::new();
        let nine = event("21 Jan 2019 09:00:00 GMT", r#", "NotAfter": "21 Jan 2019 11:00:00 GMT""#);
        assert_eq!(case.after(0, &nine), None);
        assert_eq!(case.after(20, &nine), Some((NoticeKind::Advice, Some(40))));
        assert_eq!(case.after(30, &nine), Some((NoticeKind::Preemption, Some(10))));
        // It was postponed.
        let later = event("21 Jan 2019 21:00:00 GMT", r#", "NotAfter": "21 Jan 2019 23:00:00 GMT""#);
        assert_eq!(case.after(1, &later), None);
        assert_eq!(case.after(12 * 60, &later), Some((NoticeKind::Preemption, Some(9))));
        // A single answer without the event can be an error of the service.
        assert_eq!(case.after(0, "[]"), Some((NoticeKind::Preemption, Some(9))));
        assert_eq!(case.after(0, "[]"), None);
    }

    #[test]
    fn aws_maintenance_that_is_over_is_no_notice() {
        let begun = event("21 Jan 2019 07:30:00 GMT", "");
        assert_eq!(Case::new().after(0, &begun), Some((NoticeKind::Preemption, None)));
        let mut rebooted = Case::new();
        rebooted.now.up = Duration::from_secs(60);
        assert_eq!(rebooted.after(0, &begun), None);
        for over in [
            event("21 Jan 2019 07:30:00 GMT", r#", "NotAfter": "21 Jan 2019 07:50:00 GMT""#),
            begun.replace("active", "completed"),
            begun.replace("scheduled reboot", "[Canceled] scheduled reboot"),
        ] {
            assert_eq!(Case::new().after(0, &over), None, "{over}");
        }
    }

    #[test]
    fn aws_maintenance_with_an_invalid_answer_is_an_error() {
        for bad in ["", "{}", "null", "[{}]", "[1]", "<html>404</html>", &event("soon", "")] {
            assert!(read(&answer(bad)).is_err(), "{bad}");
        }
        let missing = Answer { status: 404, ..answer("") };
        assert!(read(&missing).unwrap().is_empty());
    }
}
