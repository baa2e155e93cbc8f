//! How often a watch looks at the files of a program, and how often it commits them.

use super::Watch;
use super::seen::{Due, Seen};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two looks. A program can write its next save some hundred milliseconds after the
/// last one.
pub const EVERY_MIN: Duration = Duration::from_millis(250);
/// The pause after a look is at least this many times as long as the look took, so that thousands of
/// files need little of a processor. It is at most half of `settle`, or this time.
const REST: u32 = 50;
const EVERY_MAX: Duration = Duration::from_secs(30);
/// The same for a program that leaves only a short moment between two saves, if none of them could be
/// committed for `settle`.
const SHORT_MIN: Duration = Duration::from_millis(50);
const SHORT_REST: u32 = 20;
/// A program that saves all the time gets a commit each half of `settle`, or after this time if that is
/// shorter. So the newest checkpoint is at most one save or one `settle` older than the last save.
const COMMIT_EVERY: Duration = Duration::from_secs(10);

/// The looks and the commits of a watch so far.
#[derive(Debug, Default)]
pub struct Pace {
    took: Duration,
    /// When the last commit began.
    tried: Option<Instant>,
    /// Since when there is a checkpoint to commit.
    waits_since: Option<Instant>,
    /// Until then, a stop waits for the last save, which is committed at once.
    stops_until: Option<Instant>,
}

impl Pace {
    /// A look at the files has taken this time.
    pub fn looked(&mut self, took: Duration) {
        self.took = took;
    }

    /// After that, the search for open files has taken this time.
    pub fn searched(&mut self, took: Duration) {
        self.took += took;
    }

    /// The saves of a running program that can be committed now, the newest first.
    pub fn ready(&mut self, seen: &Seen, now: Instant, settle: Duration) -> Vec<Due> {
        let since = seen.newest().map(|_| *self.waits_since.get_or_insert(now));
        self.waits_since = since;
        let is_early = self.tried.is_some_and(|tried| now - tried < (settle / 2).min(COMMIT_EVERY));
        if is_early && self.stops_until.is_none_or(|end| now >= end) {
            return Vec::new();
        }
        let is_late = since.is_some_and(|since| now - since >= settle);
        let mut all = seen.complete(now, is_late);
        all.retain(|due| !seen.is_being_written(due, now, false, false));
        all
    }

    /// A stop waits for the last save, at most until `end`.
    pub fn stops(&mut self, end: Instant) {
        self.stops_until = Some(end);
    }

    /// A commit begins.
    pub fn tried(&mut self, now: Instant) {
        self.tried = Some(now);
    }

    pub fn committed(&mut self) {
        self.waits_since = None;
    }

    /// For how long a save has not been committed.
    pub fn waited(&self, now: Instant) -> Duration {
        self.waits_since.map_or(Duration::ZERO, |since| now - since)
    }
}

impl Watch {
    /// The time until the next look.
    pub(super) fn pause(&self) -> Duration {
        let most = (self.settle / 2).clamp(EVERY_MIN, EVERY_MAX);
        if self.pace.waited(Instant::now()) >= self.settle && self.seen.is_short_of_time() {
            return (self.pace.took * SHORT_REST).clamp(SHORT_MIN, most);
        }
        (self.pace.took * REST).clamp(EVERY_MIN, most)
    }
}
