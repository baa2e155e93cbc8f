//! The incarnations of a worker before the registered one: which of them have ended, and which
//! attempts were granted to each. A boot of the machine proves the end of the boots before it, but its
//! registration can be committed after delayed ones of other boots.

use super::lease::leader_lease_ms;
use super::worker::Incarnation;
use crate::ids::Token;
use crate::time::{Stamp, Wall};
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Maximum number of remembered incarnations that have ended. A machine does not reboot that often
/// while one registration is delayed.
const ENDED_MAX: usize = 16;

/// The earlier incarnations of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct EarlierIncarnations {
    /// Incarnations that ended with earlier boots of the machine, oldest first. A registration of them
    /// was delayed, and is rejected.
    pub ended: Vec<Incarnation>,
    /// Replaced registrations with live attempts, oldest first. An incarnation that registered
    /// several times can have several.
    pub replaced: Vec<Replaced>,
}

/// A registration that another incarnation has replaced. Its attempts have the tokens above `after`
/// and up to `last`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Replaced {
    pub incarnation: Incarnation,
    pub after: Token,
    pub last: Token,
    /// When the other incarnation registered.
    pub at: Stamp,
    /// No leader has renewed a lease of this registration since then, whichever member has led. `None` while
    /// the leader may not know the other incarnation yet.
    pub renewed_until: Option<Stamp>,
}

impl Replaced {
    fn has(&self, token: Token) -> bool {
        self.after < token && token <= self.last
    }

    /// The latest end of a lease of this length. A proof can end the attempt earlier.
    #[must_use]
    pub fn lease_end(&self, lease_ms: u64) -> Stamp {
        let (from, ms) = (self.renewed_until.unwrap_or(self.at), leader_lease_ms(lease_ms));
        let wall = from.wall.0.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX));
        Stamp { wall: Wall(wall), tick: from.tick.plus(ms) }
    }
}

impl EarlierIncarnations {
    /// The replaced registration to which the attempt with this token was granted.
    #[must_use]
    pub fn registration_of(&self, token: Token) -> Option<&Replaced> {
        self.replaced.iter().find(|replaced| replaced.has(token))
    }

    /// Adds a replaced registration, and drops those without any of the `live` attempts.
    pub fn replace(&mut self, replaced: Replaced, live: &[Token]) {
        self.replaced.push(replaced);
        self.replaced.retain(|replaced| live.iter().any(|token| replaced.has(*token)));
    }

    /// Whether a leader may still renew leases of other incarnations than the `current` one.
    #[must_use]
    pub fn may_be_renewed(&self, current: &Incarnation) -> bool {
        self.others(current).any(|replaced| replaced.renewed_until.is_none())
    }

    /// When the last lease of another incarnation than the `current` one can have been renewed. `None` if
    /// that is unknown, or if there is none.
    #[must_use]
    pub fn renewed_until(&self, current: &Incarnation) -> Option<Stamp> {
        let ends: Option<Vec<Stamp>> = self.others(current).map(|replaced| replaced.renewed_until).collect();
        ends?.into_iter().max_by_key(|end| end.tick)
    }

    /// From now on, no leader renews leases of other incarnations than the `current` one.
    pub fn stop_renewals(&mut self, current: &Incarnation, now: Stamp) {
        for replaced in self.replaced.iter_mut().filter(|replaced| replaced.incarnation != *current) {
            replaced.renewed_until.get_or_insert(now);
        }
    }

    /// This incarnation has registered again, and its heartbeats renew all leases that it still has.
    pub fn resume_renewals(&mut self, incarnation: &Incarnation) {
        for replaced in self.replaced.iter_mut().filter(|replaced| replaced.incarnation == *incarnation) {
            replaced.renewed_until = None;
        }
    }

    fn others(&self, current: &Incarnation) -> impl Iterator<Item = &Replaced> {
        self.replaced.iter().filter(move |replaced| replaced.incarnation != *current)
    }

    /// Remembers incarnations that have ended.
    pub fn end<'a>(&mut self, ended: impl IntoIterator<Item = &'a Incarnation>) {
        for incarnation in ended {
            if !self.ended.contains(incarnation) {
                self.ended.push(incarnation.clone());
            }
        }
        self.ended.drain(..self.ended.len().saturating_sub(ENDED_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Tick;

    fn replaced(incarnation: &str, after: u64, last: u64) -> Replaced {
        let incarnation = Incarnation(incarnation.to_owned());
        let (after, last) = (Token(after), Token(last));
        Replaced { incarnation, after, last, at: Stamp::default(), renewed_until: None }
    }

    #[test]
    fn replaced_registration_is_found_by_token_and_dropped_with_its_last_attempt() {
        let mut earlier = EarlierIncarnations::default();
        earlier.replace(replaced("a", 0, 10), &[Token(10)]);
        earlier.replace(replaced("b", 10, 20), &[Token(10), Token(11)]);
        let of = |earlier: &EarlierIncarnations, token| {
            earlier.registration_of(Token(token)).map(|replaced| replaced.incarnation.0.clone())
        };
        assert_eq!(of(&earlier, 10).as_deref(), Some("a"));
        assert_eq!(of(&earlier, 11).as_deref(), Some("b"));
        assert_eq!(of(&earlier, 21), None);
        earlier.replace(replaced("c", 20, 20), &[Token(11)]);
        assert_eq!(earlier.replaced, [replaced("b", 10, 20)]);
    }

    #[test]
    fn replaced_registration_is_renewed_again_only_if_its_incarnation_returns() {
        let of = |text: &str| Incarnation(text.to_owned());
        let at = |tick| Stamp { wall: Wall(0), tick: Tick(tick) };
        let mut earlier = EarlierIncarnations::default();
        earlier.replace(replaced("a", 0, 10), &[Token(10)]);
        assert!(earlier.may_be_renewed(&of("b")) && !earlier.may_be_renewed(&of("a")));
        earlier.stop_renewals(&of("b"), at(5));
        // A later leader does not start the lease again.
        earlier.stop_renewals(&of("b"), at(9));
        assert_eq!((earlier.may_be_renewed(&of("b")), earlier.renewed_until(&of("b"))), (false, Some(at(5))));
        let end = earlier.replaced[0].lease_end(60_000);
        assert_eq!((end.wall, end.tick), (Wall(61_100), Tick(61_105)));
        earlier.resume_renewals(&of("a"));
        assert_eq!(earlier.renewed_until(&of("b")), None);
    }

    #[test]
    fn ended_incarnations_are_unique_and_limited() {
        let mut earlier = EarlierIncarnations::default();
        let of = |number: usize| Incarnation(format!("boot{number}-0"));
        for number in 0..100 {
            earlier.end(&[of(number), of(number + 1)]);
            earlier.end(&[of(number)]);
        }
        let newest: Vec<Incarnation> = (101 - ENDED_MAX..101).map(of).collect();
        assert_eq!(earlier.ended, newest);
    }
}
