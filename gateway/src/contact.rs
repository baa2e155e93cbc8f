//! Whether the members keep the table of the gateway current, and if not, since when and why.

use std::time::{Duration, Instant};

/// A member that lags behind does not know a new token, so one rejection proves nothing.
const REJECTIONS_MIN: u32 = 3;
/// A shorter time without members is an election or a restart.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Contact {
    /// The first failed call for the table since it was known to be current.
    lost: Option<Instant>,
    /// Since a member last accepted the token.
    rejections: u32,
    /// The last call for the table has failed.
    is_failing: bool,
    /// A member has sent a table in this run.
    has_table: bool,
    /// The last report that a leader has taken, and the last one after which the table was current.
    reported: Option<Instant>,
    confirmed: Option<Instant>,
}

impl Contact {
    pub fn on_failure(&mut self, is_rejected: bool, now: Instant) {
        self.lost.get_or_insert(now);
        self.rejections = self.rejections.saturating_add(u32::from(is_rejected));
        self.is_failing = true;
    }

    /// A member has sent a table. One without a majority does that too.
    pub fn on_table(&mut self) {
        (self.rejections, self.is_failing) = (0, false);
        self.has_table = true;
        self.confirmed = self.reported.or(self.confirmed);
    }

    /// The cluster has a leader.
    pub fn on_leader(&mut self, now: Instant) {
        self.reported = Some(now);
        if !self.is_failing {
            self.lost = None;
            if self.has_table {
                self.confirmed = Some(now);
            }
        }
    }

    /// The table from the disk was current at this time.
    pub fn on_saved_table(&mut self, confirmed: Instant) {
        self.confirmed = Some(confirmed);
    }

    /// When the table was last known to be current.
    pub fn confirmed(&self) -> Option<Instant> {
        self.confirmed
    }

    /// Whether the table was known to be current within this time.
    pub fn is_confirmed(&self, within: Duration, now: Instant) -> bool {
        self.confirmed.is_some_and(|at| now.saturating_duration_since(at) <= within)
    }

    pub fn is_rejected(&self) -> bool {
        self.rejections >= REJECTIONS_MIN
    }

    /// For how long the table may have missed changes.
    pub fn age(&self, now: Instant) -> Duration {
        self.lost.map_or(Duration::ZERO, |lost| now.duration_since(lost))
    }

    /// Since when and why the table is stale, if it is.
    pub fn staleness(&self, now: Instant) -> Option<String> {
        let why = if self.is_rejected() {
            "the members reject its token, which may be revoked or expired"
        } else if self.age(now) >= PATIENCE {
            "it reaches no member that has a leader"
        } else {
            return None;
        };
        Some(format!("the table of this gateway has been stale for {} s: {why}", self.age(now).as_secs()))
    }

    pub fn hint(&self) -> &'static str {
        if self.is_rejected() {
            "use another gateway; this one needs a new token in its `token_file`, and its log has details"
        } else {
            "see the log of the gateway and `muster cluster status`"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_stale_after_a_time_without_a_leader_or_repeated_rejections() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        let later = start + PATIENCE;
        contact.on_failure(true, start);
        assert_eq!(contact.staleness(start), None);
        contact.on_table();
        assert!(contact.staleness(later).unwrap().contains("stale for 10 s: it reaches no member"));
        contact.on_leader(start);
        assert_eq!(contact.staleness(later), None);

        for is_rejected in [true, true, true, false] {
            contact.on_failure(is_rejected, start);
        }
        contact.on_leader(start);
        assert!(contact.staleness(start).unwrap().contains("reject its token"));
    }

    #[test]
    fn key_max_age_counts_from_the_last_contact_with_table_and_leader() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        let later = start + 2 * PATIENCE;
        contact.on_leader(start);
        assert!(!contact.is_confirmed(PATIENCE, start));
        contact.on_table();
        assert!(contact.is_confirmed(PATIENCE, start) && !contact.is_confirmed(PATIENCE, later));
        contact.on_failure(false, start);
        contact.on_leader(later);
        assert!(!contact.is_confirmed(PATIENCE, later));
        contact.on_table();
        assert!(contact.is_confirmed(PATIENCE, later));
    }
}
