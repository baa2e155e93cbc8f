//! When the next checkpoint of a gang is expected. The ranks cannot see each other's files, but all of them learn of
//! each committed checkpoint at the same time, so they expect the next one at the same time too.

use crate::turn::Turn;

#[derive(Debug, Clone, Default)]
pub(crate) struct Rhythm {
    /// The newest step, and when it was committed.
    last: Option<(u64, u64)>,
    /// The time between the last two commits.
    interval_ms: Option<u64>,
    /// When a stop first began to wait.
    stopped_ms: Option<u64>,
}

impl Rhythm {
    /// The worker can be told of a step more than once.
    pub fn on_committed(&mut self, step: u64, now_ms: u64) {
        if self.last.is_none_or(|(last, _)| step > last) {
            self.interval_ms = self.last.map(|(_, at_ms)| now_ms - at_ms);
            self.last = Some((step, now_ms));
        }
    }

    pub fn on_stop(&mut self, now_ms: u64) {
        self.stopped_ms.get_or_insert(now_ms);
    }

    /// Whether a stop that can wait until `end_ms` should wait for the next commit: there was none since the stop, and
    /// it is due by then. Without two earlier commits, it may come at any time.
    pub fn awaits_next(&self, end_ms: u64, turn: &mut Turn) -> bool {
        match (self.last, self.interval_ms) {
            (Some((_, last_ms)), _) if self.stopped_ms <= Some(last_ms) => false,
            (Some((_, last_ms)), Some(interval_ms)) => {
                let due_ms = last_ms + interval_ms;
                // A program that has skipped a save may have stopped to save.
                due_ms <= end_ms && !turn.is_due(due_ms + interval_ms)
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Now;

    #[test]
    fn next_checkpoint_of_a_gang_is_awaited_if_it_is_due_before_the_end() {
        let at = |ms| Turn { now: Now { ms, wall_ms: 0 }, actions: Vec::new(), wake_ms: None };
        // The times of the commits, of the stop, and of its latest signal.
        for (commits, stop, end, expected) in [
            (&[][..], 5, 125, true),
            (&[10], 15, 135, true),
            (&[10, 70], 75, 195, true),
            (&[10, 70], 75, 120, false),
            (&[10, 70], 140, 200, true),
            (&[10, 70], 200, 320, false),
        ] {
            let mut rhythm = Rhythm::default();
            for (step, ms) in (1..).zip(commits) {
                rhythm.on_committed(step, *ms);
                rhythm.on_committed(step, *ms + 1);
            }
            rhythm.on_stop(stop);
            assert_eq!(rhythm.awaits_next(end, &mut at(stop)), expected, "{commits:?} {stop} {end}");
            // The stop was repeated, and the gang has a newer checkpoint.
            rhythm.on_committed(9, stop + 1);
            rhythm.on_stop(stop + 2);
            assert!(!rhythm.awaits_next(end, &mut at(stop + 2)));
        }
    }
}
