//! A pause that doubles up to a limit, for retries and polling. The caller sleeps, and adds any jitter.
//!
//! Out of scope: the delay before the retry of an attempt, which is stored ([`crate::jobs::retry::Backoff`]).

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    pause: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, pause: first }
    }

    /// For a caller that limits the number of tries instead.
    #[must_use]
    pub const fn unlimited(first: Duration) -> Self {
        Self::new(first, Duration::MAX)
    }

    /// The current pause.
    #[must_use]
    pub const fn pause(&self) -> Duration {
        self.pause
    }

    /// The pause after this number of further doublings, for a caller that counts its failures anyway.
    #[must_use]
    pub fn pause_after(&self, doublings: u32) -> Duration {
        self.pause.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    pub fn double(&mut self) {
        self.pause = self.pause_after(1);
    }

    /// Returns the current pause, and doubles it for the next call.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause;
        self.double();
        pause
    }

    /// Lengthens the current pause to the one that a server asks for, within the limit.
    pub fn raise_to(&mut self, wanted: Duration) {
        self.pause = self.pause.max(wanted).min(self.max);
    }

    pub const fn reset(&mut self) {
        self.pause = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));

    #[test]
    fn backoff_doubles_up_to_its_limit_until_a_reset() {
        let mut backoff = BACKOFF;
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_millis()), [200, 400, 800, 1_000, 1_000]);
        backoff.reset();
        assert_eq!(backoff, BACKOFF);
    }

    #[test]
    fn backoff_does_not_overflow() {
        assert_eq!([0, 2, 3, u32::MAX].map(|n| BACKOFF.pause_after(n).as_millis()), [200, 800, 1_000, 1_000]);
        let mut backoff = Backoff::unlimited(Duration::from_secs(1));
        (0..100).for_each(|_| backoff.double());
        assert_eq!(backoff.pause(), Duration::MAX);
    }

    #[test]
    fn backoff_is_raised_within_its_limit_and_never_lowered() {
        for (wanted, expected) in [(100, 200), (300, 300), (5_000, 1_000)] {
            let mut backoff = BACKOFF;
            backoff.raise_to(Duration::from_millis(wanted));
            assert_eq!(backoff.pause().as_millis(), expected);
        }
    }
}
