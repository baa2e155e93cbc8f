//! Brings the groups that a command has touched in line: stops the attempts that cannot continue, and ends or
//! restarts a group after its last attempt. Commands only mark groups, so none needs rules of its own for them.

use super::first_error::judge_success;
use crate::apply::Apply;
use crate::apply::jobs::rerun::{first_cause, run_again};
use crate::apply::jobs::task_transitions::waits;
use crate::training::groups::GroupBlockers;
use crate::{GroupEnd, Job};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::StopReason;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::group::{GroupId, PeerEnd, PeerEndKind, STARVED_MS, TaskGroup};

impl Apply<'_> {
    /// Has the group of this index checked after the command. Returns whether the index has one.
    pub(crate) fn mark_group(&mut self, at: IndexRef) -> bool {
        let Some(role) = self.state.job(at.job).and_then(|job| job.spec.role_of(at.task)) else {
            return false;
        };
        self.marked_groups.insert(GroupId { job: at.job, number: role.number });
        true
    }

    pub(crate) fn follow_groups(&mut self) {
        while let Some(id) = self.marked_groups.first().copied() {
            self.follow_group(id);
            self.marked_groups.remove(&id);
            self.changes.groups.insert(id);
        }
    }

    fn follow_group(&mut self, id: GroupId) {
        let Some(job) = self.state.job(id.job) else { return };
        let spec = job.spec.clone();
        let group = &spec.groups[id.number as usize];
        if job.count_in(group, IndexState::Live) == 0 {
            self.settle_group(id, group);
        } else if let Some(reason) = self.state.group_stop(job, group) {
            let running = self.state.live_of_group(job, group).filter(|attempt| !attempt.is_cut());
            for token in running.map(|attempt| attempt.token).collect::<Vec<Token>>() {
                self.stop_attempt(token, reason);
            }
        } else if job.count_in(group, IndexState::Pending) > 0 {
            // A probe keeps its circuit breaker shut until it ends, and it may wait for the replacement.
            let probes = self.state.breakers().values().filter_map(|it| self.state.attempt(it.probe?));
            let own = probes.filter(|it| it.at.job == id.job && group.tasks.contains(&it.at.task));
            for attempt in own.cloned().collect::<Vec<_>>() {
                self.end_probe(&attempt, false);
            }
        }
    }

    /// The group has no live attempt.
    fn settle_group(&mut self, id: GroupId, group: &TaskGroup) {
        let now = self.stamp.tick;
        let rules = self.state.rules();
        let job = self.job_mut(id.job);
        if group.tasks.iter().all(|no| job.task(*no).outcome().is_some()) {
            return;
        }
        let ends: Vec<(IndexRef, PeerEnd)> =
            job.peer_memories(group).filter_map(|(at, peer)| Some((at, peer.end?))).collect();
        judge_success(job, group, &ends, rules);
        self.judge_group(id.job, group, &ends);
        let job = self.job_mut(id.job);
        let end = job.group_end(group);
        let kept_until = if let Some(end) = end {
            end_others(job, group, end);
            Tick(0)
        } else {
            prepare_restart(job, group, &ends, now)
        };
        for (at, _) in &ends {
            let peer = job.remember(at.task, at.index).peer.get_or_insert_default();
            peer.end = None;
            peer.kept_until = kept_until;
        }
        if let Some(GroupEnd::Failed(no)) = end
            && let Some(cause) = first_cause(job.task(no))
        {
            self.note_failure(id.job, &cause);
        }
        self.publish_judged(&ends);
        let mut blockers = GroupBlockers::default();
        for no in &group.tasks {
            self.changes.reread(id.job, *no);
            self.close_with(id.job, *no, &mut blockers);
        }
    }

    /// Stops those of the attempts whose groups are starved, if that of the waiting index is too. Priorities do
    /// not matter, because neither group does any work. Returns their number.
    pub(crate) fn stop_starved(&mut self, at: IndexRef, tokens: &[Token]) -> u64 {
        let is_starved = |at: IndexRef| {
            let since = self
                .state
                .job(at.job)
                .and_then(|job| self.state.starved_since(job, job.spec.group_of(at.task)?));
            since.is_some_and(|since| since.plus(STARVED_MS) <= self.stamp.tick)
        };
        // The leader learns only here that a starved group is on hold.
        if !is_starved(at) {
            self.mark_group(at);
            return 0;
        }
        let attempts = tokens.iter().filter_map(|token| self.state.attempt(*token));
        let (starved, working): (Vec<_>, Vec<_>) =
            attempts.map(|it| (it.token, it.at)).partition(|it| is_starved(it.1));
        for (_, at) in working {
            self.mark_group(at);
        }
        let mut count = 0;
        for (token, stopped) in starved {
            let Some(number) = self.state.attempt(token).map(|attempt| attempt.number) else { continue };
            if self.stop_attempt(token, StopReason::Preemption(at.job)) {
                // The cause says only "preempted", which no priority or quota explains here.
                let reason = format!(
                    "attempt {number} was stopped to end a deadlock with another group: both waited for \
                     replacements, and this one held the room; this does not count as a retry"
                );
                self.job_mut(stopped.job).task_mut(stopped.task).reason = Some(reason.into());
                count += 1;
            }
        }
        count
    }
}

/// Ends the indices that the end of their group leaves waiting.
fn end_others(job: &mut Job, group: &TaskGroup, end: GroupEnd) {
    let (state, by, what) = match end {
        GroupEnd::Done(by) => (IndexState::Succeeded, by, "has succeeded"),
        GroupEnd::Failed(by) => (IndexState::Cancelled, by, "has failed"),
        GroupEnd::Cancelled(by) => (IndexState::Cancelled, by, "was cancelled"),
        GroupEnd::Skipped(by) => (IndexState::Skipped, by, "was skipped"),
    };
    let spec = job.spec.clone();
    let task = |no: TaskNo| &spec.tasks[no.0 as usize];
    let is_done = state == IndexState::Succeeded;
    for no in group.tasks.iter().copied() {
        // Its readers must not start without their inputs.
        let lacks_outputs = is_done && !task(no).outputs().is_empty();
        let state = if lacks_outputs { IndexState::Skipped } else { state };
        let count = job.set_indices(no, state, |old| waits(old) || (is_done && old == IndexState::Failed));
        if count > 0 && no != by {
            let outputs = if lacks_outputs { ", so its outputs are not stored" } else { "" };
            let reason =
                format!("ended with the group {}, whose task {} {what}{outputs}", group.name, task(by).name);
            job.task_mut(no).reason = Some(reason.into());
        }
    }
}

/// Lets finished indices run again if the whole group restarts: they may have ended only because a peer was
/// gone. Returns until when the group has the first turn.
fn prepare_restart(job: &mut Job, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)], now: Tick) -> Tick {
    let is_waiting = |at: &IndexRef| job.task(at.task).indices.state(at.index).is_some_and(waits);
    let Some((first, _)) = ends.iter().find(|(at, _)| is_waiting(at)) else { return Tick(0) };
    let is_whole = ends.iter().any(|(at, end)| {
        is_waiting(at) && (end.kind == PeerEndKind::Stopped || job.common(at.task).restarts_group())
    });
    for no in group.tasks.iter().filter(|_| is_whole) {
        run_again(job, *no, None, |state| state == IndexState::Succeeded);
    }
    let pauses = ends.iter().filter_map(|(at, _)| job.task(at.task).indices.memory(at.index));
    let backoff_ms = pauses.map(|memory| memory.not_before.since(now)).max().unwrap_or(0);
    let has_claim = ends.iter().all(|(_, end)| end.kind != PeerEndKind::Displaced);
    job.common(first.task).keep_ms(backoff_ms).filter(|_| has_claim).map_or(Tick(0), |ms| now.plus(ms))
}
