//! The health of a replica from the results of its checks, and the time of the next check. The shell
//! makes the checks.

use muster_model::services::service::{Doubt, Health, HealthCheck};

/// A replica that stays unhealthy for this long has failed, ms.
const UNHEALTHY_MAX_MS: u64 = 60_000;
/// Each change is an entry in the log. These are the shortest times before a change of only the detail,
/// and before an unhealthy replica is ready again, ms.
const DETAIL_EVERY_MS: u64 = 3_000;
const RECOVERY_MS: u64 = 1_000;
/// Bounds of the pause between the checks of a starting replica, ms. Between them it is a fiftieth of
/// the time since the start, so a start seems at most 2 % longer than it is.
const STARTING_PAUSE_MS: (u64, u64) = (50, 1_000);
/// Longest pause after the first good check, so that even a short `settle` has a second one, ms.
const SECOND_CHECK_MS: u64 = 300;
/// For this long after the first good check, one that hangs is reported before its timeout, ms. A longer
/// `settle` sees the timeout itself.
const YOUNG_MS: u64 = 30_000;

/// Follows the checks of one replica.
#[derive(Debug, Clone)]
pub struct HealthWatch {
    check: HealthCheck,
    started: u64,
    was_ready: bool,
    /// The last result, and when it changed.
    health: Option<(Health, u64)>,
    /// Number of bad checks in a row, and the time of the first one.
    bad: (u32, u64),
    /// The time of the first good check, unless an earlier agent made it.
    first_ready: Option<u64>,
}

impl HealthWatch {
    /// `started`: when the process started. `was_ready`: an earlier agent found it ready.
    #[must_use]
    pub fn new(check: HealthCheck, started: u64, was_ready: bool) -> Self {
        Self { check, started, was_ready, health: None, bad: (0, 0), first_ready: None }
    }

    /// Takes the address that has answered, or what was wrong. Returns the health if it has changed.
    /// [`Health::Failed`] is final.
    pub fn on_check(&mut self, now: u64, found: Result<String, String>) -> Option<Health> {
        self.bad = match (&found, self.bad) {
            (Ok(_), _) => (0, now),
            (Err(_), (0, _)) => (1, now),
            (Err(_), (count, since)) => (count.saturating_add(1), since),
        };
        let failed = |what: &str, ms: u64, detail: String| Health::Failed {
            detail: format!("{what} {} s: {detail}", ms.div_ceil(1000)),
        };
        let new = match found {
            Ok(address) => Health::Ready { address, doubt: None, access: None },
            Err(detail) if !self.was_ready && now >= self.started.saturating_add(self.check.start_ms) => {
                failed("not ready after", self.check.start_ms, detail)
            }
            Err(detail) if !self.was_ready => Health::Starting { detail },
            Err(_) if self.bad.0 < self.check.failures => self.doubted(Doubt::Missed)?,
            Err(detail) if now >= self.bad.1 + UNHEALTHY_MAX_MS => {
                failed("unhealthy for", UNHEALTHY_MAX_MS, detail)
            }
            Err(detail) => Health::Unhealthy { detail, is_refusing: false },
        };
        let is_due = self.health.as_ref().is_none_or(|(old, since)| match (old, &new) {
            (Health::Failed { .. }, _) => false,
            _ if *old == new => false,
            (Health::Starting { .. }, Health::Starting { .. })
            | (Health::Unhealthy { .. }, Health::Unhealthy { .. }) => now >= since + DETAIL_EVERY_MS,
            (
                Health::Unhealthy { .. } | Health::Ready { doubt: Some(Doubt::Missed), .. },
                Health::Ready { .. },
            ) => now >= since + RECOVERY_MS,
            _ => true,
        });
        if !is_due {
            return None;
        }
        if !self.was_ready && matches!(new, Health::Ready { .. }) {
            (self.was_ready, self.first_ready) = (true, Some(now));
        }
        self.health = Some((new.clone(), now));
        Some(new)
    }

    /// The current check takes much longer than the one before. Returns the health if it has changed.
    pub fn on_overdue(&mut self, now: u64) -> Option<Health> {
        let is_news = now < self.first_ready? + YOUNG_MS
            && matches!(self.health, Some((Health::Ready { doubt: None, .. }, _)));
        let new = self.doubted(Doubt::Overdue).filter(|_| is_news)?;
        self.health = Some((new.clone(), now));
        Some(new)
    }

    /// `None` unless the replica is ready.
    fn doubted(&self, doubt: Doubt) -> Option<Health> {
        let Some((Health::Ready { address, .. }, _)) = &self.health else { return None };
        Some(Health::Ready { address: address.clone(), doubt: Some(doubt), access: None })
    }

    /// The time until the next check, ms.
    #[must_use]
    pub fn pause_ms(&self, now: u64) -> u64 {
        let (least, most) = STARTING_PAUSE_MS;
        if self.first_ready == Some(now) {
            return self.check.every_ms.clamp(least, SECOND_CHECK_MS);
        }
        let starting = (now.saturating_sub(self.started) / 50).min(most);
        if self.was_ready { self.check.every_ms } else { starting.min(self.check.every_ms) }.max(least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSED: Option<Doubt> = Some(Doubt::Missed);

    fn ready(doubt: Option<Doubt>) -> Health {
        Health::Ready { address: "h:1".to_owned(), doubt, access: None }
    }

    fn watch(was_ready: bool) -> HealthWatch {
        let check = HealthCheck { path: None, every_ms: 2_000, start_ms: 10_000, timeout_ms: 1, failures: 2 };
        HealthWatch::new(check, 0, was_ready)
    }

    /// The changes for checks at these times. An empty text is a good check.
    fn changes(watch: &mut HealthWatch, checks: &[(u64, &str)]) -> Vec<(u64, Health)> {
        let found = |text: &str| if text.is_empty() { Ok("h:1".to_owned()) } else { Err(text.to_owned()) };
        checks.iter().filter_map(|(at, text)| Some((*at, watch.on_check(*at, found(text))?))).collect()
    }

    #[test]
    fn health_fails_for_good_after_the_time_to_start() {
        let starting = |detail: &str| Health::Starting { detail: detail.to_owned() };
        let checks = [(0, "a"), (50, "b"), (3_000, "b"), (9_000, "b"), (10_000, "c"), (11_000, "")];
        let failed = Health::Failed { detail: "not ready after 10 s: c".to_owned() };
        let expected = [(0, starting("a")), (3_000, starting("b")), (10_000, failed)];
        assert_eq!(changes(&mut watch(false), &checks), expected);
    }

    #[test]
    fn health_of_an_adopted_replica_needs_bad_checks_in_a_row() {
        let unhealthy = || Health::Unhealthy { detail: "a".to_owned(), is_refusing: false };
        let checks = [(20_000, "a"), (21_000, ""), (22_000, "a"), (23_000, "a"), (23_500, ""), (24_000, "")];
        let mut watch = watch(true);
        assert_eq!(
            changes(&mut watch, &checks),
            [(21_000, ready(None)), (22_000, ready(MISSED)), (23_000, unhealthy()), (24_000, ready(None))]
        );
        let failed = Health::Failed { detail: "unhealthy for 60 s: a".to_owned() };
        let checks = [(30_000, "a"), (32_000, "a"), (89_000, "a"), (90_000, "a")];
        assert_eq!(
            changes(&mut watch, &checks),
            [(30_000, ready(MISSED)), (32_000, unhealthy()), (90_000, failed)]
        );
    }

    #[test]
    fn health_checks_are_frequent_until_the_replica_is_ready() {
        assert_eq!([0, 5_000, 600_000].map(|now| watch(false).pause_ms(now)), [50, 100, 1_000]);
        assert_eq!(watch(true).pause_ms(0), 2_000);
    }

    #[test]
    fn health_is_in_doubt_after_one_check_that_hangs_or_fails() {
        let mut watch = watch(false);
        assert_eq!(changes(&mut watch, &[(0, "")]), [(0, ready(None))]);
        assert_eq!(watch.pause_ms(0), SECOND_CHECK_MS);
        assert_eq!(watch.on_overdue(800), Some(ready(Some(Doubt::Overdue))));
        let checks = [(5_000, "a"), (5_500, ""), (6_000, "")];
        assert_eq!(changes(&mut watch, &checks), [(5_000, ready(MISSED)), (6_000, ready(None))]);
        assert_eq!(watch.on_overdue(YOUNG_MS), None);
    }
}
