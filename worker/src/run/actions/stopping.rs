//! Stops attempts. If a program is saving a watched checkpoint, or has just done so, it runs on
//! until this is committed, as far as the time allows. If a save extends the grace period, the shim gets the longest
//! one, and the agent ends it.

use super::checkpoint::{self, CanSave};
use super::{ActionRunner, Internal, Turn};
use crate::run::attempt::{Local, Phase};
use crate::shim::client::AttemptDirs;
use muster_agent::Instruction;
use muster_checkpoints::{SaveTime, StopWait};
use muster_host::clock::boot_ms;
use muster_model::jobs::attempt::TERM_TO_KILL_MS;
use muster_model::workers::lease::TERM_BEFORE_MS;
use muster_proto::supervise;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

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
    pub save_until: Option<u64>,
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
                if order.deadline.is_none() && order.save_until.is_some() && !self.stopping {
                    checkpoint::lift_limit(local);
                }
                let dirs = self.preparer.dirs.of(token);
                let is_signalled =
                    local.grace.is_some() || (order.save_until.is_some() && signalled_at(&dirs).is_some());
                let wait_ms = order.wait_ms.filter(|_| !is_signalled);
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
        let limit = local.grace_limit.map_or(u64::MAX, |(at, _)| at);
        let (saver, internal, now) = (local.saver.clone(), self.internal.clone(), boot_ms());
        // The agent repeats an order that has not ended the attempt, which must not start the time again.
        let since = *local.waits_since.get_or_insert(now);
        let awaiting = async move {
            // 1. A program that does not handle the signal does not need its grace period.
            let look_max = Duration::from_millis((order.grace_ms / 2).min(LOOK_MAX_MS));
            let is_free = checkpoint::known(&checkpoint::can_save(&saver.whose.processes, signal), look_max)
                .await
                == Some(false);
            let more_ms = if is_free && order.deadline.is_some() { order.grace_ms } else { 0 };
            let most_ms = wait_ms.saturating_add(more_ms).min(WAIT_MAX_MS);
            let until = now.saturating_add(most_ms).min(last);
            let (until, latest) = match order.save_until.map(|at| at.min(limit)) {
                // The signal would end its save at once, so it gets its grace period before that.
                None if is_free && order.deadline.is_none() => {
                    (until, until.saturating_add(order.grace_ms).min(last))
                }
                None => (until, until),
                // So does the extension, for which the shim postpones a timeout.
                Some(at) if is_free => {
                    let latest = at.min(since + WAIT_MAX_MS);
                    (until.min(latest), latest)
                }
                Some(at) => {
                    let reserved_ms = SaveTime::reserved_ms(at.saturating_sub(now), order.grace_ms);
                    let until = until.min(at.saturating_sub(reserved_ms));
                    (until, until)
                }
            };
            // 2. Wait for the save. One that handles the signal can save after it.
            saver.await_save(StopWait { until, latest, is_fatal: is_free }).await;
            // 3. The signal follows a look at its handlers, which takes a while on a busy machine. The program may
            //    have begun another save meanwhile.
            loop {
                let can_save = checkpoint::can_save(&saver.whose.processes, order.signal);
                checkpoint::known(&can_save, checkpoint::LOOK_MAX).await;
                if !saver.await_next_save().await {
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
        if local.save_time.is_some() || (local.grace.is_none() && order.save_until.is_some()) {
            return self.send_extended_stop(token, order, &dirs);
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

    /// Sends the signal of a stop whose grace period a save extends. Further orders only make its end earlier.
    fn send_extended_stop(&mut self, token: u64, order: StopOrder, dirs: &AttemptDirs) {
        let StopOrder { signal, grace_ms, deadline, save_until, .. } = order;
        let Some(local) = self.attempts.get_mut(&token) else { return };
        let now = boot_ms();
        let before = local.save_time;
        // An earlier agent may have sent the signal.
        let signalled = before.map(|time| time.begun).or_else(|| signalled_at(dirs));
        let mut time = before.unwrap_or_else(|| SaveTime::new(signalled.unwrap_or(now), grace_ms));
        time.on_order(now, grace_ms, save_until, deadline.is_some());
        if let Some((at, limit)) = local.grace_limit {
            time.limit_to(at, limit);
        }
        // The file has only the time that the task gets in any case.
        checkpoint::tell_deadline(local, dirs, grace_ms, deadline);
        if signalled.is_none() {
            let shim = self.shim.clone();
            // A deadline may be withdrawn, and the shim's time can only become shorter.
            let longest_ms = SaveTime::new(now, grace_ms).latest - now;
            checkpoint::send_when_known(local.can_save.clone(), longest_ms, move |grace_ms| {
                shim.stop(token, signal, grace_ms);
            });
        }
        self.set_save_time(token, time);
    }

    /// Records the time, and waits for its end unless that is under way.
    fn set_save_time(&mut self, token: u64, time: SaveTime) {
        let Some(local) = self.attempts.get_mut(&token) else { return };
        if let Some(grace) = &mut local.grace {
            grace.until = time.latest;
        }
        if local.save_time.replace(time) == Some(time) && local.save_wait.is_some() {
            return;
        }
        let (saver, internal) = (local.saver.clone(), self.internal.clone());
        // After a panic, the shim ends the attempt.
        local.save_wait = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            saver.await_grace(time.certain.min(time.latest), time.latest).await;
            let _ = internal.send(Internal::SaveTimeOver { token });
        })));
    }

    pub(super) fn end_save_time(&mut self, token: u64) {
        let is_running = |local: &&mut Local| matches!(local.phase, Phase::Launched);
        let Some(local) = self.attempts.get_mut(&token).filter(is_running) else { return };
        let (Some(time), Some(grace)) = (&mut local.save_time, &mut local.grace) else { return };
        time.end(boot_ms());
        grace.until = time.latest;
        local.save_wait = None;
        self.shim.stop(token, libc::SIGTERM, 0);
    }

    /// Handles the instructions that limit the time for a last save. The leader repeats them.
    pub fn limit_saves(&mut self, instructions: &[Instruction]) {
        for instruction in instructions {
            match *instruction {
                Instruction::LimitGrace { token, within_ms, limit } => {
                    let Some(local) = self.attempts.get_mut(&token.0) else { continue };
                    let at = boot_ms().saturating_add(within_ms);
                    if local.grace_limit.is_some_and(|(known, _)| known <= at) {
                        continue;
                    }
                    local.grace_limit = Some((at, limit));
                    if let (Phase::Launched, Some(mut time)) = (&local.phase, local.save_time) {
                        time.limit_to(at, limit);
                        self.set_save_time(token.0, time);
                    }
                }
                Instruction::GiveUpSave { token } => {
                    if let Some(local) = self.attempts.get(&token.0)
                        && matches!(local.phase, Phase::Finishing { .. })
                    {
                        local.saver.end();
                    }
                }
                _ => {}
            }
        }
    }
}

/// When an agent has sent the signal of a stop (boot time, ms). The deadline file is written just before that.
fn signalled_at(dirs: &AttemptDirs) -> Option<u64> {
    let written = dirs.deadline_file().symlink_metadata().ok()?.modified().ok()?;
    // The clock may have been set back.
    let since = written.elapsed().unwrap_or_default();
    Some(boot_ms().saturating_sub(u64::try_from(since.as_millis()).unwrap_or(u64::MAX)))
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
