//! Which task has caused the stop of a group. Programs crash within milliseconds when a peer is gone, and a
//! lost machine is known only after its lease. So the group judges when its last attempt has ended, and gives
//! the other indices their attempts back.

use crate::Job;
use crate::apply::Apply;
use crate::apply::jobs::gang::may_be_of_victim;
use crate::jobs::job::indices::Memory;
use crate::rows::PeerCrash;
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
        // Peers miss a machine from its last heartbeat on, long before its lease is over.
        let is_needed = self.state.job(at.job).is_some_and(|job| job.common(at.task).restarts_group());
        let silent = attempt.verdicts.silent_since.filter(|_| is_needed && cause.is_lost());
        let end = PeerEnd { at: silent.unwrap_or(self.stamp).tick, kind, is_charged, failure };
        let memory = self.job_mut(at.job).remember(at.task, at.index);
        memory.attempts = attempt.number;
        memory.peer.get_or_insert_default().end = Some(end);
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
    let mut excused = Vec::new();
    for (at, end) in related.into_iter().filter(|(_, end)| end.kind == PeerEndKind::Crashed) {
        let state = job.task(at.task).indices.state(at.index);
        if job.cancels(at.task) || !matches!(state, Some(IndexState::Pending | IndexState::Failed)) {
            continue;
        }
        excused.push(PeerCrash { at: *at, ended: end.at });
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
    }
    excused
}
