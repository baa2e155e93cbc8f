//! Shares the pauses of one attempt between the copies of its saves and of its results: one at a time, and within one
//! budget. Out of scope: how a program is paused ([`super::pause`]).

use super::pause::Pauser;
use muster_host::attempt_processes::AttemptProcesses;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A program is paused for at most one part in this many of its run time: 2 %.
pub(super) const DELAY_SHARE: u32 = 50;
/// No pause is longer. Peers and health checks wait for the program meanwhile.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(5);
/// What a pause takes besides its work.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(5);

/// What a pause is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    Save,
    /// It gets half of what the next save does not need, because a save without its pause is doubtful.
    Results,
}

/// What holds during a pause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PauseTerms {
    /// The writers go on at this time, also if the work has not ended.
    pub deadline: Instant,
    /// No thread was left alone.
    pub is_whole: bool,
}

/// The result of the work during a pause.
#[derive(Debug)]
pub(crate) struct Paused<T> {
    pub value: T,
    pub took: Duration,
    /// The work has ended after the deadline.
    pub is_late: bool,
}

/// Its clones share the budget, which grows from its creation on.
#[derive(Debug, Clone)]
pub(crate) struct PauseGate(Arc<Pauses>);

#[derive(Debug)]
struct Pauses {
    started: Instant,
    /// Locked during a pause.
    pauser: Mutex<Pauser>,
    budget: Mutex<Budget>,
}

#[derive(Debug)]
struct Budget {
    spent: Duration,
    /// What the next copy of a save probably needs.
    reserved: Duration,
}

impl Default for PauseGate {
    fn default() -> Self {
        Self::since(Instant::now())
    }
}

impl PauseGate {
    /// For a program that has run since then.
    pub fn since(started: Instant) -> Self {
        let budget = Mutex::new(Budget { spent: Duration::ZERO, reserved: PAUSE_MIN });
        Self(Arc::new(Pauses { started, pauser: Mutex::default(), budget }))
    }

    /// The longest pause that the program can have now.
    pub fn allowed(&self, claim: Claim) -> Duration {
        let budget = self.0.budget.lock();
        let left = (self.0.started.elapsed() / DELAY_SHARE).saturating_sub(budget.spent);
        match claim {
            Claim::Save => left.min(PAUSE_MAX),
            Claim::Results => (left.saturating_sub(budget.reserved) / 2).min(PAUSE_MAX),
        }
    }

    /// Keeps this much of the budget from the results.
    pub(super) fn reserve(&self, needed: Duration) {
        self.0.budget.lock().reserved = needed;
    }

    /// Does `work` while the processes `pids` are paused. `None` if the budget is below what is `needed`, or if the
    /// kernel refuses. Waits for the end of another pause.
    pub fn pause<T>(
        &self,
        claim: Claim,
        needed: Duration,
        attempt: &AttemptProcesses,
        pids: Vec<i32>,
        work: impl FnOnce(PauseTerms) -> T,
    ) -> Option<Paused<T>> {
        let pauser = self.0.pauser.lock();
        let allowed = self.allowed(claim);
        if pids.is_empty() || needed.max(PAUSE_MIN) > allowed {
            return None;
        }
        let began = Instant::now();
        // The end of a pause takes a moment too.
        let deadline = began + allowed.saturating_sub(PAUSE_MIN / 5);
        let pause = pauser.begin(attempt, pids, deadline)?;
        let value = work(PauseTerms { deadline, is_whole: pause.is_whole });
        let is_late = Instant::now() >= deadline;
        let took = pause.end().saturating_duration_since(began);
        self.0.budget.lock().spent += took;
        Some(Paused { value, took, is_late })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_budget_of_results_leaves_what_the_save_needs() {
        let gate = PauseGate::since(Instant::now().checked_sub(Duration::from_secs(100)).unwrap());
        gate.clone().reserve(Duration::from_secs(1));
        let tenths = |claim| gate.allowed(claim).as_millis() / 100;
        assert_eq!((tenths(Claim::Save), tenths(Claim::Results)), (20, 5));
        gate.0.budget.lock().spent = Duration::from_millis(1_500);
        assert_eq!((tenths(Claim::Save), tenths(Claim::Results)), (5, 0));
    }
}
