//! When the next checkpoint of a gang is expected. The ranks cannot see each other's files, but all
//! of them learn of each committed checkpoint at the same time, so they expect the next one at the
//! same time too.

use std::time::Duration;
use tokio::time::Instant;

/// The commits of an attempt so far.
#[derive(Debug, Default)]
pub(crate) struct Rhythm {
    /// The newest step, and when it was committed.
    last: Option<(u64, Instant)>,
    /// The time between the last two commits.
    interval: Option<Duration>,
    /// When a stop began to wait.
    stopped: Option<Instant>,
}

impl Rhythm {
    /// Records a committed step. The worker can be told of it more than once.
    pub fn committed(&mut self, step: u64, now: Instant) {
        match self.last {
            Some((last, _)) if step <= last => {}
            before => {
                self.interval = before.map(|(_, at)| now - at);
                self.last = Some((step, now));
            }
        }
    }

    /// A stop begins to wait. Further calls have no effect.
    pub fn stop(&mut self, now: Instant) {
        self.stopped.get_or_insert(now);
    }

    /// Whether a stop that can wait until `end` should wait for the next commit: there was none
    /// since the stop, and it is due by then. Without two earlier commits, it may come at any time.
    pub fn is_awaited(&self, now: Instant, end: Instant) -> bool {
        match (self.last, self.interval) {
            (Some((_, last)), _) if self.stopped <= Some(last) => false,
            (Some((_, last)), Some(interval)) => {
                let due = last + interval;
                // A program that has skipped a save may have stopped to save.
                due <= end && now < due + interval
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_checkpoint_of_a_gang_is_awaited_if_it_is_due_before_the_end() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        // The seconds of the commits, of the stop, and of its latest signal.
        for (commits, stop, end, expected) in [
            (&[][..], 5, 125, true),
            (&[10], 15, 135, true),
            (&[10, 70], 75, 195, true),
            (&[10, 70], 75, 120, false),
            (&[10, 70], 140, 200, true),
            (&[10, 70], 200, 320, false),
        ] {
            let mut rhythm = Rhythm::default();
            for (step, second) in (1..).zip(commits) {
                rhythm.committed(step, at(*second));
                rhythm.committed(step, at(*second + 1));
            }
            rhythm.stop(at(stop));
            assert_eq!(rhythm.is_awaited(at(stop), at(end)), expected, "{commits:?} {stop} {end}");
            // The stop was repeated, and the gang has a newer checkpoint.
            rhythm.committed(9, at(stop + 1));
            rhythm.stop(at(stop + 2));
            assert!(!rhythm.is_awaited(at(stop + 2), at(end)));
        }
    }
}
