//! What each caller uses: the rate of its calls, its open calls, and the memory of the job files that it
//! sends. The clock is an argument. Out of scope: connections, of which `muster-proto` keeps count.

use super::Limited;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Calls of this time may come at once. With the default rate, a script can submit 10,000 jobs before it
/// is slowed down.
pub const BURST: Duration = Duration::from_secs(5);
/// Calls beyond the rate wait up to this time before they are refused. A client that sends one call after
/// another waits less than a call takes, so it is slowed down, but never refused.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Interval between two log lines about a caller.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// Maximum number of callers that are counted separately. Any machine can be one.
const CALLERS_MAX: usize = 10_000;
/// Minimum interval between two looks for callers that can be forgotten.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// All further callers together.
const OTHERS: &str = "others";
/// The part of each job file that is not counted, so that small ones are never refused.
const JOB_FILE_FREE: usize = 1 << 20;
/// Maximum size of all job files that are being received, in bytes, and of those of one caller. They are
/// in memory until the job is submitted, and one has up to 64 MiB.
const JOB_FILES_MAX: usize = 512 << 20;
const JOB_FILES_OF_CALLER_MAX: usize = 256 << 20;

/// All callers of a member. Times are those since a fixed moment, at least [`BURST`] ago.
#[derive(Debug)]
pub struct Callers {
    rate: u32,
    calls: u32,
    known: HashMap<Arc<str>, Seen>,
    /// Last look for callers that can be forgotten.
    looked: Duration,
    job_files: usize,
}

#[derive(Debug, Default)]
struct Seen {
    /// Until when the calls so far would take at the permitted rate.
    busy_until: Duration,
    open: u32,
    job_files: usize,
    /// Refused calls since the last log line, and its time.
    refused: u64,
    reported: Option<Duration>,
}

impl Seen {
    fn matters(&self, now: Duration) -> bool {
        let is_reported = self.reported.is_some_and(|at| now < at + REPORT_EVERY);
        self.open > 0 || self.job_files > 0 || is_reported || now < self.busy_until + BURST
    }
}

fn counted(job_file: usize) -> usize {
    job_file.saturating_sub(JOB_FILE_FREE)
}

impl Callers {
    #[must_use]
    pub fn new(rate: u32, calls: u32) -> Self {
        Self { rate, calls, known: HashMap::new(), looked: Duration::ZERO, job_files: 0 }
    }

    /// The name under which a caller is counted.
    pub fn name(&mut self, who: &str, now: Duration) -> Arc<str> {
        if let Some((name, _)) = self.known.get_key_value(who) {
            return name.clone();
        }
        if self.known.len() >= CALLERS_MAX && now >= self.looked + LOOK_EVERY {
            self.looked = now;
            self.known.retain(|_, seen| seen.matters(now));
        }
        if self.known.len() >= CALLERS_MAX { OTHERS.into() } else { who.into() }
    }

    /// A call begins. Returns the name for [`Callers::leave`], and how long the call has to wait.
    ///
    /// # Errors
    /// The caller has to repeat the call later.
    pub fn enter(&mut self, who: &str, now: Duration) -> Result<(Arc<str>, Duration), Limited> {
        let (name, rate, calls) = (self.name(who, now), self.rate, self.calls);
        let seen = self.known.entry(name.clone()).or_default();
        if seen.open >= calls {
            return Err(Limited::Calls { who: name, limit: calls });
        }
        let busy_until = seen.busy_until.max(now.saturating_sub(BURST)) + Duration::from_secs(1) / rate;
        let wait = busy_until.saturating_sub(now);
        if wait > WAIT_MAX {
            return Err(Limited::Rate { who: name, limit: rate, retry: wait });
        }
        seen.busy_until = busy_until;
        seen.open += 1;
        Ok((name, wait))
    }

    /// A call ends.
    pub fn leave(&mut self, name: &str) {
        if let Some(seen) = self.known.get_mut(name) {
            seen.open = seen.open.saturating_sub(1);
        }
    }

    /// A job file grows from one size to another. Zero at its end. `name`: that of [`Callers::name`] at its
    /// beginning, because it may be another one later.
    ///
    /// # Errors
    /// The caller, or all of them, send too much at once.
    pub fn receive(&mut self, name: &Arc<str>, from: usize, to: usize) -> Result<(), Limited> {
        let (from, to) = (counted(from), counted(to));
        if from == to {
            return Ok(());
        }
        let seen = self.known.entry(name.clone()).or_default();
        let of_caller = (seen.job_files + to).saturating_sub(from);
        let of_all = (self.job_files + to).saturating_sub(from);
        if to > from && (of_caller > JOB_FILES_OF_CALLER_MAX || of_all > JOB_FILES_MAX) {
            return Err(Limited::JobFiles { who: name.clone() });
        }
        (seen.job_files, self.job_files) = (of_caller, of_all);
        Ok(())
    }

    /// Counts a refused call. Returns the number since the last log line if the next one is due.
    pub fn refused(&mut self, who: &str, now: Duration) -> Option<u64> {
        let name = self.name(who, now);
        let seen = self.known.entry(name).or_default();
        seen.refused += 1;
        if seen.reported.is_some_and(|at| now < at + REPORT_EVERY) {
            return None;
        }
        seen.reported = Some(now);
        Some(std::mem::take(&mut seen.refused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = BURST;

    fn ms(ms: u64) -> Duration {
        START + Duration::from_millis(ms)
    }

    #[test]
    fn rate_limit_slows_down_a_caller_that_waits_for_each_answer() {
        let mut callers = Callers::new(100, 10);
        let mut now = START;
        for call in 0..10_000 {
            let (name, wait) = callers.enter("ann", now).expect("never refused");
            assert_eq!(wait.is_zero(), call < 500, "call {call} waits {wait:?}");
            assert!(wait <= Duration::from_millis(10), "call {call} waits {wait:?}");
            now += wait;
            callers.leave(&name);
        }
        assert_eq!(now, START + Duration::from_secs(95), "500 calls at once, and 100 in each second");
    }

    #[test]
    fn rate_limit_refuses_a_flood_and_no_other_caller() {
        let mut callers = Callers::new(100, 100_000);
        let admitted = (0..10_000).filter(|_| callers.enter("bob", START).is_ok()).count();
        assert_eq!(admitted, 700, "a burst of 5 s, and calls that wait up to 2 s");
        let refused = callers.enter("bob", START).expect_err("refused");
        let retry = Duration::from_millis(2_010);
        assert_eq!(refused, Limited::Rate { who: "bob".into(), limit: 100, retry });
        assert_eq!(callers.enter("ann", START), Ok(("ann".into(), Duration::ZERO)));
        assert!(callers.enter("bob", START + retry).is_ok(), "after the time that the answer names");
    }

    #[test]
    fn open_calls_are_limited_for_each_caller() {
        let mut callers = Callers::new(1_000, 2);
        let first = callers.enter("bob", START).expect("admitted").0;
        assert!(callers.enter("bob", START).is_ok());
        assert_eq!(callers.enter("bob", START), Err(Limited::Calls { who: "bob".into(), limit: 2 }));
        assert!(callers.enter("ann", START).is_ok());
        callers.leave(&first);
        assert!(callers.enter("bob", START).is_ok());
    }

    #[test]
    fn refused_calls_are_logged_once_a_minute() {
        let mut callers = Callers::new(1, 1);
        assert_eq!(callers.refused("bob", START), Some(1));
        assert_eq!([1, 2, 59_999].map(|at| callers.refused("bob", ms(at))), [None; 3]);
        assert_eq!(callers.refused("ann", ms(2)), Some(1));
        assert_eq!(callers.refused("bob", ms(60_000)), Some(4));
    }

    #[test]
    fn callers_without_calls_are_forgotten() {
        let mut callers = Callers::new(100, 10);
        for caller in 0..CALLERS_MAX {
            let (name, _) = callers.enter(&caller.to_string(), START).expect("admitted");
            callers.leave(&name);
        }
        assert_eq!(callers.enter("late", START).expect("admitted").0.as_ref(), OTHERS);
        let later = START + 2 * BURST;
        assert_eq!(callers.enter("late", later).expect("admitted").0.as_ref(), "late");
        assert_eq!(callers.known.len(), 2, "the others and this one");
    }

    #[test]
    fn job_files_in_memory_are_limited_for_each_caller_and_together() {
        let mut callers = Callers::new(100, 10);
        let full = 64 << 20;
        let mut sends = |who: &str, from, to| callers.receive(&who.into(), from, to).is_ok();
        // Each file has 63 MiB that count.
        assert_eq!([(); 5].map(|()| sends("bob", 0, full)), [true, true, true, true, false]);
        assert!(sends("bob", 0, JOB_FILE_FREE), "a small file");
        assert_eq!([(); 4].map(|()| sends("ann", 0, full)), [true; 4]);
        assert!(!sends("eva", 0, full), "too much together");
        assert!(sends("bob", full, 0) && sends("eva", 0, full));
    }

    #[test]
    fn job_file_is_no_longer_counted_after_its_end() {
        let mut callers = Callers::new(100, 10);
        for caller in 0..CALLERS_MAX {
            let (name, _) = callers.enter(&caller.to_string(), START).expect("admitted");
            callers.leave(&name);
        }
        let (name, full) = (callers.name("late", START), 64 << 20);
        assert!(callers.receive(&name, 0, full).is_ok());
        assert_eq!(callers.name("late", START + 2 * BURST).as_ref(), "late", "it now counts for itself");
        assert!(callers.receive(&name, full, 0).is_ok());
        assert_eq!((callers.job_files, callers.known[OTHERS].job_files), (0, 0));
    }
}
