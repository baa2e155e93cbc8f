//! Own errors that the stop or the success of a group would hide. A program can print its exception, close its
//! connections and take seconds to exit, so its peers often end before it. Out of scope: who is excused (`blame`).

use super::blame::crashed_attempt;
use crate::apply::Apply;
use crate::apply::jobs::gang::may_be_of_victim;
use crate::apply::jobs::rerun::run_again;
use crate::{Job, State};
use muster_model::command::Report;
use muster_model::compat::version::Rules;
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Cause, EXIT_SAVED, Outcome, StopReason};
use muster_model::jobs::flaw::{Flaw, Remnant};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::retry::ChargedEnd;
use muster_model::time::Tick;
use muster_model::training::first_failure::{
    CrashedAttempt, FailureKind, Precedence, RankFailure, charged_among, first_failure_of,
};
use muster_model::training::group::{PeerEnd, PeerEndKind, TaskGroup};
use std::borrow::Cow;

/// The exit code of a program that was stopped before it could exit with its error. Python, Java and Node.js use
/// it for an uncaught exception.
const EXIT_ERROR: i32 = 1;

impl Apply<'_> {
    /// Keeps the time at which a rank of `ends_with` has exited with 0. Returns the other remnants.
    pub(crate) fn note_exit<'r>(&mut self, token: Token, remnants: &'r [Remnant]) -> Cow<'r, [Remnant]> {
        let exit_of = |remnant: &Remnant| remnant.failure().filter(|it| it.kind == FailureKind::Left);
        let Some(exit) = remnants.iter().find_map(exit_of) else { return Cow::Borrowed(remnants) };
        let exited = RankFailure { reported: self.stamp.tick, ..exit }.at();
        let ends_group = self.state.attempt(token).is_some_and(|attempt| {
            let group = self.state.job(attempt.at.job).and_then(|job| job.spec.group_of(attempt.at.task));
            group.is_some_and(|group| group.ends_with == Some(attempt.at.task))
        });
        if ends_group && let Some(attempt) = self.state.live.get_mut(&token) {
            attempt.verdicts.exited = Some(attempt.verdicts.exited.map_or(exited, |other| other.min(exited)));
        }
        Cow::Owned(remnants.iter().filter(|it| exit_of(it).is_none()).cloned().collect())
    }

    /// Publishes the outputs that have waited for the verdict on their group, if their success still counts.
    pub(super) fn publish_judged(&mut self, ends: &[(IndexRef, PeerEnd)]) {
        let rules = self.state.rules();
        for (at, end) in ends {
            let job = self.job_mut(at.job);
            let indices = &job.task(at.task).indices;
            let has_waited = job.may_lose_success(end.exited, rules);
            if has_waited && indices.state(at.index) == Some(IndexState::Succeeded) {
                let number = indices.memory(at.index).map(|memory| memory.attempts);
                self.publish_outputs(*at, number.zip(end.token), None);
            }
        }
    }

    /// The cause of a rank that its group has stopped. It has crashed if its own error came first.
    pub(crate) fn cause_of_stopped(&mut self, report: &Report, outcome: &Outcome, cause: Cause) -> Cause {
        if !matches!(cause, Cause::Evicted(StopReason::Group) | Cause::GroupEnded) {
            return cause;
        }
        let at = report.at;
        let Some(attempt) = self.state.attempt(report.token) else { return cause };
        let own = attempt.remnants.iter().filter_map(Remnant::failure).find(|it| it.rank == report.rank);
        let Some(own) = own.filter(|it| it.kind != FailureKind::LostPeer) else { return cause };
        let Some(job) = self.state.job(at.job) else { return cause };
        let Some(group) = job.spec.group_of(at.task) else { return cause };
        if cause != Cause::GroupEnded {
            let crash = crash_of(outcome, own);
            let stopped = CrashedAttempt { failure: Some(own), has_retry: would_retry(job, attempt, &crash) };
            return if explains_stop(self.state, job, group, stopped) { crash } else { cause };
        }
        let success = success_of(job, group).filter(|_| job.common(at.task).restarts_group());
        let Some(success) = success else { return cause };
        match Precedence::of(&own, success.exited) {
            Precedence::Before => crash_of(outcome, own),
            Precedence::Doubtful => {
                warn_of_crash(self.job_mut(at.job), at, success.task);
                cause
            }
            Precedence::Unrelated => cause,
        }
    }
}

/// Whether the group charges this attempt in place of the crashes for which it stops.
fn explains_stop(state: &State, job: &Job, group: &TaskGroup, own: CrashedAttempt) -> bool {
    let mut others = Vec::new();
    for (at, peer) in job.peer_memories(group) {
        let Some(end) = peer.end.filter(|end| end.is_own() && job.is_missed(at)) else { continue };
        if end.kind != PeerEndKind::Crashed {
            return false;
        }
        others.push(crashed_attempt(job, at, &end));
    }
    // A gang stops its group with its first rank.
    for attempt in state.live_of_group(job, group) {
        if let Some(crash) = attempt.failed.as_ref().filter(|cause| may_be_of_victim(cause)) {
            let failure = first_failure_of(&attempt.remnants);
            others.push(CrashedAttempt { failure, has_retry: would_retry(job, attempt, crash) });
        }
    }
    let place = others.len();
    others.push(own);
    place > 0 && charged_among(&others) == Some(place)
}

/// Whether the index of a live attempt runs again after this crash. If the end shows otherwise, the verdict on the
/// group corrects the choice.
fn would_retry(job: &Job, attempt: &Attempt, crash: &Cause) -> bool {
    let at = attempt.at;
    let retry = &job.common(at.task).retry;
    let is_reset = retry.resets_on_progress && attempt.progress.committed.is_some();
    let memory = job.task(at.task).indices.memory(at.index).filter(|_| !is_reset);
    let end = match crash {
        Cause::Exit(code) => ChargedEnd::Exit(*code),
        Cause::Signal(signal) => ChargedEnd::Signal(*signal),
        Cause::Oom => ChargedEnd::Oom,
        _ => return false,
    };
    retry.tries_again(end, memory.map_or(0, |it| it.charged) + 1)
}

/// The cause with which the rank would have ended without the stop.
fn crash_of(outcome: &Outcome, own: RankFailure) -> Cause {
    match outcome {
        Outcome::Oom => Cause::Oom,
        // A shell reports the signal of the stop with a code above 128.
        Outcome::Exit(code @ 1..=128) if *code != EXIT_SAVED => Cause::Exit(*code),
        Outcome::Signal(signal) if own.kind == FailureKind::Killed => Cause::Signal(*signal),
        _ => Cause::Exit(EXIT_ERROR),
    }
}

/// The success of the task `ends_with`.
struct GroupSuccess {
    task: TaskNo,
    /// When the program of its last index exited.
    exited: Tick,
}

/// `None` also if no worker has reported the time.
fn success_of(job: &Job, group: &TaskGroup) -> Option<GroupSuccess> {
    let task = job.succeeded_last(group)?;
    let exited = job.peer_memories(group).filter_map(|(_, peer)| peer.end?.exited).max()?;
    Some(GroupSuccess { task, exited })
}

impl Job {
    /// Whether the verdict on its group can take back a success. `exited` is only set for `ends_with`.
    pub(crate) fn may_lose_success(&self, exited: Option<Tick>, rules: Rules) -> bool {
        exited.is_some() && rules.has_common_rules(self.spec.is_strict())
    }

    /// Whether the index has a warning that it failed before the success of its group.
    pub(super) fn has_warned_of(&self, at: IndexRef) -> bool {
        let mut own = self.flaws.iter().filter(|it| it.task == at.task && it.index == Some(at.index));
        own.any(|it| matches!(it.flaw, Flaw::CrashedPeer { .. }))
    }
}

fn warn_of_crash(job: &mut Job, at: IndexRef, last: TaskNo) {
    let last = job.spec.tasks[last.0 as usize].name.to_string();
    job.record_flaw(at.task, Some(at.index), Flaw::CrashedPeer { last });
}

/// Whether the crash or the fault with which an attempt has ended came before the exit of `ends_with`.
fn precedence_of(end: &PeerEnd, exited: Tick) -> Precedence {
    let crash = end.failure.filter(|_| end.is_own()).map(|it| Precedence::of(&it, exited));
    let fault = end.fault_noticed.map(|noticed| Precedence::of_fault(noticed, exited));
    crash.into_iter().chain(fault).min().unwrap_or(Precedence::Unrelated)
}

/// Judges a success of `ends_with` that has followed the crash or the fault of a needed task. The success is
/// taken back if that is certain, so that only the crash is left. Otherwise the job gets a warning. `ends`
/// are those of the group's last attempts.
pub(super) fn judge_success(job: &mut Job, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)], rules: Rules) {
    let Some(success) = success_of(job, group) else { return };
    let needed = ends.iter().filter(|(at, _)| job.common(at.task).restarts_group());
    let first = needed.map(|(at, end)| (precedence_of(end, success.exited), *at)).min_by_key(|it| it.0);
    let Some((precedence, at)) = first.filter(|it| it.0 != Precedence::Unrelated) else { return };
    // Nothing runs again after a cancel.
    let may_repeat =
        job.may_lose_success(Some(success.exited), rules) && !group.tasks.iter().any(|no| job.cancels(*no));
    if precedence == Precedence::Doubtful || !may_repeat {
        warn_of_crash(job, at, success.task);
        return;
    }
    run_again(job, success.task, None, |state| state == IndexState::Succeeded);
    let name = &job.spec.tasks[at.task.0 as usize].name;
    let of_last_release = if rules.jobs_are_strict() { "" } else { " and the job is strict" };
    let reason = format!("a success did not count, because {name} had failed before it{of_last_release}");
    job.task_mut(success.task).reason = Some(reason.into());
}
