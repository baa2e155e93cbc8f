//! Stops attempts. If a program is saving a watched checkpoint, or has just done so, it runs on
//! until this is committed, as far as the time allows.

use super::checkpoint::{self, CanSave};
use super::{ActionRunner, Internal, Turn};
use crate::run::attempt::{Local, Phase};
use muster_host::clock::boot_ms;
use muster_model::jobs::attempt::TERM_TO_KILL_MS;
use muster_model::workers::lease::TERM_BEFORE_MS;
use muster_proto::supervise;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Time that is reserved to report the end of an attempt, ms.
const REPORT_MS: u64 = 500;
/// Longest time for which a stop waits for a save, ms.
const WAIT_MAX_MS: u64 = 300_000;
/// Maximum time for finding out whether a program handles the signal, before the wait for its save
/// begins. The program runs on meanwhile.
const LOOK_MAX_MS: u64 = 3_000;

/// How an attempt is stopped, see [`muster_agent::Action::Stop`].
#[derive(Debug, Clone, Copy)]
pub struct StopOrder {
    pub signal: i32,
    pub grace_ms: u64,
    pub deadline: Option<u64>,
    pub wait_ms: Option<u64>,
}

impl ActionRunner {
    pub(super) fn stop(&mut self, token: u64, order: StopOrder, turn: &mut Turn) {
        self.flush(turn);
        if self.holds_for_stacks(token, order) {
            return;
        }
        let Some(local) = self.attempts.get_mut(&token) else { return };
        match &mut local.phase {
            Phase::Preparing { cancel, stop, .. } => {
                *stop = Some(order.signal);
                cancel.cancel();
            }
            Phase::Launched => {
                let wait_ms = order.wait_ms.filter(|_| local.grace.is_none());
                match wait_ms {
                    Some(wait_ms) => self.stop_after_save(token, order, wait_ms),
                    None => self.send_stop(token, order),
                }
            }
            // The processes have ended. If the results are no longer needed, a kill follows.
            // Without a deadline, a notice was withdrawn.
            Phase::Finishing { .. } if !self.stopping => local.saver.set_gone_at(order.deadline),
            Phase::Finishing { .. } | Phase::Over => {}
        }
    }

    /// Lets the program run on until its last save is committed, for `wait_ms` at most.
    fn stop_after_save(&mut self, token: u64, order: StopOrder, wait_ms: u64) {
        let Some(local) = self.attempts.get_mut(&token) else { return };
        checkpoint::limit(local, order.deadline);
        let waiting = CancellationToken::new();
        if let Some(before) = local.waiting.replace(waiting.clone()) {
            before.cancel();
        }
        // After its timeout, the shim ends the attempt then.
        let last = local.more.deadline(u64::MAX, local.started);
        let last = last.saturating_sub(order.grace_ms.saturating_add(TERM_TO_KILL_MS + TERM_BEFORE_MS));
        let signal = local.kept.signal;
        let (saver, internal, now) = (local.saver.clone(), self.internal.clone(), boot_ms());
        let awaiting = async move {
            // 1. A program that does not handle the signal does not need its grace period.
            let look_max = Duration::from_millis((order.grace_ms / 2).min(LOOK_MAX_MS));
            let is_free = checkpoint::known(&checkpoint::can_save(&saver.whose.processes, signal), look_max)
                .await
                == Some(false);
            let more_ms = if is_free && order.deadline.is_some() { order.grace_ms } else { 0 };
            let end = now.saturating_add(wait_ms.saturating_add(more_ms).min(WAIT_MAX_MS)).min(last);
            let end = Instant::now() + Duration::from_millis(end.saturating_sub(boot_ms()));
            loop {
                // 2. Wait for the save. One that handles the signal can save after it.
                if is_free {
                    saver.await_gang(end).await;
                } else {
                    saver.await_save(end).await;
                }
                // 3. The signal follows a look at its handlers, which takes a while on a busy machine. The
                //    program may have begun another save meanwhile.
                let can_save = checkpoint::can_save(&saver.whose.processes, order.signal);
                checkpoint::known(&can_save, checkpoint::LOOK_MAX).await;
                // An upload can outlast the time.
                let is_saving = timeout_at(end, saver.is_saving(end)).await.unwrap_or(false);
                if !is_saving || Instant::now() >= end {
                    return can_save;
                }
            }
        };
        supervise::spawn_vital("attempt_stop", async move {
            tokio::select! {
                can_save = awaiting => {
                    let _ = internal.send(Internal::SaveAwaited { token, order, can_save });
                }
                () = waiting.cancelled() => {}
            }
        });
    }

    /// The program has saved, or the time for it is over. `can_save`: whether it handles the signal.
    pub(super) fn save_awaited(&mut self, token: u64, order: StopOrder, can_save: CanSave) {
        let is_running = |local: &&mut Local| matches!(local.phase, Phase::Launched);
        if let Some(local) = self.attempts.get_mut(&token).filter(is_running) {
            local.can_save = Some(can_save);
            let reserved = boot_ms() + TERM_TO_KILL_MS + REPORT_MS;
            let left = order.deadline.map_or(u64::MAX, |deadline| deadline.saturating_sub(reserved));
            self.send_stop(token, StopOrder { grace_ms: order.grace_ms.min(left), ..order });
        }
    }

    fn send_stop(&mut self, token: u64, order: StopOrder) {
        let StopOrder { signal, grace_ms, deadline, .. } = order;
        let dirs = self.preparer.dirs.of(token);
        let Some(local) = self.attempts.get_mut(&token) else { return };
        if let Some(waiting) = local.waiting.take() {
            waiting.cancel();
        }
        let is_covered = local.grace.is_some_and(|grace| grace.covers(boot_ms(), grace_ms));
        checkpoint::tell_deadline(local, &dirs, grace_ms, deadline);
        if is_covered {
            // The programs would take a second signal for another request, and may stop saving.
            return;
        }
        let shim = self.shim.clone();
        checkpoint::send_when_known(local.can_save.clone(), grace_ms, move |grace_ms| {
            shim.stop(token, signal, grace_ms);
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::run::attempt::Grace;
    use std::time::SystemTime;

    #[test]
    fn stop_signal_is_repeated_only_if_it_ends_the_grace_period_earlier() {
        // The first signal was sent at 1,000 with 30 s.
        let grace = Grace { since: SystemTime::now(), begun: 1_000, ms: 30_000, until: 31_000 };
        for (now, grace_ms, is_covered) in [
            (5_000, 30_000, true),
            (5_000, 26_000, true),
            (5_000, 10_000, false),
            (5_000, 0, false),
            // The programs still run after the end of the period.
            (40_000, 30_000, false),
        ] {
            assert_eq!(grace.covers(now, grace_ms), is_covered, "{now} {grace_ms}");
        }
    }
}
