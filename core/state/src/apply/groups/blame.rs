//! Which task has caused the stop of a group. Programs crash within milliseconds when a peer is gone, and a
//! lost machine is known only after its lease. So the group judges when its last attempt has ended, and gives
//! the other indices their attempts back.

use crate::apply::Apply;
use crate::apply::jobs::gang::may_be_of_victim;
use crate::jobs::job::indices::Memory;
use crate::rows::PeerCrash;
use crate::{Job, missed_since};
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::first_failure::{FailureKind, RankFailure, failed_first};
use muster_model::training::group::{PeerEnd, PeerEndKind, TaskGroup};

/// The end of a replaced index has nothing to do with a stop of its group that comes this much later, ms.
const RELATED_MS: u64 = 2_000;
/// Maximum number of replaced crashes that an index keeps. No replacement starts once a needed worker is known to
/// be silent, so only the newest few can be excused.
const CRASHES_MAX: usize = 16;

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
        let failures =
            attempt.remnants.iter().filter_map(Remnant::failure).filter(|it| it.kind != FailureKind::Left);
        let failure = failures.min_by_key(|it| (it.kind == FailureKind::LostPeer, it.at()));
        let is_needed = self.state.job(at.job).is_some_and(|job| job.common(at.task).restarts_group());
        let gone = if is_needed && cause.is_lost() {
            missed_since(attempt.verdicts.silent_since, attempt.placed.tick, self.stamp.tick)
        } else {
            self.stamp.tick
        };
        let end = PeerEnd { at: gone, kind, is_charged, failure };
        let memory = self.job_mut(at.job).remember(at.task, at.index);
        memory.attempts = attempt.number;
        memory.peer.get_or_insert_default().end = Some(end);
    }

    /// The worker of an index has returned within its lease. If its group needs it, the crashes during its silence
    /// are taken back now: its attempt continues, so the group will find no fault to explain them.
    pub(crate) fn excuse_silence(&mut self, silent: IndexRef, since: Tick) {
        let Some(job) = self.state.job(silent.job) else { return };
        let spec = job.spec.clone();
        let Some(group) = spec.group_of(silent.task).filter(|_| job.common(silent.task).restarts_group())
        else {
            return;
        };
        let peers: Vec<(IndexRef, Option<PeerEnd>)> =
            job.peer_memories(group).map(|(at, peer)| (at, peer.end)).collect();
        let is_victim = |end: &PeerEnd| end.kind == PeerEndKind::Crashed && since <= end.at.plus(RELATED_MS);
        let job = self.job_mut(silent.job);
        let mut excused = Vec::new();
        for (at, end) in peers {
            let memory = job.remember(at.task, at.index);
            for crash in memory.replaced_crashes.extract_if(.., |crash| is_victim(crash)) {
                memory.charged = memory.charged.saturating_sub(crash.is_charged.into());
                excused.push(PeerCrash { at, ended: crash.at });
            }
            let has_failed = job.task(at.task).indices.state(at.index) == Some(IndexState::Failed);
            if let Some(end) = end.filter(is_victim)
                && let Some(crash) = excuse(job, group, at, end)
            {
                excused.push(crash);
                // The failure has begun to stop all others, so all must start again, even if one ends with 0.
                let kind = if has_failed { PeerEndKind::Stopped } else { end.kind };
                let peer = job.remember(at.task, at.index).peer.get_or_insert_default();
                peer.end = Some(PeerEnd { kind, is_charged: false, ..end });
            }
        }
        self.changes.excused.append(&mut excused);
        for no in &group.tasks {
            self.changes.reread(silent.job, *no);
        }
        self.mark_group(silent);
    }
}

/// The index is replaced after this end. The loss of a needed machine may still turn out to be its cause.
pub(super) fn keep_replaced_crash(memory: &mut Memory, end: PeerEnd) {
    if end.kind != PeerEndKind::Crashed {
        return;
    }
    if memory.replaced_crashes.len() >= CRASHES_MAX {
        memory.replaced_crashes.remove(0);
    }
    memory.replaced_crashes.push(end);
}

/// Takes back the crashes of replaced attempts that came after the fault of a needed index, and forgets the
/// others. Returns the former.
pub(super) fn excuse_replaced(job: &mut Job, ends: &[(IndexRef, PeerEnd)]) -> Vec<PeerCrash> {
    let faults = ends
        .iter()
        .filter(|(at, end)| end.kind == PeerEndKind::Faulted && job.common(at.task).restarts_group());
    let gone = faults.map(|(_, end)| end.at).min();
    let mut excused = Vec::new();
    for (at, _) in ends {
        let memory = job.remember(at.task, at.index);
        for crash in std::mem::take(&mut memory.replaced_crashes) {
            if gone.is_some_and(|gone| gone <= crash.at.plus(RELATED_MS)) {
                memory.charged = memory.charged.saturating_sub(crash.is_charged.into());
                excused.push(PeerCrash { at: *at, ended: crash.at });
            }
        }
    }
    excused
}

/// Takes the crashes back that another index has caused, and returns them. `ends` are those of the group's last
/// attempts.
pub(super) fn excuse_victims(
    job: &mut Job,
    group: &TaskGroup,
    ends: &[(IndexRef, PeerEnd)],
) -> Vec<PeerCrash> {
    let is_own = |end: &PeerEnd| !matches!(end.kind, PeerEndKind::Finished | PeerEndKind::Stopped);
    let stops_group = |at: IndexRef| {
        job.common(at.task).restarts_group()
            || job.task(at.task).indices.state(at.index) == Some(IndexState::Failed)
    };
    let first = ends.iter().filter(|(at, end)| is_own(end) && stops_group(*at)).map(|(_, end)| end.at).min();
    let Some(first) = first else { return Vec::new() };
    let mut related: Vec<&(IndexRef, PeerEnd)> =
        ends.iter().filter(|(_, end)| is_own(end) && first <= end.at.plus(RELATED_MS)).collect();
    related.sort_by_key(|(_, end)| end.at);
    let culprit = related.iter().position(|(_, end)| end.kind != PeerEndKind::Crashed).unwrap_or_else(|| {
        let numbered = (0..).zip(&related);
        let failures: Vec<RankFailure> =
            numbered.filter_map(|(rank, (_, end))| Some(RankFailure { rank, ..end.failure? })).collect();
        // Without evidence, the first report decides.
        failed_first(&failures).unwrap_or(0) as usize
    });
    related.remove(culprit);
    let crashes = related.into_iter().filter(|(_, end)| end.kind == PeerEndKind::Crashed);
    crashes.filter_map(|(at, end)| excuse(job, group, *at, *end)).collect()
}

/// Takes back the crash of the last attempt of an index. `None` if the index will not run again anyway.
fn excuse(job: &mut Job, group: &TaskGroup, at: IndexRef, end: PeerEnd) -> Option<PeerCrash> {
    let state = job.task(at.task).indices.state(at.index);
    if job.cancels(at.task) || !matches!(state, Some(IndexState::Pending | IndexState::Failed)) {
        return None;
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
    Some(PeerCrash { at, ended: end.at })
}
