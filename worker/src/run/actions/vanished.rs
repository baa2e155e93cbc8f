//! Shims that hang, and attempts that no shim knows any more. The shim may have ended while they
//! ran, or an agent before it started them.

use super::ActionRunner;
use crate::run::attempt::Phase;
use crate::shim::client::{Exit, ExitStatus};
use crate::shim::signals;
use muster_agent::Input;
use muster_host::clock::{boot_ms, wall_ms};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;

impl ActionRunner {
    /// A shim does not answer, or does so again. `single`: its only attempt, if it has only one.
    /// The heartbeats report it.
    pub fn shim_hangs(&mut self, single: Option<u64>, hangs: bool) {
        if hangs {
            tracing::error!(
                token = single,
                "the shim does not answer; look for a disk that hangs, or kill the \
                shim, which ends its tasks"
            );
            self.hanging.insert(single);
        } else if self.hanging.remove(&single) {
            tracing::info!(token = single, "the shim answers again, or has ended");
        }
    }

    /// The shim has ended, maybe without any attempt.
    pub fn shim_ended(&mut self) {
        self.shim_ends.add(boot_ms(), wall_ms(), None);
    }

    /// Handles the exit of an attempt whose shim and agent have ended too. If SIGKILL ended the attempt,
    /// it was a crash of all of them, so the attempt is lost and has not failed.
    pub fn exited_before(&mut self, exit: Exit) -> Option<Input> {
        let is_killed = exit.status == ExitStatus::Signal(libc::SIGKILL);
        let has_reason = exit.oom || exit.fenced || exit.stopped;
        let local = self.attempts.get(&exit.token);
        let is_open = local.is_some_and(|local| matches!(local.phase, Phase::Launched));
        if is_killed && !has_reason && is_open {
            return self.finish(&exit, Outcome::Fenced, false);
        }
        self.exited(exit)
    }

    /// Handles an attempt that no shim knows any more, and whose processes have ended.
    /// `may_have_run`: a shim has ended that may have run it.
    pub fn vanished(&mut self, token: u64, may_have_run: bool) -> Option<Input> {
        let local = self.attempts.get(&token)?;
        if !matches!(local.phase, Phase::Launched) {
            return None;
        }
        let has_run = local.started.is_some() || !local.logs.is_empty() || self.preparer.dirs.is_lost(token);
        if !has_run && (!may_have_run || self.preparer.dirs.is_preparing(token)) {
            return self.ended(
                token,
                CauseKind::AgentRestarted
                    .because("the agent of the worker restarted before the start")
                    .into(),
            );
        }
        // Without cgroups, the search for what a dead shim has left misses a program that has set its title.
        signals::end_all(&local.saver.whose.processes.visible().all, libc::SIGKILL);
        // The next agent finds a shim that never had the attempt.
        self.preparer.dirs.mark_lost(token);
        self.preparer.uncontain(token);
        let (now, wall) = (boot_ms(), wall_ms());
        self.shim_ends.add(now, wall, Some(local.kept.at.job.0));
        let started = local.started.unwrap_or(now);
        let exit = Exit {
            token,
            status: ExitStatus::Signal(libc::SIGKILL),
            oom: false,
            fenced: false,
            stopped: local.grace.is_some(),
            started_boot_ms: started,
            ended_boot_ms: now,
            started_wall_ms: wall.saturating_sub(now.saturating_sub(started)),
            ended_wall_ms: wall,
            max_rss_bytes: 0,
            cpu_usec: 0,
        };
        self.finish(&exit, Outcome::ShimEnded, false)
    }
}
