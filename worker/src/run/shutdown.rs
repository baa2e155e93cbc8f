//! The effect of a preemption notice on the agent's own process. It decides when all tasks count as
//! evicted, and when an agent that was stopped by a signal ends.

use muster_model::workers::notice::{Notice, NoticeKind};
use std::time::Duration;
use tokio::time::Instant;

/// How long an ending agent waits for the leader after its last task. Results that are not
/// acknowledged stay in the journal, and the next agent reports them.
const SETTLE_PATIENCE: Duration = Duration::from_secs(5);

/// The progress of the worker's shutdown.
#[derive(Debug, Default)]
pub struct Going {
    under: bool,
    /// The notice is durable on a majority.
    heard: bool,
    /// The agent ends after its last task.
    ends: bool,
    /// When the last task ended, if the agent is ending.
    idle_since: Option<Instant>,
}

impl Going {
    /// Records a new notice.
    pub fn noticed(&mut self, notice: &Notice) {
        (self.under, self.heard) = (notice.kind != NoticeKind::Withdrawn, false);
    }

    /// Records that the leader has acknowledged the notice.
    pub fn heard(&mut self) {
        self.heard = true;
    }

    /// Ends the agent after its last task.
    pub fn end(&mut self) {
        self.ends = true;
    }

    /// Whether the agent is ending.
    pub fn is_ending(&self) -> bool {
        self.ends
    }

    /// Whether there is a notice, or the agent is ending.
    pub fn is_under(&self) -> bool {
        self.under || self.ends
    }

    /// Whether the leader knows the notice, and the worker holds no attempts.
    pub fn is_evicted(&self, holds_nothing: bool) -> bool {
        self.under && self.heard && holds_nothing
    }

    /// Whether the agent must end now. `is_idle`: nothing runs and nothing is being stored.
    pub fn is_over(&mut self, is_idle: bool, holds_nothing: bool, now: Instant) -> bool {
        if !self.ends || !is_idle {
            self.idle_since = None;
            return false;
        }
        let since = *self.idle_since.get_or_insert(now);
        self.is_evicted(holds_nothing) || since + SETTLE_PATIENCE <= now
    }

    /// When the caller must check again at the latest.
    pub fn wake(&self) -> Option<Instant> {
        self.idle_since.map(|since| since + SETTLE_PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::workers::notice::NoticeSource;

    fn notice(kind: NoticeKind) -> Notice {
        Notice { source: NoticeSource::Sigterm, kind, in_ms: None, detail: String::new(), drill: false }
    }

    #[test]
    fn shutdown_waits_for_tasks_then_briefly_for_the_leader() {
        let (mut going, start) = (Going::default(), Instant::now());
        assert!(!going.is_over(true, true, start));
        going.end();
        going.noticed(&notice(NoticeKind::Preemption));
        assert!(!going.is_over(false, false, start + Duration::from_secs(600)));
        // The last task has ended and its end is reported, but the leader does not answer.
        let ended = start + Duration::from_secs(700);
        assert!(!going.is_over(true, false, ended));
        assert_eq!(going.wake(), Some(ended + SETTLE_PATIENCE));
        assert!(going.is_over(true, false, ended + SETTLE_PATIENCE));
        // The leader answers.
        going.heard();
        assert!(going.is_over(true, true, ended));
    }

    #[test]
    fn eviction_is_complete_when_the_leader_has_acknowledged() {
        let mut going = Going::default();
        assert!(!going.is_evicted(true));
        going.noticed(&notice(NoticeKind::Preemption));
        assert!(!going.is_evicted(true));
        going.heard();
        assert!(going.is_evicted(true) && !going.is_evicted(false));
        going.noticed(&notice(NoticeKind::Withdrawn));
        going.heard();
        assert!(!going.is_evicted(true));
    }
}
