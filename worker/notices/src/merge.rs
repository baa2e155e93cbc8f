//! Merges the notices of all sources into one. A source's notice is valid until the source
//! withdraws it, and the most urgent one is reported.

use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum length of a source's text, in characters.
const DETAIL_MAX: usize = 200;
/// Maximum number of notices that are valid at once. Further ones are dropped to limit the worker's
/// memory.
const STANDING_MAX: usize = 256;
/// From this time before announced maintenance, the worker gets no new tasks. AWS lets users postpone
/// an event to 60 minutes from now at the earliest, so the notice of a postponed event is always
/// withdrawn first.
const DRAIN_BEFORE: Duration = Duration::from_secs(45 * 60);
/// From this time before announced maintenance, the tasks are evicted. It is enough for a long grace
/// period and for storing the last checkpoint after it, which may take 10 minutes.
const EVICT_BEFORE: Duration = Duration::from_secs(15 * 60);

/// The current notice of one source about one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    pub kind: NoticeKind,
    /// When the machine is reclaimed. `None` if unknown.
    pub at: Option<Instant>,
    /// The source's description.
    pub detail: String,
    pub drill: bool,
}

impl Standing {
    /// A preemption notice with the deadline `at`.
    pub fn preemption(at: Option<Instant>, detail: &str) -> Self {
        Self { kind: NoticeKind::Preemption, at, detail: words(detail), drill: false }
    }

    /// An advice: the machine may be reclaimed.
    pub fn advice(at: Option<Instant>, detail: &str) -> Self {
        Self { kind: NoticeKind::Advice, ..Self::preemption(at, detail) }
    }

    /// This notice as it applies at `now` to maintenance that a provider announces days before. The
    /// machine works until shortly before the start. `None` if that is far away.
    pub fn when_near(&self, now: Instant) -> Option<Self> {
        let left = self.at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        if left > DRAIN_BEFORE {
            return None;
        }
        let kind = if left > EVICT_BEFORE { NoticeKind::Advice } else { self.kind };
        Some(Self { kind, ..self.clone() })
    }

    /// Compares two notices. The more urgent one is less: a preemption before advice, an earlier
    /// deadline before a later one, a known deadline before an unknown one.
    fn urgency(&self, other: &Self) -> Ordering {
        let key = |s: &Self| (s.kind, s.at.is_none(), s.at);
        key(self).cmp(&key(other))
    }
}

/// Removes control characters from an external text and truncates it, for logs and tables.
pub fn words(text: &str) -> String {
    let clean: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(DETAIL_MAX).collect();
    clean.trim().to_owned()
}

/// A report of a source about one subject.
#[derive(Debug)]
pub struct SourceReport {
    pub source: NoticeSource,
    /// The subject, for example the ID of an event.
    pub part: String,
    /// `None` if the notice is withdrawn.
    pub standing: Option<Standing>,
}

/// All valid notices.
#[derive(Debug, Default)]
pub struct Standings {
    by: BTreeMap<(NoticeSource, String), Standing>,
    told: Option<(NoticeSource, Standing)>,
}

impl Standings {
    /// Records a report that arrived at `now`. Returns the notice to report if it has changed.
    pub fn report(&mut self, report: SourceReport, now: Instant) -> Option<Notice> {
        let key = (report.source, report.part);
        match report.standing {
            Some(standing) if self.by.contains_key(&key) || self.by.len() < STANDING_MAX => {
                self.by.insert(key, standing);
            }
            Some(_) => return None,
            None => {
                self.by.remove(&key);
            }
        }
        let top = self.by.iter().min_by(|(_, a), (_, b)| a.urgency(b));
        let top = top.map(|((source, _), standing)| (*source, standing.clone()));
        if top == self.told {
            return None;
        }
        self.told = top;
        Some(match &self.told {
            Some((source, standing)) => Notice {
                source: *source,
                kind: standing.kind,
                in_ms: standing.at.map(|at| {
                    u64::try_from(at.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX)
                }),
                detail: standing.detail.clone(),
                drill: standing.drill,
            },
            None => Notice {
                source: report.source,
                kind: NoticeKind::Withdrawn,
                in_ms: None,
                detail: String::new(),
                drill: false,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NoticeKind::{Advice, Preemption, Withdrawn};
    use NoticeSource::{Aws, Azure, File, Sigterm};

    struct Case {
        standings: Standings,
        now: Instant,
    }

    impl Case {
        fn new() -> Self {
            Self { standings: Standings::default(), now: Instant::now() }
        }

        fn report(
            &mut self,
            source: NoticeSource,
            part: &str,
            standing: Option<Standing>,
        ) -> Option<(NoticeSource, NoticeKind, Option<u64>)> {
            let report = SourceReport { source, part: part.to_owned(), standing };
            self.standings.report(report, self.now).map(|n| (n.source, n.kind, n.in_ms))
        }

        fn goes(&self, ms: u64) -> Option<Standing> {
            Some(Standing::preemption(Some(self.now + Duration::from_millis(ms)), "x"))
        }
    }

    #[test]
    fn notice_merge_reports_the_most_urgent_on_change() {
        let mut case = Case::new();
        let (soon, later) = (case.goes(30_000), case.goes(120_000));
        let advice = Some(Standing::advice(None, "maybe"));
        assert_eq!(case.report(Aws, "rebalance", advice.clone()), Some((Aws, Advice, None)));
        assert_eq!(case.report(Aws, "rebalance", advice), None);
        assert_eq!(case.report(Aws, "action", later.clone()), Some((Aws, Preemption, Some(120_000))));
        assert_eq!(case.report(Azure, "e1", soon), Some((Azure, Preemption, Some(30_000))));
        assert_eq!(case.report(Azure, "e2", later), None);
        // A notice without a deadline does not hide one with a known deadline.
        assert_eq!(case.report(Sigterm, "", Some(Standing::preemption(None, "stop"))), None);
    }

    #[test]
    fn notice_withdrawal_affects_only_its_own_source() {
        let mut case = Case::new();
        let (soon, later) = (case.goes(5_000), case.goes(9_000));
        assert_eq!(case.report(File, "", soon), Some((File, Preemption, Some(5_000))));
        assert_eq!(case.report(Aws, "action", later), None);
        assert_eq!(case.report(File, "", None), Some((Aws, Preemption, Some(9_000))));
        assert_eq!(case.report(Aws, "action", None), Some((Aws, Withdrawn, None)));
        assert_eq!(case.report(Aws, "action", None), None);
    }

    #[test]
    fn notice_with_a_past_deadline_has_no_time_left() {
        let mut case = Case::new();
        let soon = case.goes(1_000);
        case.now += Duration::from_secs(2);
        assert_eq!(case.report(Aws, "action", soon), Some((Aws, Preemption, Some(0))));
    }

    #[test]
    fn notice_of_distant_maintenance_begins_shortly_before_it() {
        let now = Instant::now();
        let kind = |minutes: u64| {
            let at = now + Duration::from_secs(60 * minutes);
            Standing::preemption(Some(at), "x").when_near(now).map(|standing| standing.kind)
        };
        assert_eq!((kind(46), kind(45), kind(16)), (None, Some(Advice), Some(Advice)));
        assert_eq!((kind(15), kind(0)), (Some(Preemption), Some(Preemption)));
        assert_eq!(Standing::preemption(None, "x").when_near(now).map(|s| s.kind), Some(Preemption));
    }

    #[test]
    fn notice_text_and_count_are_limited() {
        assert_eq!(words("a\u{1b}[31m\nb "), "a [31m b");
        assert_eq!(words(&"é".repeat(10_000)).chars().count(), DETAIL_MAX);
        let mut case = Case::new();
        for n in 0..10 * STANDING_MAX {
            let standing = case.goes(60_000 + n as u64);
            case.report(Azure, &n.to_string(), standing);
        }
        assert_eq!(case.standings.by.len(), STANDING_MAX);
    }
}
