//! Records the workers, culprits and spares of a gang, so that every leader places it alike.

use crate::apply::Apply;
use muster_model::command::Placement;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::reply::Reply;
use muster_model::row_key::Key;
use muster_model::time::Tick;
use muster_model::training::seating::KEEP_MS;

impl Apply<'_> {
    /// Records the workers of the attempt that has just ended.
    pub(crate) fn remember_seats(&mut self) {
        let Some(ended) = self.changes.history.last().filter(|it| it.cause != Cause::Exit(0)) else { return };
        let (at, cause, now) = (ended.at, &ended.cause, self.stamp.tick);
        let is_gang = self.state.job(at.job).is_some_and(|job| {
            let common = job.common(at.task);
            (common.gang.is_some() || common.group.is_some())
                && job.spec.replica.is_none()
                && !job.cancels(at.task)
        });
        if !is_gang {
            return;
        }
        let Some(job) = self.state.jobs.get_mut(at.job) else { return };
        // Other tasks have planned with the end of a time limit.
        let is_fault = (cause.is_charged() && !matches!(cause, Cause::Timeout | Cause::Idle))
            || cause.is_lost()
            || matches!(cause, Cause::Launch(_) | Cause::Device(_));
        // A gang that waits for a server keeps no workers, and has no culprit.
        let is_fault = is_fault && cause.server_outage().is_none();
        let backoff_ms = job.remember(at.task, at.index).not_before.since(now);
        let common = job.common(at.task);
        let needs_spare =
            common.spares() > 0 && matches!(cause, Cause::Evicted(StopReason::Notice | StopReason::Drain));
        let returns =
            ended.retried && (is_fault || needs_spare || matches!(cause, Cause::BadCheckpoint { .. }));
        // A replacement also has the first turn after an eviction. A whole group has a turn of its own.
        let is_replaced = common.group.is_some()
            && ended.retried
            && matches!(cause, Cause::Evicted(StopReason::Notice | StopReason::Drain));
        let keep_ms =
            common.keep_ms(backoff_ms).filter(|_| (returns || is_replaced) && !common.restarts_group());
        let shrinks =
            common.grows() && ended.retried && matches!(cause, Cause::Evicted(StopReason::Preemption(_)));
        let seating = job.remember(at.task, at.index).seating.get_or_insert_default();
        seating.workers = ended.seats.iter().map(|seat| seat.worker).collect();
        seating.kept_until = keep_ms.map_or(Tick(0), |ms| now.plus(ms));
        seating.shrinks_until = if shrinks { now.plus(KEEP_MS) } else { Tick(0) };
        if keep_ms.is_none() {
            seating.spares.clear();
        }
        if seating.size_max.is_some() && !seating.grown_from.is_empty() {
            // This end has undone a growth, so no worker is to blame.
            seating.workers = std::mem::take(&mut seating.grown_from);
            return;
        }
        // A requeue is the user's answer to a stall or a straggler.
        let (verdicts, is_requeued) = (&ended.verdicts, *cause == Cause::Evicted(StopReason::Hold));
        let (has_failed, rank) = match (&verdicts.stall, &verdicts.straggler) {
            (Some(_), _) if is_requeued => (true, verdicts.culprit()),
            (None, Some(slow)) if is_requeued => (true, Some(slow.rank)),
            _ if verdicts.is_failed_load => (false, None),
            _ => (is_fault, ended.failed_rank),
        };
        let culprit = rank.and_then(|rank| ended.seats.get(rank as usize)).map(|seat| seat.worker);
        if has_failed {
            seating.on_failure(culprit);
        }
        seating.rotate(has_failed && culprit.is_none(), ended.committed.is_some());
    }

    /// A gang starts again. The spares that it uses, or that it has not kept, are none any more.
    pub(crate) fn use_spares(&mut self, placement: &Placement) {
        let (at, now) = (placement.at, self.stamp.tick);
        if self.state.seating(at).is_some_and(|seating| !seating.spares.is_empty())
            && let Some(job) = self.state.jobs.get_mut(at.job)
            && let Some(seating) = &mut job.remember(at.task, at.index).seating
        {
            let is_kept = now < seating.kept_until;
            seating
                .spares
                .retain(|spare| is_kept && placement.seats.iter().all(|seat| seat.worker != *spare));
        }
    }

    /// Replaces the spares of a live gang.
    pub(crate) fn keep_spares(&mut self, token: Token, workers: &[WorkerId]) -> Reply {
        let unchanged = Reply::Changed { indices: 0 };
        let Some(attempt) = self.state.live.get(&token) else { return unchanged };
        let at = attempt.at;
        let wanted = self.state.job(at.job).map_or(0, |job| job.common(at.task).spares());
        if wanted < workers.len().max(1) || workers.iter().any(|worker| attempt.seat_on(*worker).is_some()) {
            return unchanged;
        }
        let Some(job) = self.state.jobs.get_mut(at.job) else { return unchanged };
        let seating = job.remember(at.task, at.index).seating.get_or_insert_default();
        let since = |id: &WorkerId| (*id, seating.spare_since(*id).unwrap_or(self.stamp.tick));
        let all: Vec<(WorkerId, Tick)> = workers.iter().map(since).collect();
        seating.spares_since = all;
        seating.spares = workers.to_vec();
        self.count_spares(token);
        self.show_again(Key::Live(token));
        Reply::Changed { indices: 1 }
    }
}
