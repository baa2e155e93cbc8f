//! Decides when an attempt gets a signal or is killed, without access to processes. Time is an
//! argument, in milliseconds of the boot-time clock.
//!
//! ```text
//!            Stop: signal ── grace ──┐
//!  running ── deadline − 1 s ────────┼─► SIGTERM ──► SIGKILL of the group, repeated until it is empty
//!            end of the program ─────┘      └ 2 s after a stop, at deadline − 0.5 s for a lease,
//!             without a stop: 0.3 s           1 s after the end of the program
//! ```
//! If the processes that a program has left can write an output, its end counts only after their watch.
//!
//! After an ordered stop, the end of the first process changes nothing: a shell without a handler
//! ends at once, while the program that it started saves.
//!
//! A renewal after the SIGTERM of an expiring lease does not save the attempt. Otherwise, a task
//! that ignores SIGTERM would continue half stopped.

use muster_model::workers::lease::{KILL_BEFORE_MS, TERM_BEFORE_MS};

/// Time between the SIGTERM and the lease deadline, milliseconds.
pub const FENCE_TERM_MS: u64 = TERM_BEFORE_MS;
/// Time between the SIGKILL of the group and the lease deadline, milliseconds.
pub const FENCE_KILL_MS: u64 = KILL_BEFORE_MS;
/// Time between SIGTERM and SIGKILL of an ordered stop, milliseconds.
pub const STOP_KILL_MS: u64 = 2_000;
/// Time between the end of the program and the SIGTERM to the processes that it left, milliseconds.
/// Helpers that clean up end by themselves within a few milliseconds, for example Python's resource
/// tracker, which removes shared memory.
pub const REST_TERM_MS: u64 = 300;
/// Time between the end of the program and the SIGKILL of the processes that it left, milliseconds.
pub const REST_KILL_MS: u64 = 1_000;
/// Time after the first SIGKILL at which a group that is not empty is reported, milliseconds.
pub const UNKILLABLE_MS: u64 = 5_000;

const NEVER: u64 = u64::MAX;

/// An action that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Send SIGTERM to the processes.
    Term,
    /// Send SIGKILL to every process in the group.
    Kill,
    /// Report to the agent that the group does not become empty, and send SIGKILL again.
    Unkillable,
}

/// The stop plan of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    deadline: u64,
    stop_term: u64,
    stop_kill: u64,
    termed: bool,
    /// Time of the first SIGKILL.
    killed_at: Option<u64>,
    next_kill: u64,
    pause: u64,
    reported: bool,
    fenced: bool,
    stopped: bool,
}

impl Plan {
    /// Creates the plan of an attempt whose lease ends at `deadline`.
    #[must_use]
    pub fn new(deadline: u64) -> Self {
        Self {
            deadline,
            stop_term: NEVER,
            stop_kill: NEVER,
            termed: false,
            killed_at: None,
            next_kill: NEVER,
            pause: 1,
            reported: false,
            fenced: false,
            stopped: false,
        }
    }

    /// Extends the lease. Never shortens it.
    pub fn renewed(&mut self, deadline: u64) {
        self.deadline = self.deadline.max(deadline);
    }

    /// Plans an ordered stop whose first signal was sent. A second order can only make the end
    /// earlier.
    pub fn stop(&mut self, now: u64, grace: u64) {
        self.stopped = true;
        self.stop_term = self.stop_term.min(now.saturating_add(grace));
        self.stop_kill = self.stop_kill.min(self.stop_term.saturating_add(STOP_KILL_MS));
    }

    /// Plans an ordered kill.
    pub fn kill(&mut self, now: u64) {
        self.stopped = true;
        self.stop_kill = self.stop_kill.min(now);
    }

    /// Plans a kill without an order, because memory ran out.
    pub fn kill_unordered(&mut self, now: u64) {
        self.stop_kill = self.stop_kill.min(now);
    }

    /// Plans the end of the processes that the first one left. After an ordered stop, they keep its
    /// grace period. Can be called repeatedly.
    pub fn end_rest(&mut self, now: u64) {
        if !self.stopped {
            self.stop_term = self.stop_term.min(now.saturating_add(REST_TERM_MS));
            self.stop_kill = self.stop_kill.min(now.saturating_add(REST_KILL_MS));
        }
    }

    /// Notes that the first signal of a stop without a grace period was SIGTERM, so that it is not
    /// sent again.
    pub fn skip_term(&mut self) {
        self.termed = true;
    }

    /// Whether SIGKILL was sent.
    #[must_use]
    pub fn killed(&self) -> bool {
        self.killed_at.is_some()
    }

    /// The lease deadline.
    #[must_use]
    pub fn deadline(&self) -> u64 {
        self.deadline
    }

    /// Whether a stop or kill was ordered.
    #[must_use]
    pub fn stopped(&self) -> bool {
        self.stopped
    }

    /// Whether the attempt was stopped because of its lease deadline.
    #[must_use]
    pub fn fenced(&self) -> bool {
        self.fenced
    }

    /// Whether the lease's kill is due and no stop was ordered. The watchdog may then have killed
    /// the attempt.
    #[must_use]
    pub fn overdue(&self, now: u64) -> bool {
        !self.stopped && now >= self.deadline.saturating_sub(FENCE_KILL_MS)
    }

    /// Whether the SIGTERM or the kill of the lease is due. Nothing may delay them.
    #[must_use]
    pub fn is_expiring(&self, now: u64) -> bool {
        now >= self.deadline.saturating_sub(FENCE_TERM_MS)
    }

    /// When the caller must call [`Plan::act`] again.
    #[must_use]
    pub fn due(&self) -> u64 {
        if self.killed_at.is_some() {
            return self.next_kill;
        }
        let kill = self.stop_kill.min(self.deadline.saturating_sub(FENCE_KILL_MS));
        if self.termed {
            return kill;
        }
        kill.min(self.stop_term).min(self.deadline.saturating_sub(FENCE_TERM_MS))
    }

    /// Returns the action that is due at `now`. The caller performs it.
    pub fn act(&mut self, now: u64) -> Option<Act> {
        if now < self.due() {
            return None;
        }
        let fence_kill = self.deadline.saturating_sub(FENCE_KILL_MS);
        if let Some(first) = self.killed_at {
            self.pause = (self.pause * 2).min(100);
            self.next_kill = now + self.pause;
            if now >= first + UNKILLABLE_MS && !self.reported {
                self.reported = true;
                return Some(Act::Unkillable);
            }
            return Some(Act::Kill);
        }
        if now >= self.stop_kill.min(fence_kill) {
            self.fenced |= now >= fence_kill && self.stop_kill > now;
            self.killed_at = Some(now);
            self.next_kill = now + self.pause;
            return Some(Act::Kill);
        }
        self.termed = true;
        if now >= self.deadline.saturating_sub(FENCE_TERM_MS) {
            self.fenced |= !self.stopped;
            self.stop_kill = self.stop_kill.min(fence_kill);
        }
        Some(Act::Term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the actions and their times from `now` until none is due up to `to`.
    fn run(plan: &mut Plan, mut now: u64, to: u64) -> Vec<(u64, Act)> {
        let mut done = Vec::new();
        while now <= to {
            match plan.act(now) {
                Some(act) => done.push((now, act)),
                None => now = plan.due(),
            }
        }
        done
    }

    #[test]
    fn lease_expiry_sends_term_then_kill_before_the_deadline() {
        let mut plan = Plan::new(10_000);
        assert_eq!(plan.due(), 9_000);
        assert_eq!(run(&mut plan, 0, 9_500), [(9_000, Act::Term), (9_500, Act::Kill)]);
        assert!(plan.fenced() && !plan.stopped());
    }

    #[test]
    fn lease_renewal_never_shortens_the_deadline() {
        let mut plan = Plan::new(10_000);
        plan.renewed(12_000);
        plan.renewed(8_000);
        assert_eq!(run(&mut plan, 0, 11_500), [(11_000, Act::Term), (11_500, Act::Kill)]);
    }

    #[test]
    fn lease_renewal_after_sigterm_does_not_prevent_the_kill() {
        let mut plan = Plan::new(10_000);
        assert_eq!(plan.act(9_000), Some(Act::Term));
        plan.renewed(20_000);
        assert_eq!(run(&mut plan, 9_001, 9_500), [(9_500, Act::Kill)]);
    }

    #[test]
    fn stop_waits_for_the_grace_period_then_term_then_kill() {
        let mut plan = Plan::new(100_000);
        plan.stop(1_000, 5_000);
        assert_eq!(run(&mut plan, 1_000, 8_000), [(6_000, Act::Term), (8_000, Act::Kill)]);
        assert!(plan.stopped() && !plan.fenced());
    }

    #[test]
    fn stop_repeated_can_only_end_earlier() {
        let mut plan = Plan::new(100_000);
        plan.stop(1_000, 60_000);
        plan.stop(2_000, 0);
        plan.stop(2_000, 90_000);
        assert_eq!(run(&mut plan, 2_000, 4_000), [(2_000, Act::Term), (4_000, Act::Kill)]);
    }

    #[test]
    fn grace_period_is_cut_by_the_lease_deadline() {
        let mut plan = Plan::new(10_000);
        plan.stop(8_000, 60_000);
        assert_eq!(run(&mut plan, 8_000, 9_500), [(9_000, Act::Term), (9_500, Act::Kill)]);
        assert!(plan.stopped());
    }

    #[test]
    fn processes_left_by_a_program_get_time_to_clean_up() {
        let mut plan = Plan::new(100_000);
        plan.end_rest(1_000);
        plan.end_rest(1_200);
        assert_eq!(run(&mut plan, 1_000, 2_000), [(1_300, Act::Term), (2_000, Act::Kill)]);
        assert!(!plan.stopped() && !plan.fenced());
    }

    #[test]
    fn processes_left_after_a_stop_keep_the_grace_period() {
        let mut plan = Plan::new(100_000);
        plan.stop(1_000, 5_000);
        plan.end_rest(1_001);
        assert_eq!(run(&mut plan, 1_001, 8_000), [(6_000, Act::Term), (8_000, Act::Kill)]);
    }

    #[test]
    fn stop_without_grace_sends_sigterm_once() {
        let mut plan = Plan::new(100_000);
        plan.stop(1_000, 0);
        plan.skip_term();
        assert_eq!(run(&mut plan, 1_000, 3_000), [(3_000, Act::Kill)]);
    }

    #[test]
    fn unkillable_group_is_killed_again_and_reported_once() {
        let mut plan = Plan::new(1_000_000);
        plan.kill(100);
        let done = run(&mut plan, 100, 100 + UNKILLABLE_MS + 1_000);
        assert_eq!(done[0], (100, Act::Kill));
        assert_eq!(done.iter().filter(|(_, act)| *act == Act::Unkillable).count(), 1);
        assert!(done.len() < 100, "the pause between two passes grows");
    }
}
