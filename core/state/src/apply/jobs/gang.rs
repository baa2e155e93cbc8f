//! Ranks of an attempt: how each rank ends, and the effect on the others. An attempt that is not a
//! gang has one rank and ends with it.
//!
//! A gang ends when its last rank has ended, by its worker's report or because the worker's lease
//! has expired. Until then its index is live, so that the index is not granted again while a rank
//! may still run (I9).

use crate::apply::Apply;
use muster_model::artifacts::artifact::Artifact;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::Placement;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, Cause, EXIT_SAVED, RankState, StopReason};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::placement::GANG_PORTS;
use muster_model::training::first_failure::{
    FailureKind, RankFailure, failed_alone, failed_first, left_early,
};
use muster_model::workers::fault_record::Proof;
use std::collections::BTreeSet;

impl Apply<'_> {
    /// Whether the ranks are on different workers, and their port is not in use by another gang.
    pub(crate) fn may_meet(&self, placement: &Placement, gang: bool) -> bool {
        if !gang {
            return placement.port == 0;
        }
        let workers: BTreeSet<WorkerId> = placement.seats.iter().map(|s| s.worker).collect();
        let Some(first) = placement.seats.first().map(|s| s.worker) else { return false };
        let taken = self.ports_on(first).contains(&placement.port);
        workers.len() == placement.seats.len() && GANG_PORTS.contains(&placement.port) && !taken
    }

    /// Records the end of a rank with its own cause. `ran_ms` is the time that its program ran, if
    /// the worker has measured it.
    pub(crate) fn rank_ends(
        &mut self,
        token: Token,
        rank: u32,
        cause: Cause,
        artifacts: &[Artifact],
        ran_ms: Option<u64>,
    ) {
        let job = self.state.live.get(&token).and_then(|attempt| self.state.jobs.get(&attempt.at.job));
        let is_batch = job.is_some_and(|job| job.spec.is_batch());
        let keeps_results = self.state.rules().results_are_kept();
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        let Some(state) = attempt.ranks.get_mut(rank as usize) else {
            return self.end(token, cause, artifacts, ran_ms);
        };
        let before = std::mem::replace(state, RankState::Ended);
        let was_running = before == RankState::Running;
        if may_share_launch_error(attempt.failed.as_ref(), &cause, before) {
            for state in attempt.ranks.iter_mut().filter(|state| **state == RankState::Failed) {
                *state = RankState::Ended;
            }
        }
        if cause == Cause::Exit(0) {
            // Two are enough to know that it was not the only one.
            if !is_batch && attempt.remnants.iter().filter(|it| has_left(it)).count() < 2 {
                attempt.remnants.push(Remnant::Failure(RankFailure::new(rank, FailureKind::Left, 0)));
            }
            if rank == 0 {
                attempt.artifacts.extend_from_slice(artifacts);
            }
            if rank == 0 && is_batch {
                // The script has succeeded. The other ranks only waited for its steps, so their ends do not count.
                attempt.failed.get_or_insert(cause);
                if !attempt.is_storing() {
                    attempt.state = AttemptState::Stopping;
                }
            }
        } else {
            // A cancel overrides the success of a rank.
            let is_cancelled = keeps_results && cause == Cause::Cancelled;
            if rank == 0 && (is_cancelled || artifacts.iter().any(Artifact::is_rejected)) {
                attempt.artifacts.extend_from_slice(artifacts);
            }
            // The first rank that fails determines the cause. There is one exception: if a machine
            // fails under a running rank, the other ranks notice it first and exit with an error,
            // which is not the task's fault.
            let excuses = cause.is_lost() && was_running;
            // A stop for the group is no cause either, if this rank shows why the group had to stop.
            let replaces = |first: &Cause| {
                (excuses && first.is_charged())
                    || *first == Cause::Evicted(StopReason::Group)
                    || (*first == Cause::GroupEnded && cause.is_charged())
            };
            if attempt.failed.as_ref().is_none_or(replaces) {
                attempt.failed = Some(cause);
                // After a request to stop, the order in which the ranks end has no meaning.
                if attempt.stop.is_none() {
                    attempt.set_failed_rank(rank);
                }
            }
            // The resources of a storing attempt are free already.
            if !attempt.is_storing() {
                attempt.state = AttemptState::Stopping;
            }
        }
        if attempt.ranks.iter().any(|r| !r.has_ended()) {
            if attempt.failed.is_some() {
                let at = attempt.at;
                self.mark_group(at);
            }
            self.on_rank_changed(token, rank);
            self.free_if_storing(token);
            return;
        }
        let mut artifacts = std::mem::take(&mut attempt.artifacts);
        let cause = match (attempt.stop, attempt.failed.clone()) {
            (Some(StopReason::Cancel), None) if attempt.is_kept() => Cause::Exit(0),
            (Some(StopReason::Cancel), _) => Cause::Cancelled,
            (_, failed) => failed.unwrap_or(Cause::Exit(0)),
        };
        let cause = match cause {
            Cause::Exit(0) => super::rank_outputs::take_merged(&attempt.remnants, &mut artifacts),
            failure => failure,
        };
        if keeps_results && cause == Cause::Exit(0) {
            // The merged outputs have what the ranks have reported in case of a failure.
            artifacts.retain(|artifact| !artifact.is_rejected());
        }
        if !may_be_of_victim(&cause) || left_early(&attempt.remnants).is_none() {
            attempt.remnants.retain(|it| !has_left(it));
        }
        let is_shared = is_not_executed(&cause) && attempt.failed_rank().is_none();
        if may_be_of_victim(&cause) && !is_shared {
            name_culprit(attempt);
        }
        self.end(token, cause, &artifacts, ran_ms);
    }

    /// Adds the crash of the gang that has just ended to the history of its culprit's worker.
    pub(crate) fn record_crash(&mut self) {
        if let Some(ended) = self.changes.history.last().filter(|it| it.seats.len() > 1)
            && may_be_of_victim(&ended.cause)
            && !ended.verdicts.is_failed_load
            && let Some(rank) = ended.failed_rank.filter(|rank| failed_alone(&ended.remnants, *rank))
            && let Some(worker) = ended.seats.get(rank as usize).and_then(|it| self.state.worker(it.worker))
        {
            // The other ranks may have been stopped just before the same exit. The event then follows with the proof.
            if !has_only_exit(&ended.remnants) {
                let detail = format!("rank {rank} of job {} failed first", ended.at.job);
                self.recorded.push(Happened::new(
                    ClusterEventKind::WorkerSuspected,
                    &worker.spec.name,
                    detail,
                ));
            }
            let (worker, at) = (worker.id, ended.at);
            self.blame_worker(worker, at, Proof::Missing);
        }
    }
}

/// Whether the launch error of the first rank says nothing about its worker: another rank has it too, or
/// was stopped before it could miss the same program.
fn may_share_launch_error(first: Option<&Cause>, other: &Cause, before: RankState) -> bool {
    if first.is_some_and(is_not_executed) {
        return first == Some(other) || before == RankState::Starting;
    }
    let Some(Cause::Launch(first)) = first else { return false };
    matches!(other, Cause::Launch(why) if why.kind == first.kind)
        || (first.program.is_some() && before == RankState::Starting)
}

/// Whether a shell reports that it cannot execute or find its command.
fn is_not_executed(cause: &Cause) -> bool {
    matches!(cause, Cause::Exit(126 | 127))
}

/// Whether an exit code is all the evidence: no rank has printed an error, was killed or has lost a connection.
fn has_only_exit(remnants: &[Remnant]) -> bool {
    remnants.iter().filter_map(Remnant::failure).all(|it| it.kind == FailureKind::Exited)
}

fn has_left(remnant: &Remnant) -> bool {
    remnant.failure().is_some_and(|it| it.kind == FailureKind::Left)
}

/// Whether a rank can end in this way because another one has failed.
pub(crate) fn may_be_of_victim(cause: &Cause) -> bool {
    matches!(cause, Cause::Exit(_) | Cause::Signal(_)) && !matches!(cause, Cause::Exit(0 | EXIT_SAVED))
}

/// Names the rank that failed first in place of the one that ended first. The cause stays, because exit
/// codes and retries depend on it.
fn name_culprit(attempt: &mut Attempt) {
    let failures: Vec<RankFailure> = attempt.remnants.iter().filter_map(Remnant::failure).collect();
    // The rank that gave the cause may have reported no failure.
    if !failures.iter().any(|it| it.gave_cause) {
        return;
    }
    // The other ranks may have given up waiting for one that hangs.
    let hung = attempt.verdicts.stall.as_ref().and_then(|stall| stall.culprit()).map(|it| it.rank);
    match failed_first(&failures).or(hung) {
        Some(rank) => attempt.set_failed_rank(rank),
        None => attempt.ranks.fill(RankState::Ended),
    }
}
