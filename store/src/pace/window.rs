//! The number of parallel requests, from samples of the rate. It has no clock and makes no request.

use muster_model::values::backoff::Backoff;
use std::time::Duration;

/// A larger number stays if the rate has risen by this factor. Samples of an even rate differ by less.
const GAIN_MIN: f64 = 1.2;
/// A try that has gained less than this share of its factor is near the limit of the link or the store. Another one
/// at once would only add parts that wait in memory, and these cannot be taken back.
const SHARE_OF_FULL_GAIN: f64 = 0.7;
/// The factor of a try: until the first one without a gain, and afterwards.
const FIRST_GROWTH: u64 = 4;
const LATER_GROWTH: u64 = 2;
/// The pause after a try without a gain. It doubles with each such try, because a full link stays full.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// Even a store that refuses much gets so many requests.
pub(super) const REQUESTS_MIN: u64 = 2;

/// The bounds of a window.
#[derive(Debug, Clone, Copy)]
pub(super) struct WindowBounds {
    pub first: u64,
    pub max: u64,
    /// Each request keeps this rate in bytes per second, so that a slow link does not get many parts that all crawl.
    pub rate_of_each_min: u64,
}

/// ```text
/// Resting ──sample after the pause──► Trying ──full gain──► Trying
///    ▲                                   │
///    └───────── less gain, push back ────┘
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    Resting {
        until: Duration,
    },
    /// The number before the try, and its rate.
    Trying {
        from: u64,
        rate: f64,
    },
}

#[derive(Debug, Clone)]
pub(super) struct Window {
    bounds: WindowBounds,
    requests: u64,
    phase: Phase,
    growth: u64,
    backoff: Backoff,
}

impl Window {
    pub fn new(bounds: WindowBounds) -> Self {
        Self {
            bounds,
            requests: bounds.first.min(bounds.max),
            phase: Phase::Resting { until: Duration::ZERO },
            growth: FIRST_GROWTH,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
        }
    }

    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// Whether each try so far has had a full gain.
    pub fn is_starting(&self) -> bool {
        self.growth == FIRST_GROWTH
    }

    /// Whether a try is under way, and this rate would end the growth.
    pub fn lacks_full_gain(&self, rate: f64) -> bool {
        let Phase::Trying { from, rate: before } = self.phase else { return false };
        let full_gain = self.requests as f64 / from as f64;
        rate < before * (full_gain * SHARE_OF_FULL_GAIN).max(GAIN_MIN)
    }

    /// Forgets what it has learned, as the link may have changed.
    pub fn restart(&mut self) {
        *self = Self::new(self.bounds);
    }

    /// `rate` is in bytes per second, of a time in which requests had to wait for a turn.
    pub fn on_sample(&mut self, rate: f64, now: Duration) {
        match self.phase {
            Phase::Resting { until } if now < until => {}
            Phase::Trying { from, rate: before } if rate < before * GAIN_MIN => {
                self.requests = from.min(self.requests);
                self.rest(now);
                self.backoff.double();
            }
            Phase::Trying { .. } => {
                self.backoff.reset();
                if self.lacks_full_gain(rate) {
                    self.rest(now);
                } else {
                    self.try_more(rate, now);
                }
            }
            Phase::Resting { .. } => self.try_more(rate, now),
        }
    }

    /// The store has refused a request, or one has timed out. Each takes one turn away, so that a store which serves
    /// 24 of 128 requests then gets 24, and one that refuses a few at random loses little.
    pub fn on_push_back(&mut self, now: Duration) {
        self.requests = self.requests.saturating_sub(1).max(REQUESTS_MIN);
        if matches!(self.phase, Phase::Trying { .. }) {
            self.backoff.double();
        }
        self.rest(now);
    }

    fn try_more(&mut self, rate: f64, now: Duration) {
        let affordable = rate as u64 / self.bounds.rate_of_each_min;
        let more = (self.requests * self.growth).min(self.bounds.max).min(affordable);
        if more <= self.requests {
            return self.rest(now);
        }
        self.phase = Phase::Trying { from: self.requests, rate };
        self.requests = more;
    }

    fn rest(&mut self, now: Duration) {
        self.phase = Phase::Resting { until: now + self.backoff.pause() };
        self.growth = LATER_GROWTH;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: f64 = 1e6;
    const BOUNDS: WindowBounds = WindowBounds { first: 8, max: 256, rate_of_each_min: 560_000 };

    /// The number after each sample, on a link with this rate for each request and for all.
    fn numbers(window: &mut Window, of_each: f64, of_all: f64, samples: u32) -> Vec<u64> {
        let sample = |number: u32| {
            let rate = (window.requests() as f64 * of_each).min(of_all);
            window.on_sample(rate, Duration::from_millis(400) * number);
            window.requests()
        };
        (1..=samples).map(sample).collect()
    }

    #[test]
    fn window_grows_while_the_rate_does_and_stays_within_its_bound() {
        assert_eq!(numbers(&mut Window::new(BOUNDS), 90.0 * MB, 1e12, 5), [32, 128, 256, 256, 256]);
    }

    #[test]
    fn window_returns_from_a_try_without_gain_and_tries_ever_more_rarely() {
        let all = numbers(&mut Window::new(BOUNDS), 5.0 * MB, 160.0 * MB, 200);
        assert_eq!(all[..3], [32, 128, 32]);
        assert_eq!(all[3..].iter().max(), Some(&64));
        assert!(all[100..].iter().filter(|number| **number != 32).count() <= 3, "{all:?}");
    }

    #[test]
    fn window_tries_only_twice_as_many_after_a_small_gain() {
        assert_eq!(numbers(&mut Window::new(BOUNDS), 5.0 * MB, 100.0 * MB, 5), [32, 32, 32, 64, 32]);
    }

    #[test]
    fn window_on_a_slow_link_leaves_each_request_the_rate_for_its_timeout() {
        assert_eq!(numbers(&mut Window::new(BOUNDS), 5.0 * MB, 3.0 * MB, 50).iter().max(), Some(&8));
    }

    #[test]
    fn window_loses_a_turn_for_each_refusal_and_grows_again() {
        let mut window = Window::new(BOUNDS);
        numbers(&mut window, 5.0 * MB, 1e12, 2);
        (24..128).for_each(|_| window.on_push_back(Duration::ZERO));
        assert_eq!(numbers(&mut window, 5.0 * MB, 1e12, 4), [24, 24, 48, 96]);
        (0..500).for_each(|_| window.on_push_back(Duration::ZERO));
        assert_eq!(window.requests(), REQUESTS_MIN);
    }
}
