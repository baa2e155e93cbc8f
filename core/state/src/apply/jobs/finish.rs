//! The effects of the end of an attempt, and its history row. Out of scope: its cause (`final_cause`), and whether
//! another attempt follows (`next_state`).

use super::failed_results::rejected_results;
use super::next_state::{Ending, Next, count_and_decide};
use crate::apply::Apply;
use crate::jobs::job::Phase;
use crate::rows::History;
use crate::training::culprits::with_verdict;
use muster_model::artifacts::artifact::Artifact;
use muster_model::event::Event;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::next_resume;
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::time::Stamp;
use muster_model::training::lineage::{Quality, saves};
use muster_model::workers::worker::WorkerState;

/// What follows the end of an attempt.
struct Decision {
    next: Next,
    /// Whether the end has used one of `retry.attempts`.
    is_charged: bool,
}

impl Apply<'_> {
    /// Ends a live attempt. `ran_ms` is the time that its program ran, if the worker has measured
    /// it.
    pub(crate) fn end(&mut self, token: Token, cause: Cause, artifacts: &[Artifact], ran_ms: Option<u64>) {
        // 1. Check its result, while it is live.
        let last_metrics = self.last_metrics(token);
        self.judge_load(token, &cause);
        let (cause, artifacts) = self.checked_result(token, cause, artifacts);
        let artifacts = &*artifacts;
        // 2. Free what it holds.
        self.book_start_of_move(token);
        let Some(mut attempt) = self.unlink_ended(token, &cause) else { return };
        let at = attempt.at;
        // 3. Find its final cause, and the next state of its index.
        let (cause, out_of_time) = self.cause_for_index(&attempt, cause, ran_ms);
        let Some(Decision { next, is_charged }) = self.decide_next(&attempt, &cause, out_of_time.as_deref())
        else {
            return;
        };
        let retried = next.state == IndexState::Pending && cause != Cause::GroupEnded;
        // 4. Store that state, and the results.
        self.set_next_state(&attempt, &cause, &next, retried, artifacts);
        let rules = self.state.rules();
        let job = self.job_mut(at.job);
        job.keep_metrics(at, attempt.number, last_metrics);
        let is_peer = job.common(at.task).group.is_some();
        let is_tolerated = job.search(at.task).is_some() || job.tolerates(at.task, &cause);
        let has_sampling = job.sampling(at.task).is_some();
        let is_over = job.task(at.task).indices.is_over();
        let waits = job.task(at.task).phase == Phase::Waiting;
        let awaits_verdict = job.may_lose_success(attempt.verdicts.exited, rules);
        if next.state == IndexState::Succeeded && !artifacts.is_empty() && !awaits_verdict {
            self.publish_outputs(at, Some((attempt.number, token)), None);
        }
        if next.state == IndexState::Succeeded {
            self.store_result(&attempt, artifacts);
        }
        if next.state == IndexState::Succeeded && !is_peer {
            self.drop_results(at);
        }
        // 5. Record the end for its group, its job and its workers.
        if is_peer {
            self.note_peer_end(&attempt, &cause, is_charged);
        } else if next.state == IndexState::Failed && !is_tolerated {
            self.note_failure(at.job, &cause);
        }
        if retried {
            self.count_eviction(&attempt, &cause);
            self.leave_move_facts(&attempt, &cause);
        }
        let workers: Vec<WorkerId> = attempt.seats.iter().map(|s| s.worker).collect();
        self.count_end(&attempt, &cause);
        self.weigh_end(&attempt, &cause, ran_ms);
        self.note_refusal(&attempt, &cause);
        if rules.results_are_kept() {
            let rejected = rejected_results(next.state, artifacts).into_iter();
            attempt
                .remnants
                .extend(rejected.map(|it| Remnant::Rejected(Box::new(Artifact { items: None, ..it }))));
        }
        let ended = self.history(attempt, cause, retried);
        self.remember_seats();
        self.record_crash();
        self.compare_end(&workers);
        workers.into_iter().for_each(|worker| self.settle_drain(worker));
        // 6. Let its task continue.
        if waits {
            // A rerun may have set the task back to waiting while the attempt ran, and its parents
            // may have ended since.
            self.consider(at.job, at.task);
        }
        if is_over {
            self.close_if_done(at.job, at.task);
            self.end_job_at(at.job, ended);
        } else if has_sampling {
            self.close_if_done(at.job, at.task);
        }
    }

    /// Books the attempt for the last time, and removes it from the live ones.
    fn unlink_ended(&mut self, token: Token, cause: &Cause) -> Option<Attempt> {
        self.count_end_of(token, cause);
        if let Some(job) = self.state.live.get(&token).map(|attempt| attempt.at.job) {
            self.book_queue(job);
        }
        let attempt = self.state.unlink(token)?;
        self.count_ended(&attempt);
        let at = attempt.at;
        if cause.server_outage().is_some() || self.state.has_met_outage(at) {
            self.changes.reread(at.job, at.task);
        }
        Some(attempt)
    }

    /// Chooses the checkpoint for the next attempt, and counts the end. `None` if the job is gone.
    fn decide_next(
        &mut self,
        attempt: &Attempt,
        cause: &Cause,
        out_of_time: Option<&str>,
    ) -> Option<Decision> {
        let at = attempt.at;
        let is_clean = self.discard_spoiled(attempt);
        let earlier_size = self.judge_growth(attempt, cause);
        // A new size is a likelier cause than the checkpoint.
        let doubt = self.doubt(attempt, cause).filter(|_| earlier_size.is_none());
        let remembered = doubt.as_ref().map_or(cause, |doubt| &doubt.cause);
        let resumes = next_resume(self.state.checkpoints(at), Some(remembered), self.state.has_dir(at));
        let resumes = resumes.filter(|it| it.quality() > Quality::OnlyLogs).map(|checkpoint| checkpoint.step);
        self.revoke_setback(attempt, cause, resumes);
        let by_cluster = self.state.is_from_backup(attempt.token) || *cause == Cause::NoLeader;
        let starts_elsewhere = self.is_startable_elsewhere(attempt, cause);
        if attempt.is_outdated() {
            self.retire_checkpoints(at, 0);
        }
        let oldest = saves(self.state.checkpoints(at)).next().map(|it| it.step);
        let have_all_failed = self.state.has_dir(at)
            && matches!(remembered, Cause::BadCheckpoint { step, .. } if doubt.is_some() && Some(*step) == oldest);
        let now = self.stamp.tick;
        let job = self.state.jobs.get_mut(at.job)?;
        let failed_step = doubt.as_ref().and_then(|doubt| doubt.failed).filter(|_| !job.cancels(at.task));
        let ending = Ending {
            attempt,
            cause,
            now,
            resumes,
            failed_step,
            earlier_size,
            have_all_failed,
            is_clean,
            by_cluster,
            starts_elsewhere,
            out_of_time,
        };
        let next = count_and_decide(job, &ending);
        // The memory of a failed index names the failure.
        if let Some(doubt) = doubt.filter(|_| next.state != IndexState::Failed) {
            job.remember(at.task, at.index).cause = Some(doubt.cause);
        }
        Some(Decision {
            next,
            is_charged: cause.is_charged() && failed_step.is_none() && earlier_size.is_none(),
        })
    }

    fn set_next_state(
        &mut self,
        attempt: &Attempt,
        cause: &Cause,
        next: &Next,
        retried: bool,
        artifacts: &[Artifact],
    ) {
        let at = attempt.at;
        let keeps_results = self.state.rules().results_are_kept();
        let Some(job) = self.state.jobs.get_mut(at.job) else { return };
        if cause.is_lost() || retried {
            let facts = job.facts_mut();
            facts.lost += u64::from(cause.is_lost());
            facts.retried += u64::from(retried);
        }
        if job.common(at.task).group.is_some() && cause.is_charged() {
            job.clear_outdated_reason(at.task);
        }
        job.set_index(at.task, at.index, next.state);
        if let Some(reason) = &next.reason {
            job.task_mut(at.task).reason = Some(reason.as_str().into());
        }
        let rejected = match cause {
            _ if keeps_results => rejected_results(next.state, artifacts),
            Cause::Contract(_) => artifacts.iter().filter(|it| it.is_rejected()).cloned().collect(),
            _ => Vec::new(),
        };
        if !rejected.is_empty() {
            job.set_artifacts(at.task, at.index, rejected);
        }
        match next.state {
            IndexState::Succeeded => {
                job.forget(at.task, at.index);
                if attempt.number > 1 {
                    // A rerun of a parent may run the index again, with the next number.
                    job.remember(at.task, at.index).attempts = attempt.number;
                }
                let has_earlier = keeps_results && !job.task(at.task).indices.artifacts(at.index).is_empty();
                if has_earlier || !artifacts.is_empty() {
                    job.set_artifacts(at.task, at.index, artifacts.to_vec());
                }
            }
            IndexState::Pending => {
                job.remember(at.task, at.index).not_before = self.stamp.tick.plus(next.wait_ms);
                job.question_after(attempt, cause, self.stamp.tick);
                self.changes.returned.push(at);
            }
            // Logs and kept files have the number in their names, so a rerun must not use it again.
            IndexState::Cancelled | IndexState::Pruned => {
                job.remember(at.task, at.index).attempts = attempt.number;
            }
            _ => {}
        }
    }

    /// Returns when the attempt ended.
    fn history(&mut self, mut attempt: Attempt, cause: Cause, retried: bool) -> Stamp {
        let (started, ended) = self.span(&attempt);
        if cause.kind() == CauseKind::Success {
            self.end_stall_by_success(&mut attempt, ended.tick);
        }
        // A later cancel or a device fault can have replaced the cause.
        let failed_rank =
            attempt.failed_rank().filter(|_| attempt.failed.as_ref() == Some(&cause) && cause.is_of_rank());
        let is_stalled_gang = cause == Cause::Stalled && !attempt.ranks.is_empty();
        let failed_rank = if is_stalled_gang { attempt.verdicts.culprit() } else { failed_rank };
        self.events.push(Event::AttemptEnded {
            at: attempt.at,
            number: attempt.number,
            token: attempt.token,
            workers: attempt.seats.iter().map(|s| s.worker).collect(),
            cause: cause.clone(),
            retried,
        });
        let saved_at = self.saved_at(&attempt, &cause);
        let timesheet = self.state.timesheet(&attempt).map(Box::new);
        let is_only = attempt.number == 1 && cause.kind() == CauseKind::Success;
        let paths = if is_only { Vec::new() } else { self.state.task_paths(&attempt) };
        let worker_names =
            attempt.seats.iter().map(|seat| self.state.worker(seat.worker).map(|it| it.spec.name.clone()));
        let worker_names: Vec<String> = worker_names.map(Option::unwrap_or_default).collect();
        let row = History {
            worker_names,
            paths,
            at: attempt.at,
            number: attempt.number,
            token: attempt.token,
            seats: attempt.seats,
            cause,
            placed: attempt.placed,
            started,
            ended,
            retried,
            resumed: attempt.progress.resumed,
            committed: attempt.progress.committed,
            asked: attempt.asked,
            verdicts: attempt.verdicts,
            saved_at,
            timesheet,
            remnants: attempt.remnants,
            failed_rank,
        };
        self.changes.history.push(with_verdict(row, self.state));
        ended
    }

    /// Changes a draining worker to drained after its last attempt and, until the deadline, its last upload.
    pub(crate) fn settle_drain(&mut self, id: WorkerId) {
        let Some(worker) = self.state.worker(id).filter(|w| w.state == WorkerState::Draining) else { return };
        let deadline = worker.drain.as_ref().and_then(|drain| drain.deadline);
        if self.state.loads.get(&id).is_none_or(|load| load.tokens.is_empty())
            && (deadline.is_some_and(|at| at <= self.stamp.tick) || !self.state.awaits_upload(id))
            && let Some(worker) = self.state.workers.get_mut(&id)
        {
            worker.state = WorkerState::Drained;
            worker.changed = self.stamp;
            self.events.push(Event::WorkerChanged { worker: id });
        }
    }
}
