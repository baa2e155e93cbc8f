//! Own errors that the stop or the success of a group would hide. A program can print its exception, close its
//! connections and take seconds to exit, so its peers often end before it. Out of scope: who is excused (`blame`).

use crate::apply::Apply;
use crate::apply::jobs::gang::may_be_of_victim;
use crate::apply::jobs::rerun::run_again;
use crate::{GroupEnd, Job, State};
use muster_model::command::Report;
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Cause, EXIT_SAVED, Outcome, StopReason};
use muster_model::jobs::flaw::{Flaw, Remnant};
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::first_failure::{
    FailureKind, Precedence, RankFailure, first_among, first_failure_of,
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
        let exit = remnants.iter().find_map(exit_of).filter(|_| self.state.rules().verdicts_are_stored());
        let Some(exit) = exit else { return Cow::Borrowed(remnants) };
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
        for (at, end) in ends {
            let job = self.job_mut(at.job);
            let indices = &job.task(at.task).indices;
            let has_waited = job.may_lose_success(at.task, end.exited);
            if has_waited && indices.state(at.index) == Some(IndexState::Succeeded) {
                let number = indices.memory(at.index).map(|memory| memory.attempts);
                self.publish_outputs(*at, number.zip(end.token), None);
            }
        }
    }

    /// The cause of a rank that its group has stopped. It has crashed if its own error came first.
    pub(crate) fn cause_of_stopped(&mut self, report: &Report, outcome: &Outcome, cause: Cause) -> Cause {
        let is_stopped = matches!(cause, Cause::Evicted(StopReason::Group) | Cause::GroupEnded);
        if !is_stopped || !self.state.rules().verdicts_are_stored() {
            return cause;
        }
        let at = report.at;
        let Some(attempt) = self.state.attempt(report.token) else { return cause };
        let own = attempt.remnants.iter().filter_map(Remnant::failure).find(|it| it.rank == report.rank);
        let Some(own) = own.filter(|it| it.kind != FailureKind::LostPeer) else { return cause };
        let Some(job) = self.state.job(at.job) else { return cause };
        let Some(group) = job.spec.group_of(at.task) else { return cause };
        if cause != Cause::GroupEnded {
            return if explains_stop(self.state, job, group, own) { crash_of(outcome, own) } else { cause };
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

/// Whether this failure came before the crashes for which the group stops.
fn explains_stop(state: &State, job: &Job, group: &TaskGroup, own: RankFailure) -> bool {
    let mut others = Vec::new();
    for (at, peer) in job.peer_memories(group) {
        let Some(end) = peer.end.filter(|end| end.is_own() && job.is_missed(at)) else { continue };
        if end.kind != PeerEndKind::Crashed {
            return false;
        }
        others.push(end.failure);
    }
    // A gang stops its group with its first rank.
    let crashing =
        state.live_of_group(job, group).filter(|it| it.failed.as_ref().is_some_and(may_be_of_victim));
    others.extend(crashing.map(|it| first_failure_of(&it.remnants)));
    let place = others.len();
    place > 0 && first_among(others.into_iter().chain([Some(own)])) == Some(place)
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

/// `None` also if no worker has reported the time, as before cluster version 5.
fn success_of(job: &Job, group: &TaskGroup) -> Option<GroupSuccess> {
    let Some(GroupEnd::Done(task)) = job.group_end(group) else { return None };
    let exited = job.peer_memories(group).filter_map(|(_, peer)| peer.end?.exited).max()?;
    Some(GroupSuccess { task, exited })
}

impl Job {
    /// Whether the verdict on its group can take back a success of the task. `exited` is only set for `ends_with`.
    pub(crate) fn may_lose_success(&self, no: TaskNo, exited: Option<Tick>) -> bool {
        exited.is_some() && self.common(no).process.is_strict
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

/// Judges a success of `ends_with` that has followed the crash of a needed task. A strict job takes the success
/// back, so that only the crash is left. Another job gets a warning. `ends` are those of the group's last attempts.
pub(super) fn judge_success(job: &mut Job, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)]) {
    let Some(success) = success_of(job, group) else { return };
    let came_first = |end: &PeerEnd| {
        end.is_own()
            && end.failure.is_some_and(|it| Precedence::of(&it, success.exited) == Precedence::Before)
    };
    let crashed = ends.iter().find(|(at, end)| job.common(at.task).restarts_group() && came_first(end));
    let Some(&(at, _)) = crashed else { return };
    // Nothing runs again after a cancel.
    if !job.common(success.task).process.is_strict || group.tasks.iter().any(|no| job.cancels(*no)) {
        warn_of_crash(job, at, success.task);
        return;
    }
    run_again(job, success.task, None, |state| state == IndexState::Succeeded);
    let name = &job.spec.tasks[at.task.0 as usize].name;
    let reason =
        format!("a success did not count, because {name} had failed before it and the job is strict");
    job.task_mut(success.task).reason = Some(reason.into());
}
