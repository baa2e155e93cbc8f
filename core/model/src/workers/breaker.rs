//! Circuit breakers for workers and commands: after repeated failures nothing is placed for a
//! while, then one attempt is the probe.
//!
//! closed → open → (wait expires) half-open: one probe → closed, or open for twice as long.
//!
//! The number of *different* counterparts decides, not the number of failures alone: a worker opens
//! when three different commands failed fast on it, a command when it failed fast on three
//! different workers. A command whose tasks have attempts left stays closed, because it may need
//! them.
//!
//! Most failures are the users' own, so a failed command is only a suspicion against its worker. It
//! counts once the command works on another worker ([`Failure::Suspected`]). Before cluster version
//! 2, each fast failure counted.

use crate::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use crate::jobs::cause_kind::{Blame, Unstarted};
use crate::time::{Stamp, Tick};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A failure is fast if the attempt ran for less than this, ms: it most likely never started its
/// work.
pub const FAST_MS: u64 = 10_000;
/// Age at which a failure is dropped, ms.
pub const WINDOW_MS: u64 = 600_000;
/// Number of different commands that failed fast on a worker, or of different workers where a
/// command failed fast, that opens the breaker.
pub const DIFFERENT_MAX: usize = 3;
/// Number of failures on a worker that opens its breaker if their commands work on other workers.
/// Higher than for faults of the machine, because a program that sometimes fails looks the same.
pub const TASKS_MAX: usize = 6;
/// Number of fast failures since the last success from which the scheduler prefers other workers.
/// The next attempt of the same task then shows whether the machine is the cause.
pub const SUSPECT_MIN: usize = 2;
/// Minimum number of failures that opens a command's breaker, because an array may have a few bad
/// indices.
pub const COMMAND_FAILURES_MAX: usize = 6;
/// Losses of a worker within the window that open its breaker. A link that fails once an hour stays
/// below it.
pub const LOSSES_MAX: usize = 4;
/// Duration of the first opening, ms. Each failed probe doubles it, up to the maximum.
pub const OPEN_FIRST_MS: u64 = 30_000;
/// Maximum duration for a worker, ms. Long, because other workers take over its work.
pub const WORKER_OPEN_LAST_MS: u64 = 1_800_000;
/// Maximum duration for a command, ms. Short, because nothing else does its work, and users wait
/// for its result.
pub const COMMAND_OPEN_LAST_MS: u64 = 60_000;
/// Maximum number of stored failures: above every threshold, and small enough for a row.
const FAILURES_KEPT: usize = 16;

/// The worker or command that a breaker belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum BreakerKey {
    Worker(WorkerId),
    /// The first eight bytes of the digest of queue, job name, command and workdir.
    Command(u64),
}

/// A failure that counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Failure {
    /// A fast failure. `other` is the command in a worker's breaker, and the worker in a command's
    /// breaker.
    Fast { tick: Tick, other: u64 },
    /// The worker was lost.
    Lost { tick: Tick },
    /// A fast failure on a worker that the command itself may have caused. It does not count until
    /// the command has worked on another worker.
    Suspected { tick: Tick, command: u64, at: IndexRef, works_elsewhere: bool, cause: Unstarted },
    /// Like [`Self::Fast`], with its cause.
    Explained { tick: Tick, other: u64, cause: String },
}

impl Failure {
    /// When the failure happened.
    #[must_use]
    pub fn tick(&self) -> Tick {
        match self {
            Self::Fast { tick, .. }
            | Self::Lost { tick }
            | Self::Suspected { tick, .. }
            | Self::Explained { tick, .. } => *tick,
        }
    }

    /// The command or worker with which a failure counts that needs no proof.
    #[must_use]
    pub fn other(&self) -> Option<u64> {
        match self {
            Self::Fast { other, .. } | Self::Explained { other, .. } => Some(*other),
            Self::Lost { .. } | Self::Suspected { .. } => None,
        }
    }
}

/// Whether attempts may be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    Closed,
    /// Nothing is placed before this tick.
    Open(Tick),
    /// One attempt may be placed as a probe.
    HalfOpen,
    /// The probe is running.
    Probing(Token),
}

impl Gate {
    /// Whether one more attempt may be placed.
    #[must_use]
    pub fn lets_pass(self) -> bool {
        matches!(self, Self::Closed | Self::HalfOpen)
    }
}

/// The durable row of a breaker. It does not exist while there are no failures.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Breaker {
    /// The failures, oldest first.
    pub failures: Vec<Failure>,
    pub open_until: Option<Tick>,
    /// How many times in a row the breaker opened.
    pub opened: u32,
    pub probe: Option<Token>,
    /// When and why the breaker last opened. For display.
    pub since: Stamp,
    pub reason: String,
}

impl Breaker {
    /// Whether attempts may be placed at `now`.
    #[must_use]
    pub fn gate(&self, now: Tick) -> Gate {
        match (self.open_until, self.probe) {
            (None, _) => Gate::Closed,
            (Some(_), Some(token)) => Gate::Probing(token),
            (Some(until), None) if now < until => Gate::Open(until),
            (Some(_), None) => Gate::HalfOpen,
        }
    }

    /// Records a failure. Returns whether the breaker opened, which `may_open` can prevent.
    pub fn failed(&mut self, key: BreakerKey, failure: Failure, at: Stamp, may_open: bool) -> bool {
        self.failures.retain(|f| at.tick.since(f.tick()) < WINDOW_MS);
        if self.failures.len() >= FAILURES_KEPT {
            // A worker can fail tasks faster than others show that these work. The oldest failures
            // wait for that, and the newest ones are kept for what already runs elsewhere.
            let is_suspected = matches!(failure, Failure::Suspected { .. });
            self.failures.remove(if is_suspected { FAILURES_KEPT / 2 } else { 0 });
        }
        self.failures.push(failure);
        let Some(reason) = self.verdict(key).filter(|_| may_open && self.open_until.is_none()) else {
            return false;
        };
        self.open(key, at, reason);
        true
    }

    /// Positions of the suspected failures that count because their command works on another worker.
    /// With `task`, its first attempt worked there, and each of its failures counts. Otherwise, only
    /// one failure of the command does, because a program that fails at first and then works looks
    /// the same. The same holds for errors of a container engine. A missing image or mount never counts.
    #[must_use]
    pub fn proved(&self, command: u64, task: Option<(JobId, TaskNo)>) -> Vec<usize> {
        let (mut of_task, mut other, mut is_counted) = (Vec::new(), None, false);
        for (position, failure) in self.failures.iter().enumerate() {
            match failure {
                Failure::Suspected { command: of, cause, .. }
                    if *of != command || cause.kind.meaning().blame == Blame::Needs => {}
                Failure::Suspected { works_elsewhere: true, .. } => is_counted = true,
                Failure::Suspected { at, cause, .. }
                    if task == Some((at.job, at.task)) && cause.kind.meaning().blame != Blame::Engine =>
                {
                    of_task.push(position);
                }
                Failure::Suspected { .. } => other = other.or(Some(position)),
                Failure::Fast { .. } | Failure::Lost { .. } | Failure::Explained { .. } => {}
            }
        }
        if of_task.is_empty() && !is_counted {
            of_task.extend(other);
        }
        of_task
    }

    /// Counts the suspected failures at these positions. Only the next failure opens the breaker, so
    /// a worker that works by then is not paused for its past.
    pub fn count(&mut self, positions: &[usize]) {
        for position in positions {
            if let Some(Failure::Suspected { works_elsewhere, .. }) = self.failures.get_mut(*position) {
                *works_elsewhere = true;
            }
        }
    }

    /// Closes the breaker and keeps its failures, so that the next one may open it again.
    pub fn close(&mut self) {
        self.open_until = None;
        self.probe = None;
    }

    /// Whether a closed breaker has enough fast failures for the scheduler to prefer other workers.
    /// An open one already limits what is placed.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        let fast = self.failures.iter().filter(|f| !matches!(f, Failure::Lost { .. })).count();
        self.open_until.is_none() && fast >= SUSPECT_MIN
    }

    /// The probe failed: the breaker opens again, for twice as long.
    pub fn probe_failed(&mut self, key: BreakerKey, at: Stamp) {
        let reason = std::mem::take(&mut self.reason);
        self.open(key, at, reason);
    }

    fn open(&mut self, key: BreakerKey, at: Stamp, reason: String) {
        let last = match key {
            BreakerKey::Worker(_) => WORKER_OPEN_LAST_MS,
            BreakerKey::Command(_) => COMMAND_OPEN_LAST_MS,
        };
        let wait = OPEN_FIRST_MS.saturating_mul(1 << self.opened.min(16)).min(last);
        self.opened += 1;
        self.probe = None;
        self.open_until = Some(at.tick.plus(wait));
        self.since = at;
        self.reason = reason;
    }

    /// The reason to open the breaker. `None` if it stays closed.
    fn verdict(&self, key: BreakerKey) -> Option<String> {
        let mut others: Vec<u64> = Vec::new();
        let (mut fast, mut losses) = (0, 0);
        let mut proved: Vec<IndexRef> = Vec::new();
        for failure in &self.failures {
            match failure {
                Failure::Fast { other, .. } | Failure::Explained { other, .. } => {
                    fast += 1;
                    others.push(*other);
                }
                Failure::Lost { .. } => losses += 1,
                Failure::Suspected { at, works_elsewhere: true, .. } => proved.push(*at),
                Failure::Suspected { .. } => {}
            }
        }
        others.sort_unstable();
        others.dedup();
        proved.sort_unstable();
        proved.dedup();
        let minutes = WINDOW_MS / 60_000;
        let cause = self.main_cause();
        match key {
            BreakerKey::Worker(_) if losses >= LOSSES_MAX => {
                Some(format!("the worker was lost {losses} times within {minutes} min"))
            }
            BreakerKey::Worker(_) if !proved.is_empty() && fast + proved.len() >= TASKS_MAX => Some(format!(
                "{} tasks failed on the worker within {} s of their start, but their commands work on \
                 other workers{cause}",
                fast + proved.len(),
                FAST_MS / 1000
            )),
            BreakerKey::Worker(_) if others.len() >= DIFFERENT_MAX => Some(format!(
                "{} different commands failed on the worker within {} s of their start, and none \
                 succeeded{cause}",
                others.len(),
                FAST_MS / 1000
            )),
            BreakerKey::Command(_) if others.len() >= DIFFERENT_MAX && fast >= COMMAND_FAILURES_MAX => {
                Some(format!(
                    "the command failed {fast} times on {} workers within {} s of its start, and never \
                     succeeded{cause}",
                    others.len(),
                    FAST_MS / 1000
                ))
            }
            _ => None,
        }
    }

    /// The most frequent cause of the failures that count, as the end of a reason. Empty if none is known.
    fn main_cause(&self) -> String {
        let causes = self.failures.iter().filter_map(|failure| match failure {
            Failure::Suspected { cause: Unstarted { detail: cause, .. }, works_elsewhere: true, .. }
            | Failure::Explained { cause, .. } => Some(cause.as_str()),
            _ => None,
        });
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        causes.for_each(|cause| *counts.entry(cause).or_default() += 1);
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        most.map_or_else(String::new, |(cause, _)| format!("; most frequent cause: {cause}"))
    }

    /// Whether the breaker is closed and all its failures are too old to count, so that its row can
    /// be removed.
    #[must_use]
    pub fn is_stale(&self, now: Tick) -> bool {
        self.open_until.is_none() && self.failures.iter().all(|f| now.since(f.tick()) >= WINDOW_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Wall;

    const WORKER: BreakerKey = BreakerKey::Worker(WorkerId(1));
    const COMMAND: BreakerKey = BreakerKey::Command(7);

    fn stamp(tick: u64) -> Stamp {
        Stamp { wall: Wall(0), tick: Tick(tick) }
    }

    /// A breaker after fast failures with `others`, one second apart, and its gate right after the
    /// last one.
    fn after(key: BreakerKey, others: &[u64]) -> (Breaker, Gate) {
        let mut breaker = Breaker::default();
        for (n, other) in others.iter().enumerate() {
            let at = stamp(n as u64 * 1_000);
            breaker.failed(key, Failure::Fast { tick: at.tick, other: *other }, at, true);
        }
        let gate = breaker.gate(Tick(others.len().saturating_sub(1) as u64 * 1_000));
        (breaker, gate)
    }

    #[test]
    fn breaker_opens_after_failures_with_different_others() {
        assert_eq!(after(WORKER, &[5; 12]).1, Gate::Closed);
        assert_eq!(after(WORKER, &[5, 6, 5]).1, Gate::Closed);
        assert_eq!(after(WORKER, &[5, 6, 7]).1, Gate::Open(Tick(2_000 + OPEN_FIRST_MS)));
        assert_eq!(after(COMMAND, &[1; 12]).1, Gate::Closed);
        assert_eq!(after(COMMAND, &[1, 2, 3]).1, Gate::Closed);
        assert_eq!(after(COMMAND, &[1, 2, 3, 1, 2, 3]).1, Gate::Open(Tick(5_000 + OPEN_FIRST_MS)));
    }

    /// A breaker with a suspected failure of each of these commands and jobs, at index 0, 1 …
    fn suspected(tasks: &[(u64, u64)]) -> Breaker {
        let mut breaker = Breaker::default();
        for (n, (command, job)) in (0..).zip(tasks) {
            let at = IndexRef::new(JobId(*job), TaskNo(0), n);
            let tick = Tick(u64::from(n));
            let cause = "exit code 1".to_owned();
            let failure = Failure::Suspected {
                tick,
                command: *command,
                at,
                works_elsewhere: false,
                cause: Unstarted::of_message(&cause),
            };
            assert!(!breaker.failed(WORKER, failure, stamp(tick.0), true));
        }
        breaker
    }

    #[test]
    fn breaker_counts_suspected_failures_by_the_strength_of_the_proof() {
        let mut breaker = suspected(&[(7, 1), (7, 1), (7, 2), (8, 3)]);
        let first = |job| Some((JobId(job), TaskNo(0)));
        assert_eq!(breaker.proved(7, None), [0]);
        assert_eq!(breaker.proved(7, first(1)), [0, 1]);
        assert_eq!(breaker.proved(7, first(9)), [0]);
        assert_eq!(breaker.proved(9, first(1)), [0; 0]);
        breaker.count(&[0]);
        assert_eq!((breaker.proved(7, None), breaker.proved(7, first(2))), (vec![], vec![2]));
    }

    #[test]
    fn breaker_opens_at_the_next_failure_after_the_proof() {
        let mut breaker = suspected(&[(7, 1); 6]);
        assert!(breaker.is_suspect());
        breaker.count(&breaker.proved(7, Some((JobId(1), TaskNo(0)))));
        assert_eq!(breaker.gate(Tick(6)), Gate::Closed);
        let failure = Failure::Fast { tick: Tick(6), other: 7 };
        assert!(!breaker.clone().failed(WORKER, failure.clone(), stamp(6), false));
        assert!(breaker.failed(WORKER, failure, stamp(6), true));
        assert_eq!(
            breaker.reason,
            "7 tasks failed on the worker within 10 s of their start, but their commands work on other \
             workers; most frequent cause: exit code 1"
        );
        assert!(!breaker.is_suspect());
        breaker.close();
        assert_eq!((breaker.gate(Tick(6)), breaker.is_suspect()), (Gate::Closed, true));
    }

    #[test]
    fn breaker_names_the_most_frequent_cause() {
        let mut breaker = Breaker::default();
        for (n, cause) in (0..).zip(["exit code 1", "No space left on device", "No space left on device"]) {
            let failure = Failure::Explained { tick: Tick(n), other: n, cause: cause.to_owned() };
            assert_eq!(breaker.failed(WORKER, failure, stamp(n), true), n == 2);
        }
        assert_eq!(
            breaker.reason,
            "3 different commands failed on the worker within 10 s of their start, and none succeeded; most \
             frequent cause: No space left on device"
        );
    }

    #[test]
    fn breaker_keeps_the_oldest_suspected_failures_for_a_late_proof() {
        let tasks: Vec<(u64, u64)> = (0..40).map(|n| (n, n)).collect();
        let breaker = suspected(&tasks);
        assert_eq!(breaker.failures.len(), FAILURES_KEPT);
        let is_kept = |command| !breaker.proved(command, None).is_empty();
        assert_eq!([0, 7, 20, 39].map(is_kept), [true, true, false, true]);
    }

    #[test]
    fn breaker_drops_old_failures() {
        let mut breaker = Breaker::default();
        for n in 0..8 {
            let at = stamp(n * (WINDOW_MS / 2));
            let failure = Failure::Fast { tick: at.tick, other: n };
            assert!(!breaker.failed(WORKER, failure, at, true), "{n}");
        }
        assert!(!breaker.is_stale(Tick(8 * (WINDOW_MS / 2))));
        assert!(breaker.is_stale(Tick(9 * (WINDOW_MS / 2))));
    }

    #[test]
    fn breaker_opens_after_repeated_worker_losses() {
        let mut breaker = Breaker::default();
        let mut lost = |n, may| breaker.failed(WORKER, Failure::Lost { tick: Tick(n) }, stamp(n), may);
        assert_eq!([0, 1, 2].map(|n| lost(n, true)), [false; 3]);
        assert_eq!([lost(3, false), lost(4, true)], [false, true]);
        assert_eq!(breaker.reason, "the worker was lost 5 times within 10 min");
    }

    #[test]
    fn breaker_allows_one_probe_and_doubles_the_wait() {
        let (mut breaker, _) = after(WORKER, &[5, 6, 7]);
        let due = 2_000 + OPEN_FIRST_MS;
        assert_eq!(breaker.gate(Tick(due)), Gate::HalfOpen);
        breaker.probe = Some(Token(9));
        assert_eq!(breaker.gate(Tick(due)), Gate::Probing(Token(9)));
        breaker.probe_failed(WORKER, stamp(due));
        assert_eq!(breaker.gate(Tick(due)), Gate::Open(Tick(due + 2 * OPEN_FIRST_MS)));
        for (key, last) in [(WORKER, WORKER_OPEN_LAST_MS), (BreakerKey::Command(1), COMMAND_OPEN_LAST_MS)] {
            let mut breaker = breaker.clone();
            for _ in 0..40 {
                breaker.probe_failed(key, stamp(due));
            }
            assert_eq!(breaker.gate(Tick(due)), Gate::Open(Tick(due + last)));
        }
    }
}
