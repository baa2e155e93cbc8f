//! Checkpoint actions of the shell: the deadline file, requests to save, and the wait for commits
//! at the end of an attempt.

use super::ActionRunner;
use crate::run::attempt::{Grace, Local, Phase};
use crate::run::failure_cover::FailureCover;
use crate::shim::client::{AttemptDirs, Exit, ExitStatus, logs};
use crate::shim::signals;
use muster_checkpoints::Manner;
use muster_checkpoints::{GraceOver, SaveTime, deadline};
use muster_host::attempt_processes::AttemptProcesses;
use muster_host::clock::boot_ms;
use muster_model::jobs::attempt::{EXIT_SAVED, TERM_TO_KILL_MS};
use muster_model::jobs::job_spec::StopSpec;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// Maximum time that the end of an attempt waits for a commit in progress, ms. An outage of the store
/// does not count. The attempt uses no GPU meanwhile.
const LAST_PATIENCE_MS: u64 = 600_000;
const DISCARDED: &str = "nothing more is stored, because of `muster cancel --discard-results`";
/// Minimum age of an attempt whose saves are looked for, ms. Most attempts end earlier.
const HINT_AFTER_MS: u64 = 2_000;
/// A shell adds this to the number of the signal that ended its command.
const EXIT_SIGNAL: i32 = 128;
/// Signals that end a program wherever it is: a kill or a crash.
const FATAL: [i32; 8] = [
    libc::SIGKILL,
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGABRT,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSYS,
    libc::SIGTRAP,
];
/// Maximum time for which the signal of a stop waits until it is known which programs handle it. This
/// usually takes some milliseconds.
pub(super) const LOOK_MAX: Duration = Duration::from_millis(500);

/// Whether a program of an attempt can save after the signal of a stop. `None` inside until it is
/// known.
pub(super) type CanSave = watch::Receiver<Option<bool>>;

/// The machine may be gone after this deadline.
pub(super) fn limit(local: &mut Local, deadline: Option<u64>) {
    local.gone_at = deadline.into_iter().chain(local.gone_at).min();
    local.saver.set_gone_at(local.gone_at);
}

/// The machine stays, so a save in progress gets its longest time. The caller waits for that again.
pub(super) fn lift_limit(local: &mut Local) {
    if local.gone_at.take().is_some() {
        local.saver.set_gone_at(None);
        // A grace period that has ended stays so.
        if local.save_wait.take().is_some() {
            local.save_time.iter_mut().for_each(SaveTime::lift_deadline);
        }
    }
}

/// Writes the deadline file before the signal is sent, so that a task that gets the signal can read
/// its deadline. A repeated order never makes the deadline later.
pub(super) fn tell_deadline(local: &mut Local, dirs: &AttemptDirs, grace_ms: u64, deadline: Option<u64>) {
    limit(local, deadline);
    let begun = boot_ms();
    let until = begun.saturating_add(grace_ms);
    match &mut local.grace {
        // A second order can only make the end earlier.
        Some(grace) => grace.until = grace.until.min(until),
        None => {
            // Without a grace period, SIGTERM is the first signal, and no other follows.
            let until = if grace_ms == 0 { u64::MAX } else { until };
            let since = SystemTime::now();
            local.grace = Some(Grace { since, begun, ms: grace_ms, until });
            local.saver.set_stopped(since);
            if local.kept.checkpoint.is_watched() && local.can_save.is_none() {
                local.can_save = Some(can_save(&local.saver.whose.processes, local.kept.signal));
            }
        }
    }
    let file = dirs.deadline_file();
    // An earlier agent may have written the file.
    let is_told = local.deadline.is_some() || file.exists();
    let at = match deadline {
        None if is_told => return,
        None => boot_ms() + grace_ms + TERM_TO_KILL_MS,
        Some(at) if local.deadline.is_some_and(|told| told <= at) => return,
        Some(at) => at,
    };
    local.deadline = Some(at);
    if let Err(error) = deadline::write(&file, at) {
        tracing::warn!(file = %file.display(), %error, "cannot write the deadline file of a task");
    }
}

/// Finds out whether a program of the attempt can save after the signal. [`send_when_known`] sends the
/// signal after that.
pub(super) fn can_save(processes: &AttemptProcesses, signal: i32) -> CanSave {
    let (result, found) = watch::channel(None);
    let processes = processes.clone();
    tokio::task::spawn_blocking(move || {
        result.send_replace(Some(signals::can_save(&processes.visible().programs, [signal, libc::SIGTERM])));
    });
    found
}

/// Waits until it is known whether a program handles the signal, for `within` at most.
pub(super) async fn known(can_save: &CanSave, within: Duration) -> Option<bool> {
    let mut can_save = can_save.clone();
    let found = tokio::time::timeout(within, can_save.wait_for(Option::is_some)).await;
    found.ok()?.ok().and_then(|found| *found)
}

/// Sends the signal of a stop when `can_save` is known. A program can save and end within a
/// millisecond, and the check for its handler would then come too late. `send` gets what is left of
/// the grace period.
pub(super) fn send_when_known(
    can_save: Option<CanSave>,
    grace_ms: u64,
    send: impl FnOnce(u64) + Send + 'static,
) {
    let Some(mut can_save) = can_save.filter(|found| found.borrow().is_none()) else {
        return send(grace_ms);
    };
    let since = boot_ms();
    muster_proto::tasks::spawn(async move {
        let _ = tokio::time::timeout(LOOK_MAX, can_save.wait_for(Option::is_some)).await;
        let left = grace_ms.saturating_sub(boot_ms().saturating_sub(since));
        // 0 has another meaning: there is no grace period at all.
        send(left.max(grace_ms.min(1)));
    });
}

/// Waits for the commits in progress and for the last watched checkpoint. If it is not committed,
/// the log of the task names the reason.
pub(super) fn last_of(local: &Local, exit: &Exit) -> impl Future<Output = ()> + Send + use<> {
    let saver = local.saver.clone();
    let grace = local.grace;
    let manner = manner_of(exit, grace);
    // The worker itself reads the outputs now.
    saver.resuming.conclude();
    // The shim or an earlier agent has stopped the task, so its exit code does not show that it is done.
    if grace.is_none() && (exit.stopped || exit.fenced) {
        saver.set_stopped(SystemTime::UNIX_EPOCH + Duration::from_millis(exit.ended_wall_ms));
    }
    let has_failed = manner != Some(Manner::Finished) && !exit.stopped && !exit.fenced;
    let wall_ms = exit.ended_wall_ms.cast_signed();
    let (can_save, over) = (local.can_save.clone(), grace_over(local, exit));
    let log = local.logs.file(true).clone();
    let advice = local.more.failure_cover.and_then(FailureCover::advice);
    let is_done = exit.status == ExitStatus::Code(0) && (!exit.stopped || local.more.exit_zero_is_done);
    let discarded = local.discarded.clone();
    async move {
        let manner = match manner {
            Some(manner) => manner,
            None if is_handled(can_save).await => Manner::Stopped,
            None => Manner::Killed,
        };
        let exit = muster_checkpoints::Exit {
            manner,
            wall_ms,
            is_success: is_done,
            has_failed,
            patience_ms: LAST_PATIENCE_MS,
        };
        let ending = saver.finish(exit).await;
        let why = if ending.is_in_time {
            // A commit after the signal shows that the time was enough.
            let over = over.filter(|_| saver.saved_at() < grace.map(|grace| grace.begun));
            let why = ending
                .why_not_committed(over.map(GraceOver::hint))
                .or_else(|| over.map(GraceOver::without_a_save));
            match why {
                None if !is_done => saver.never_committed().await,
                why => why,
            }
        } else {
            ending.why_late
        };
        let why = if discarded.is_cancelled() { Some(DISCARDED.to_owned()) } else { why };
        let gap = ending.gap_at_exit.zip(advice).map(|(gap, advice)| {
            format!(
                "the last save counts as complete because of the exit code, although {gap}; if a script has hidden a \
                 failure of the program, use an earlier checkpoint, and {advice}"
            )
        });
        let lines =
            [saver.take_resume_note(), ending.lacks, gap, why, ending.unstored_results].into_iter().flatten();
        let lines: Vec<String> = lines.map(|line| format!("[muster] {line}")).collect();
        if !lines.is_empty() {
            let append = move || logs::append(&log.path, log.cap, &lines.join("\n"));
            if let Ok(Err(error)) = muster_proto::tasks::blocking(append).await {
                tracing::warn!(token = %saver.whose.token, %error, "cannot write to the log of a task");
            }
        }
    }
}

/// The grace period, if it ended before a task that saves on request or automatically.
fn grace_over(local: &Local, exit: &Exit) -> Option<GraceOver> {
    let grace = local.grace.filter(|grace| exit.ended_boot_ms >= grace.until)?;
    let spec = &local.kept.checkpoint;
    let saves = spec.is_watched() || spec.every_ms.is_some() || StopSpec::can_ask(local.kept.signal);
    // A later order may have made the end earlier.
    let plain_ms = grace.ms.min(grace.until.saturating_sub(grace.begun));
    let grace_ms = local.save_time.map_or(plain_ms, SaveTime::lasted_ms);
    saves.then_some(GraceOver {
        grace_ms,
        wanted_ms: local.more.grace_ms,
        has_deadline: local.gone_at.is_some(),
        limit: local.save_time.and_then(|time| time.limit),
    })
}

/// A program without a handler dies at once, also in the middle of a save.
async fn is_handled(can_save: Option<CanSave>) -> bool {
    let Some(mut can_save) = can_save else { return false };
    can_save.wait_for(Option::is_some).await.is_ok_and(|found| *found == Some(true))
}

/// The signal that ended the program. `timeout` and shells report it as an exit code.
fn signal_of(status: ExitStatus) -> Option<i32> {
    match status {
        ExitStatus::Signal(signal) => Some(signal),
        ExitStatus::Code(code) => Some(code - EXIT_SIGNAL).filter(|signal| (1..32).contains(signal)),
    }
}

/// How a program has ended. `None` if the signal of the stop has ended it: with a handler, it has let that happen
/// after its save, and without one, it may have died while saving.
fn manner_of(exit: &Exit, grace: Option<Grace>) -> Option<Manner> {
    let is_cut_off = grace.is_some_and(|grace| exit.ended_boot_ms >= grace.until);
    match (exit.status, signal_of(exit.status)) {
        _ if exit.oom => Some(Manner::Killed),
        (ExitStatus::Code(0 | EXIT_SAVED), _) => Some(Manner::Finished),
        (_, None) if exit.stopped => Some(Manner::Stopped),
        (_, None) => Some(Manner::Failed),
        (_, Some(signal)) if exit.stopped && !FATAL.contains(&signal) && !is_cut_off => None,
        (_, Some(_)) => Some(Manner::Killed),
    }
}

impl ActionRunner {
    /// The tokens of the attempts whose saves cannot be committed, with the reasons.
    pub fn unsaved(&self) -> Vec<(u64, String)> {
        self.preparer.savers.obstacles()
    }

    /// The attempts whose folders change without a complete checkpoint, as tagged bytes.
    pub fn risks(&self) -> Option<bytes::Bytes> {
        self.preparer.savers.risk_warnings().map(|all| muster_proto::convert::pack_tagged(&all))
    }

    /// Asks each task to save if its checkpoint interval has passed. A task whose only signal is
    /// SIGTERM is not asked, and saves whenever it wants. The users of tasks whose saves nothing
    /// commits get a hint.
    pub fn ask_to_save(&mut self, now: u64) {
        for (token, local) in &mut self.attempts {
            if matches!(local.phase, Phase::Launched)
                && let Some(started) = local.started.filter(|at| at + HINT_AFTER_MS <= now)
            {
                local.saver.give_resume_note();
                local.saver.look_for_uncommitted(now, started);
            }
            let (Some(every), Some(started)) = (local.kept.checkpoint.every_ms, local.started) else {
                continue;
            };
            let signal = local.kept.signal;
            let last = Some(started).max(local.saver.saved_at()).max(local.asked).unwrap_or(started);
            let is_stopping = local.deadline.is_some() || local.waiting.is_some();
            let is_due = matches!(local.phase, Phase::Launched) && !is_stopping;
            if is_due && StopSpec::can_ask(signal) && last.saturating_add(every) <= now {
                local.asked = Some(now);
                self.shim.signal(*token, signal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_is_orderly_unless_a_kill_or_crash_has_caused_it() {
        let exit = |status, stopped, ended_boot_ms| Exit {
            token: 1,
            status,
            oom: false,
            fenced: false,
            stopped,
            started_boot_ms: 0,
            ended_boot_ms,
            started_wall_ms: 0,
            ended_wall_ms: 0,
            max_rss_bytes: 0,
            cpu_usec: 0,
        };
        let grace = Some(Grace { since: SystemTime::now(), begun: 0, ms: 100, until: 100 });
        for (status, stopped, ended, expected) in [
            (ExitStatus::Code(0), false, 50, Some(Manner::Finished)),
            (ExitStatus::Code(85), false, 50, Some(Manner::Finished)),
            (ExitStatus::Code(1), false, 50, Some(Manner::Failed)),
            (ExitStatus::Code(1), true, 50, Some(Manner::Stopped)),
            (ExitStatus::Code(143), true, 50, None),
            (ExitStatus::Code(143), true, 100, Some(Manner::Killed)),
            (ExitStatus::Code(137), true, 50, Some(Manner::Killed)),
            (ExitStatus::Code(139), true, 50, Some(Manner::Killed)),
            (ExitStatus::Signal(15), true, 50, None),
            (ExitStatus::Signal(10), true, 50, None),
            // SIGTERM at the end of the grace period interrupts a save.
            (ExitStatus::Signal(15), true, 100, Some(Manner::Killed)),
            (ExitStatus::Signal(15), false, 50, Some(Manner::Killed)),
            (ExitStatus::Signal(9), true, 50, Some(Manner::Killed)),
            (ExitStatus::Signal(11), true, 50, Some(Manner::Killed)),
        ] {
            let last = manner_of(&exit(status, stopped, ended), grace);
            assert_eq!(last, expected, "{status:?} {stopped} {ended}");
        }
        let killed = Exit { oom: true, ..exit(ExitStatus::Code(0), false, 50) };
        assert_eq!(manner_of(&killed, grace), Some(Manner::Killed));
    }

    #[tokio::test]
    async fn stop_signal_is_sent_after_the_look_at_its_handlers() {
        let send = |can_save, grace_ms| {
            let (sent, got) = tokio::sync::oneshot::channel();
            send_when_known(can_save, grace_ms, move |left| sent.send(left).unwrap());
            got
        };
        assert_eq!(send(None, 30_000).try_recv(), Ok(30_000), "nothing is watched");
        let (result, found) = watch::channel(None);
        let (mut first, none) = (send(Some(found.clone()), 30_000), send(Some(found.clone()), 0));
        tokio::task::yield_now().await;
        assert!(first.try_recv().is_err());
        result.send_replace(Some(true));
        let left = first.await.unwrap();
        assert!((1..=30_000).contains(&left), "{left}");
        assert_eq!(none.await, Ok(0));
        assert_eq!(send(Some(found), 5).try_recv(), Ok(5), "it is known already");
    }

    #[test]
    fn checkpoint_request_needs_a_non_terminating_signal() {
        for (signal, can) in [(0, false), (15, false), (9, false), (10, true), (2, true)] {
            assert_eq!(StopSpec::can_ask(signal), can, "{signal}");
        }
    }
}
