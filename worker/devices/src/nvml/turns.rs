//! Whose turn it is to be read, and which GPU blocks the driver. It uses neither a clock nor the
//! library.
//!
//! ```text
//!  waiting ── take ──► being read ── finish ──► waiting
//!                          │ longer than the deadline
//!                          ▼
//!                        late: another thread reads the other GPUs
//! ```
//! One thread reads the GPUs one after another, so a call that does not return names its GPU. The
//! calls for the other GPUs can then wait for a lock of the driver. Such a GPU only counts as
//! blocked if the driver has answered for another one in the meantime.

use std::time::{Duration, Instant};

/// The GPUs by number.
#[derive(Debug, Default)]
pub struct Turns {
    gpus: Vec<Turn>,
    /// Number of threads that read GPUs in time.
    readers: usize,
    /// When the last blocked GPU answered. Others may have waited for it until then.
    released: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct Turn {
    /// Start of the current reading.
    since: Option<Instant>,
    /// Start of the last finished reading.
    read: Option<Instant>,
    /// When the next reading is due. `None` if the GPU was never read.
    due: Option<Instant>,
    /// The next reading is requested, and due at once.
    is_wanted: bool,
    /// The current reading takes too long.
    is_late: bool,
    /// The GPU blocks the driver.
    is_blocked: bool,
}

impl Turns {
    /// Creates the turns of this many GPUs.
    pub fn new(gpus: usize) -> Self {
        Self { gpus: vec![Turn::default(); gpus], ..Self::default() }
    }

    /// Requests a reading of the GPU as soon as possible.
    pub fn want(&mut self, gpu: usize) {
        if let Some(turn) = self.gpus.get_mut(gpu) {
            turn.is_wanted = true;
        }
    }

    /// Begins the reading that is due first.
    ///
    /// # Errors
    /// No reading is due. The value is the time until the next one, and `None` if all GPUs are
    /// being read.
    pub fn take(&mut self, now: Instant) -> Result<usize, Option<Duration>> {
        let waiting = self.gpus.iter_mut().enumerate().filter(|(_, turn)| turn.since.is_none());
        let Some((gpu, turn)) = waiting.min_by_key(|(_, turn)| (!turn.is_wanted, turn.due)) else {
            return Err(None);
        };
        let wait = turn.due.map(|due| due.saturating_duration_since(now)).unwrap_or_default();
        if !turn.is_wanted && !wait.is_zero() {
            return Err(Some(wait));
        }
        (turn.since, turn.is_wanted) = (Some(now), false);
        Ok(gpu)
    }

    /// Ends a reading. Returns its start, and whether another thread has replaced the one that
    /// read.
    pub fn finish(&mut self, gpu: usize, now: Instant, period: Duration) -> (Instant, bool) {
        let Some(turn) = self.gpus.get_mut(gpu) else { return (now, false) };
        let since = turn.since.take().unwrap_or(now);
        (turn.read, turn.due) = (Some(since), Some(now + period));
        if std::mem::take(&mut turn.is_blocked) {
            self.released = Some(now);
        }
        (since, std::mem::take(&mut turn.is_late))
    }

    /// Finds the readings that take longer than `deadline`. Returns the GPUs that block the driver
    /// from now on.
    pub fn check(&mut self, now: Instant, deadline: Duration) -> Vec<usize> {
        let mut blocked = Vec::new();
        for gpu in 0..self.gpus.len() {
            let is_only = !self.gpus.iter().any(|turn| turn.is_blocked);
            let Some(since) = self.gpus[gpu].since.filter(|since| now - *since > deadline) else { continue };
            let others_answer = self.gpus.iter().any(|turn| turn.read.is_some_and(|read| read > since));
            let turn = &mut self.gpus[gpu];
            if !std::mem::replace(&mut turn.is_late, true) {
                self.readers = self.readers.saturating_sub(1);
            }
            // The driver answers for others, or it can answer since the blocked GPU has.
            let alone = self.released.map_or(since, |at| at.max(since));
            if !turn.is_blocked && (others_answer || is_only && now - alone > deadline) {
                turn.is_blocked = true;
                blocked.push(gpu);
            }
        }
        blocked
    }

    /// Adds a reader if there is none and a GPU waits. Returns whether the caller must start it.
    pub fn add_reader(&mut self) -> bool {
        let is_missing = self.readers == 0 && self.gpus.iter().any(|turn| turn.since.is_none());
        self.readers += usize::from(is_missing);
        is_missing
    }

    /// How long the GPU has blocked the driver. `None` if it does not.
    pub fn blocked_for(&self, gpu: usize, now: Instant) -> Option<Duration> {
        let turn = self.gpus.get(gpu).filter(|turn| turn.is_blocked)?;
        turn.since.map(|since| now - since)
    }

    /// Whether another GPU blocks the driver, so that this one may not be readable.
    pub fn waits_for_another(&self, gpu: usize) -> bool {
        self.gpus.iter().enumerate().any(|(other, turn)| other != gpu && turn.is_blocked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(2);
    const DEADLINE: Duration = Duration::from_secs(10);

    /// Turns of three GPUs with a reader that has read all of them once, and the time.
    fn read() -> (Turns, Instant) {
        let (mut turns, start) = (Turns::new(3), Instant::now());
        assert!(turns.add_reader() && !turns.add_reader());
        for gpu in 0..3 {
            assert_eq!(turns.take(start), Ok(gpu));
            assert_eq!(turns.finish(gpu, start, PERIOD), (start, false));
        }
        (turns, start)
    }

    fn at(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn gpu_readings_are_due_after_a_period_or_on_request() {
        let (mut turns, start) = read();
        assert_eq!(turns.take(start), Err(Some(PERIOD)));
        turns.want(2);
        assert_eq!(turns.take(start), Ok(2));
        assert_eq!(turns.take(at(start, 2)), Ok(0));
        assert_eq!(turns.take(at(start, 2)), Ok(1));
        assert_eq!(turns.take(at(start, 2)), Err(None));
    }

    #[test]
    fn blocked_gpu_is_replaced_by_the_others() {
        let (mut turns, start) = read();
        assert_eq!(turns.take(at(start, 2)), Ok(0));
        assert_eq!(turns.check(at(start, 12), DEADLINE), [0; 0]);
        assert_eq!(turns.check(at(start, 13), DEADLINE), [0]);
        assert_eq!(turns.check(at(start, 14), DEADLINE), [0; 0], "reported once");
        assert_eq!(turns.blocked_for(0, at(start, 14)), Some(Duration::from_secs(12)));
        assert!(turns.waits_for_another(1) && !turns.waits_for_another(0));
        // Another thread reads the others.
        assert!(turns.add_reader() && !turns.add_reader());
        assert_eq!(turns.take(at(start, 14)), Ok(1));
        assert_eq!(turns.finish(1, at(start, 14), PERIOD), (at(start, 14), false));
        // The thread that was blocked ends.
        assert_eq!(turns.finish(0, at(start, 40), PERIOD), (at(start, 2), true));
        assert_eq!(turns.blocked_for(0, at(start, 40)), None);
        assert!(!turns.add_reader());
    }

    #[test]
    fn gpu_that_waits_for_a_blocked_one_does_not_count_as_blocked() {
        let (mut turns, start) = read();
        assert_eq!(turns.take(at(start, 2)), Ok(0));
        assert_eq!(turns.check(at(start, 13), DEADLINE), [0]);
        assert!(turns.add_reader());
        assert_eq!(turns.take(at(start, 13)), Ok(1));
        // The driver holds a lock: no call returns until the first one does.
        assert_eq!(turns.check(at(start, 30), DEADLINE), [0; 0]);
        turns.finish(0, at(start, 40), PERIOD);
        assert_eq!(turns.check(at(start, 45), DEADLINE), [0; 0], "it may answer now");
        assert_eq!(turns.check(at(start, 51), DEADLINE), [1]);
    }

    #[test]
    fn second_blocked_gpu_is_found_while_the_others_answer() {
        let (mut turns, start) = read();
        assert_eq!(turns.take(at(start, 2)), Ok(0));
        assert_eq!(turns.check(at(start, 13), DEADLINE), [0]);
        assert!(turns.add_reader());
        assert_eq!(turns.take(at(start, 13)), Ok(1));
        assert_eq!(turns.check(at(start, 24), DEADLINE), [0; 0]);
        assert!(turns.add_reader(), "the third GPU still has to be read");
        assert_eq!(turns.take(at(start, 24)), Ok(2));
        turns.finish(2, at(start, 24), PERIOD);
        assert_eq!(turns.check(at(start, 25), DEADLINE), [1]);
    }
}
