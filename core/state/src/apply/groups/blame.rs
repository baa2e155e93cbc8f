//! Which task has caused the stop of a group. Programs crash within milliseconds when a peer is gone, and a
//! lost machine is known only after its lease. So the group judges when its last attempt has ended, gives the
//! other indices their attempts back, and stores that verdict.

use crate::apply::Apply;
use crate::apply::jobs::gang::may_be_of_victim;
use crate::jobs::job::indices::Memory;
use crate::rows::PeerCrash;
use crate::{GroupEnd, Job, missed_since};
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::time::{Stamp, Tick};
use muster_model::training::first_failure::{CrashedAttempt, RankFailure, charged_among, first_failure_of};
use muster_model::training::group::{PeerEnd, PeerEndKind, RELATED_MS, TaskGroup};
use muster_model::training::verdict::{GroupBlame, GroupCause};
use muster_model::workers::lease::LEADER_LEASE_MS;

/// Maximum number of replaced crashes that an index keeps. No replacement starts once a needed worker is known to
/// be silent, so only the newest few can be excused.
const CRASHES_MAX: usize = 16;
/// Maximum number of silences whose verdicts an attempt keeps. Views list as many interruptions.
const SILENCES_MAX: usize = 100;

/// The crashes that are taken back.
#[derive(Default)]
struct Excused {
    crashes: Vec<PeerCrash>,
    tokens: Vec<Token>,
}

impl Excused {
    fn add(&mut self, at: IndexRef, end: PeerEnd) {
        self.crashes.push(PeerCrash { at, ended: end.at });
        self.tokens.extend(end.token);
    }
}

impl Apply<'_> {
    /// Keeps the end of an attempt for the judgement of its group.
    pub(crate) fn note_peer_end(&mut self, attempt: &Attempt, cause: &Cause, is_charged: bool) {
        let at = attempt.at;
        if !self.mark_group(at) {
            return;
        }
        let kind = match cause {
            Cause::Exit(0) | Cause::GroupEnded | Cause::Cancelled => PeerEndKind::Finished,
            Cause::Evicted(StopReason::Group) => PeerEndKind::Stopped,
            _ if attempt.stop.is_some_and(StopReason::displaces) || cause.server_outage().is_some() => {
                PeerEndKind::Displaced
            }
            _ if may_be_of_victim(cause) => PeerEndKind::Crashed,
            _ => PeerEndKind::Faulted,
        };
        let is_needed = self.state.job(at.job).is_some_and(|job| job.common(at.task).restarts_group());
        let gone = if is_needed && cause.is_lost() {
            missed_since(attempt.verdicts.silent_since, attempt.placed.tick, self.stamp.tick)
        } else {
            self.stamp.tick
        };
        let end = PeerEnd {
            at: gone,
            kind,
            is_charged,
            failure: first_failure_of(&attempt.remnants),
            token: Some(attempt.token),
            exited: attempt.verdicts.exited.filter(|_| *cause == Cause::Exit(0)),
            fault_noticed: fault_noticed(attempt, cause, self.stamp.tick),
        };
        let memory = self.job_mut(at.job).remember(at.task, at.index);
        memory.attempts = attempt.number;
        memory.peer.get_or_insert_default().end = Some(end);
    }

    /// The worker of an index has returned within its lease. If its group needs it, the crashes during its silence
    /// are taken back now: its attempt continues, so the group will find no fault to explain them.
    pub(crate) fn excuse_silence(&mut self, token: Token, rank: u32, since: Stamp) {
        let Some(silent) = self.state.attempt(token).map(|attempt| attempt.at) else { return };
        let Some(job) = self.state.job(silent.job) else { return };
        let spec = job.spec.clone();
        let Some(group) = spec.group_of(silent.task).filter(|_| job.common(silent.task).restarts_group())
        else {
            return;
        };
        let peers: Vec<(IndexRef, Option<PeerEnd>)> =
            job.peer_memories(group).map(|(at, peer)| (at, peer.end)).collect();
        let ended =
            peers.iter().filter_map(|(_, end)| end.filter(|it| it.kind == PeerEndKind::Stopped)?.token);
        let live = self.state.live_of_group(job, group).filter(|it| it.stop == Some(StopReason::Group));
        let stopped: Vec<Token> = ended.chain(live.map(|it| it.token)).collect();
        let job = self.job_mut(silent.job);
        let mut excused = Excused::default();
        let mut has_stopped_group = false;
        for (at, end) in peers {
            let memory = job.remember(at.task, at.index);
            for crash in memory.replaced_crashes.extract_if(.., |crash| crash.is_crash_after(since.tick)) {
                memory.charged = memory.charged.saturating_sub(crash.is_charged.into());
                excused.add(at, crash);
            }
            let has_failed = job.task(at.task).indices.state(at.index) == Some(IndexState::Failed);
            if let Some(end) = end.filter(|end| end.is_crash_after(since.tick))
                && excuse(job, group, at, end)
            {
                excused.add(at, end);
                has_stopped_group |= has_failed;
                // The failure has begun to stop all others, so all must start again, even if one ends with 0.
                let kind = if has_failed { PeerEndKind::Stopped } else { end.kind };
                let peer = job.remember(at.task, at.index).peer.get_or_insert_default();
                peer.end = Some(PeerEnd { kind, is_charged: false, ..end });
            }
        }
        if has_stopped_group {
            excused.tokens.extend(stopped);
        }
        self.changes.excused.append(&mut excused.crashes);
        self.store_silence(token, GroupCause::Silence { rank, since }, excused.tokens);
        for no in &group.tasks {
            self.changes.reread(silent.job, *no);
        }
        self.mark_group(silent);
    }

    fn store_silence(&mut self, token: Token, cause: GroupCause, excused: Vec<Token>) {
        if excused.is_empty() {
            return;
        }
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let verdicts = &mut attempt.verdicts.end.get_or_insert_default().of_group;
        if verdicts.len() >= SILENCES_MAX {
            verdicts.remove(0);
        }
        verdicts.push(GroupBlame { cause, excused });
    }

    /// Judges a group without live attempts. `ends` are those of its last ones. The culprit keeps its charge, so
    /// crashes alone never restart a group for free.
    pub(super) fn judge_group(&mut self, id: JobId, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)]) {
        let job = self.job_mut(id);
        // 1. Find the causes, before an excuse changes the states of indices.
        let success = success_verdict(job, group, ends);
        let mut related = related_ends(job, ends);
        let culprit = culprit_among(job, &related).map(|place| related.remove(place));
        let needed = culprit.filter(|(at, _)| job.common(at.task).restarts_group());
        let error = needed.and_then(|(_, end)| end.failure);
        related.extend(early_victims(job, ends, error));
        let culprit = culprit.map(|(_, end)| end).or_else(|| stall_of_replaced(job, group, ends));
        // 2. Take back the crashes that they explain.
        let mut excused = excuse_replaced(job, ends, error);
        for (at, end) in related {
            if end.kind == PeerEndKind::Crashed && excuse(job, group, at, end) {
                excused.add(at, end);
            }
        }
        self.changes.excused.append(&mut excused.crashes);
        // 3. Store the verdicts with the attempt whose end this command has recorded.
        let stopped = ends.iter().filter(|(_, end)| end.kind == PeerEndKind::Stopped);
        excused.tokens.extend(stopped.filter_map(|(_, end)| end.token));
        let interruption = culprit
            .and_then(|end| end.token)
            .map(|token| GroupBlame { cause: GroupCause::Attempt(token), excused: excused.tokens });
        let mut rows = self.changes.history.iter_mut();
        let last = rows.rfind(|it| it.at.job == id && group.tasks.binary_search(&it.at.task).is_ok());
        if let Some(verdict) = last.and_then(|last| last.verdicts.end.as_deref_mut()) {
            verdict.of_group.extend(interruption.into_iter().chain(success));
        }
    }
}

/// When the loss of the attempt's worker or the fault of its device was noticed.
fn fault_noticed(attempt: &Attempt, cause: &Cause, now: Tick) -> Option<Tick> {
    let lost = attempt.verdicts.silent_since.map(|since| since.tick.plus(LEADER_LEASE_MS).min(now));
    match cause {
        Cause::Device(_) => Some(attempt.asked.map_or(now, |asked| asked.tick)),
        // A gang keeps this cause if it loses a rank after another one has stopped.
        Cause::GroupEnded => lost,
        _ => cause.is_lost().then_some(lost.unwrap_or(now)),
    }
}

/// The index is replaced after this end. The end of a needed index may still turn out to be its cause.
pub(super) fn keep_replaced_crash(memory: &mut Memory, end: PeerEnd) {
    if end.kind != PeerEndKind::Crashed {
        return;
    }
    if memory.replaced_crashes.len() >= CRASHES_MAX {
        memory.replaced_crashes.remove(0);
    }
    memory.replaced_crashes.push(end);
}

/// The time of the first end that has stopped the group.
fn first_stopping_end(job: &Job, ends: &[(IndexRef, PeerEnd)]) -> Option<Tick> {
    ends.iter().filter(|(at, end)| end.is_own() && job.is_missed(*at)).map(|(_, end)| end.at).min()
}

/// Whether the culprit's `error` has caused this crash.
fn is_victim_of(crash: &PeerEnd, error: Option<RankFailure>) -> bool {
    error.zip(crash.failure).is_some_and(|(error, own)| error.explains(&own))
}

/// The victims before the related ends: they have waited for their replacements while the culprit was exiting.
fn early_victims(
    job: &Job,
    ends: &[(IndexRef, PeerEnd)],
    error: Option<RankFailure>,
) -> Vec<(IndexRef, PeerEnd)> {
    let Some(first) = first_stopping_end(job, ends) else { return Vec::new() };
    ends.iter()
        .filter(|(_, end)| end.at.plus(RELATED_MS) < first && is_victim_of(end, error))
        .copied()
        .collect()
}

/// The own ends from the first one on that has stopped the group, in their order.
fn related_ends(job: &Job, ends: &[(IndexRef, PeerEnd)]) -> Vec<(IndexRef, PeerEnd)> {
    let Some(first) = first_stopping_end(job, ends) else { return Vec::new() };
    let mut related: Vec<(IndexRef, PeerEnd)> =
        ends.iter().filter(|(_, end)| end.is_own() && first <= end.at.plus(RELATED_MS)).copied().collect();
    related.sort_by_key(|(_, end)| end.at);
    related
}

/// The position of the cause among related ends. As in a gang, a fault explains all crashes, and otherwise the
/// first own error does. Without evidence, the first report decides. `None` only without any end.
fn culprit_among(job: &Job, related: &[(IndexRef, PeerEnd)]) -> Option<usize> {
    let fault = related.iter().position(|(_, end)| end.kind != PeerEndKind::Crashed);
    if fault.is_some() {
        return fault;
    }
    let crashes: Vec<CrashedAttempt> =
        related.iter().map(|(at, end)| crashed_attempt(job, *at, end)).collect();
    charged_among(&crashes)
}

/// A crash that is already charged to its index.
pub(super) fn crashed_attempt(job: &Job, at: IndexRef, end: &PeerEnd) -> CrashedAttempt {
    let has_retry = job.task(at.task).indices.state(at.index) != Some(IndexState::Failed);
    CrashedAttempt { failure: end.failure, has_retry }
}

/// The cause of a restart that no needed index has begun: the leader stops a group that hangs as a whole.
fn stall_of_replaced(job: &Job, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)]) -> Option<PeerEnd> {
    let faults = ends.iter().map(|(_, end)| *end).filter(|end| end.kind == PeerEndKind::Faulted);
    faults.max_by_key(|end| end.at).filter(|_| job.group_end(group).is_none())
}

/// The attempts that have only ended because `ends_with` had exited. A success is recorded only when its outputs
/// are stored, so a crash that has stopped the group in vain counts however early it is.
fn success_verdict(job: &Job, group: &TaskGroup, ends: &[(IndexRef, PeerEnd)]) -> Option<GroupBlame> {
    let Some(GroupEnd::Done(last)) = job.group_end(group) else { return None };
    let done = ends.iter().filter(|(at, _)| at.task == last).map(|(_, end)| end.at).max()?;
    let follows = |at: IndexRef, end: &PeerEnd| {
        let has_failed = job.task(at.task).indices.state(at.index) == Some(IndexState::Failed);
        end.kind == PeerEndKind::Stopped
            || end.is_crash_after(done)
            || (end.kind == PeerEndKind::Crashed && has_failed)
    };
    let others =
        ends.iter().filter(|(at, end)| at.task != last && follows(*at, end) && !job.has_warned_of(*at));
    Some(GroupBlame {
        cause: GroupCause::Success,
        excused: others.filter_map(|(_, end)| end.token).collect(),
    })
}

/// Takes back the crashes of replaced attempts that came after the fault or the `error` of a needed index, and
/// forgets the others.
fn excuse_replaced(job: &mut Job, ends: &[(IndexRef, PeerEnd)], error: Option<RankFailure>) -> Excused {
    let faults = ends
        .iter()
        .filter(|(at, end)| end.kind == PeerEndKind::Faulted && job.common(at.task).restarts_group());
    let gone = faults.map(|(_, end)| end.at).min();
    let mut excused = Excused::default();
    for (at, _) in ends {
        let memory = job.remember(at.task, at.index);
        for crash in std::mem::take(&mut memory.replaced_crashes) {
            if gone.is_some_and(|gone| crash.is_crash_after(gone)) || is_victim_of(&crash, error) {
                memory.charged = memory.charged.saturating_sub(crash.is_charged.into());
                excused.add(*at, crash);
            }
        }
    }
    excused
}

/// Takes back the crash of the last attempt of an index. `false` if the index will not run again anyway.
fn excuse(job: &mut Job, group: &TaskGroup, at: IndexRef, end: PeerEnd) -> bool {
    let state = job.task(at.task).indices.state(at.index);
    if job.cancels(at.task) || !matches!(state, Some(IndexState::Pending | IndexState::Failed)) {
        return false;
    }
    job.set_index(at.task, at.index, IndexState::Pending);
    let memory = job.remember(at.task, at.index);
    memory.charged = memory.charged.saturating_sub(end.is_charged.into());
    memory.not_before = Tick(0);
    // This also ends the doubt about its checkpoint.
    memory.cause = Some(Cause::Evicted(StopReason::Group));
    let number = memory.attempts;
    if job.task(at.task).indices.count(IndexState::Failed) == 0 {
        let reason = format!(
            "attempt {number} failed after a peer in the group {} was gone; this does not count as a retry",
            group.name
        );
        job.task_mut(at.task).reason = Some(reason.into());
    }
    true
}
