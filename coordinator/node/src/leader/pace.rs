//! When and where the leader takes its steps.
//!
//! A task passes the leader three times, and waking another thread takes longer than a step in a small
//! cluster. So the leader's thread lends its work to the runtime while steps are short, and takes it back
//! when they may delay other work. The order of the messages stays the same.
//!
//! In a large cluster a tick can be long, and a renewal would wait for three of them. There, leases are served
//! between the ticks, which get only a share of the time.

use super::thread::{SideEffects, Thread, ToLeader, Up};
use muster_model::command::{Report, ReportKind};
use muster_proto::supervise;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Notify;

/// Maximum number of inputs that are processed before the next tick.
const BURST: usize = 4096;
/// How long reports of starts wait for other commands, with which they then share a log entry. Nothing else
/// waits: an end causes a tick at once.
const STARTS_WAIT: Duration = Duration::from_millis(2);
/// A burst that takes longer does not belong in the runtime.
const SLOW: Duration = Duration::from_millis(5);
/// How long the thread keeps its work after a slow burst.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// The longest pause after a tick, so that timers stay close to their time.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The leader with its messages.
pub(super) struct Pace<H> {
    thread: Thread<H>,
    receiver: Receiver<ToLeader>,
    /// When the next tick is due.
    due: Instant,
    /// Until then, the runtime gets no work.
    kept_until: Instant,
    /// Until then, only leases are served.
    paused_until: Instant,
}

impl<H: SideEffects> Pace<H> {
    pub fn new(thread: Thread<H>, receiver: Receiver<ToLeader>) -> Self {
        let now = Instant::now();
        Self { thread, receiver, due: now, kept_until: now, paused_until: now }
    }

    /// Runs on the leader's thread until the leader stops. `arrived` is notified after each message.
    pub fn run(mut self, runtime: &Handle, arrived: &Arc<Notify>) {
        loop {
            if self.is_light() {
                let lent = runtime.spawn(supervise::vital("leader", self.run_in_runtime(arrived.clone())));
                let Ok(Some(back)) = runtime.block_on(lent) else { return };
                self = back;
            }
            // There are no ticks while another member leads.
            let first = if self.thread.leads() {
                self.receiver.recv_timeout(self.due.saturating_duration_since(Instant::now()))
            } else {
                self.receiver.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };
            if matches!(first, Err(RecvTimeoutError::Disconnected)) || !self.burst(first.ok(), false) {
                return;
            }
        }
    }

    /// Runs while the work is light. `None` if the leader has stopped.
    async fn run_in_runtime(mut self, arrived: Arc<Notify>) -> Option<Self> {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            if !self.burst(None, true) {
                return None;
            }
            if !self.is_light() {
                return Some(self);
            }
            // Moving the timer may wake another thread, so it stays if it is early, or only a little late.
            let wait = self.due.saturating_duration_since(Instant::now());
            let due = tokio::time::Instant::now() + wait;
            if timer.is_elapsed() || due + STARTS_WAIT < timer.deadline() {
                timer.as_mut().reset(due);
            }
            tokio::select! {
                biased;
                () = arrived.notified() => tokio::task::coop::consume_budget().await,
                () = &mut timer => {}
            }
        }
    }

    fn is_light(&self) -> bool {
        self.thread.leads() && self.thread.is_small() && Instant::now() >= self.kept_until
    }

    /// Processes the waiting messages, and lets the core decide if that is due. False if the leader has stopped.
    fn burst(&mut self, mut first: Option<ToLeader>, is_in_runtime: bool) -> bool {
        let begun = Instant::now();
        let mut taken = 0;
        while taken < BURST {
            let message = match first.take().map_or_else(|| self.receiver.try_recv(), Ok) {
                Ok(ToLeader::Stop) | Err(TryRecvError::Disconnected) => return false,
                Err(TryRecvError::Empty) => break,
                Ok(message) => message,
            };
            self.due = self.due.min(begun + patience(&message, self.thread.workers()));
            let is_elected = matches!(message, ToLeader::Elected { .. });
            taken += self.thread.take(message);
            if is_elected {
                self.paused_until = Instant::now() + pause_after_election(self.thread.workers());
            }
        }
        // The first plan for a large submission is already left to the thread.
        let may_decide = self.thread.leads() && (!is_in_runtime || self.thread.is_small());
        if may_decide && self.due <= Instant::now() {
            self.decide();
        }
        if taken >= BURST || begun.elapsed() > SLOW {
            self.kept_until = Instant::now() + KEPT_FOR;
        }
        true
    }

    /// Runs the tick that is due, or postpones it to the end of the pause.
    fn decide(&mut self) {
        let workers = self.thread.workers();
        if is_large(workers) {
            self.thread.serve_leases();
        }
        let begun = Instant::now();
        if begun < self.paused_until {
            self.due = self.paused_until;
            return;
        }
        self.thread.tick();
        let now = Instant::now();
        self.paused_until = now + pause_after(now - begun, workers);
        self.due = now + self.thread.interval();
    }
}

fn is_large(workers: usize) -> bool {
    !gathering(workers).is_zero()
}

/// The time without a tick after one that `took` so long. Messages and leases get two thirds of the thread.
fn pause_after(took: Duration, workers: usize) -> Duration {
    if is_large(workers) { (2 * took).min(PAUSE_MAX) } else { Duration::ZERO }
}

/// The time before the first tick of a term. All leases have been running out since the last leader ended, and
/// the first plans are the longest, because they build the index of the workers.
fn pause_after_election(workers: usize) -> Duration {
    20 * gathering(workers)
}

/// How long the routine messages of so many sessions are gathered. They then share one message between
/// members, and one check of the leadership. That is 2 ms for each full thousand, and at most 50.
pub(crate) fn gathering(sessions: usize) -> Duration {
    Duration::from_millis((sessions as u64 / 1_000 * 2).min(50))
}

/// How long the tick after this message may wait.
fn patience(message: &ToLeader, workers: usize) -> Duration {
    let is_start = |report: &Report| matches!(report.kind, ReportKind::Running);
    let has_only_starts = |(_, up): &(u64, Up)| matches!(up, Up::Reports(all) if all.iter().all(is_start));
    let is_routine = |(_, up): &(u64, Up)| {
        matches!(up, Up::Opened { .. } | Up::Heartbeat { .. } | Up::Vitals(..) | Up::Computing(..))
    };
    match message {
        ToLeader::Up { ups, .. } if ups.iter().all(has_only_starts) => STARTS_WAIT,
        ToLeader::Up { ups, .. } if ups.iter().all(is_routine) => gathering(workers),
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};

    #[test]
    fn long_tick_leaves_time_for_leases_in_a_large_cluster() {
        for (took, workers, pause) in [(100, 999, 0), (100, 1_000, 200), (5_000, 20_000, 500)] {
            assert_eq!(pause_after(Duration::from_millis(took), workers), Duration::from_millis(pause));
        }
    }

    #[test]
    fn election_in_a_large_cluster_is_followed_by_leases_alone() {
        assert_eq!([999, 20_000, 100_000].map(|it| pause_after_election(it).as_millis()), [0, 800, 1_000]);
    }

    #[test]
    fn only_starts_and_the_heartbeats_of_many_wait_for_a_tick() {
        let at = IndexRef::new(JobId(1), TaskNo(0), 0);
        let report = |kind| Up::Reports(vec![Report { token: Token(1), rank: 0, at, kind }]);
        let with_start = |up| ToLeader::Up { line: 1, ups: vec![(1, report(ReportKind::Running)), (2, up)] };
        assert_eq!(patience(&with_start(report(ReportKind::Running)), 1), STARTS_WAIT);
        for up in [report(ReportKind::Storing), Up::Heartbeat { seq: 1, held: Vec::new() }] {
            assert_eq!(patience(&with_start(up), 20_000), Duration::ZERO);
        }
        assert_eq!(patience(&ToLeader::Deposed, 20_000), Duration::ZERO);
        let beat = ToLeader::Up { line: 1, ups: vec![(1, Up::Heartbeat { seq: 1, held: Vec::new() })] };
        assert_eq!([999, 20_000, 100_000].map(|workers| patience(&beat, workers).as_millis()), [0, 40, 50]);
    }
}
