//! The end of an attempt: its cause, whether another attempt follows, and its history row.

use crate::apply::Apply;
use crate::apply::training::stall;
use crate::jobs::job::{Job, Phase};
use crate::jobs::server_waits::AWAITED_HOURS;
use crate::rows::History;
use muster_model::artifacts::artifact::Artifact;
use muster_model::compat::version::Rules;
use muster_model::event::Event;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause, EXIT_SAVED, INTERRUPTED, Outcome, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::{Retry, Unstarted};
use muster_model::jobs::checkpoint::next_resume;
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::retry::ChargedEnd;
use muster_model::time::Stamp;
use muster_model::training::first_failure::{FailureKind, RankFailure};
use muster_model::training::lineage::{Quality, saves};
use muster_model::workers::worker::WorkerState;

/// Number of consecutive launch failures after which the index fails, because the user's command is
/// the likely reason.
pub const LAUNCHES_MAX: u8 = 3;
/// Number of consecutive `lost` attempts without a committed checkpoint after which the index is
/// held, because the task itself may crash its workers.
pub const LOST_MAX: u8 = 3;
/// Number of consecutive `device` attempts after which the index is held, because the task itself
/// may cause the device faults.
pub const DEVICE_FAULTS_MAX: u8 = 3;
/// An attempt in a group that has run this long has made progress, ms. Its peers may have its state, so it
/// needs no checkpoint to show that.
const SERVED_MS: u64 = 600_000;
/// Delay before the next launch, ms. Doubled after each launch failure.
const LAUNCH_BACKOFF_MS: u64 = 200;
/// Delay before the next launch if the store could not be read, ms. Doubled for each further one,
/// at most [`STORE_DOUBLINGS`] times: an attempt that waits for the store holds its GPUs.
const STORE_BACKOFF_MS: u64 = 30_000;
const STORE_DOUBLINGS: u8 = 4;
/// The first and the longest delay after a passing fault of another server, ms. The leader forgets after three
/// minutes on which workers a start has failed, so the longest one is shorter.
const SERVER_BACKOFF_MS: u64 = 2_000;
const SERVER_BACKOFF_MAX_MS: u64 = 120_000;
/// How often the delay after a launch failure is doubled at most. Only launches without a shim are
/// repeated that often.
const LAUNCH_DOUBLINGS: u8 = 7;

/// The next state of the index.
struct Next {
    state: IndexState,
    wait_ms: u64,
    reason: Option<String>,
}

impl Apply<'_> {
    /// Ends a live attempt. `ran_ms` is the time that its program ran, if the worker has measured
    /// it.
    pub(crate) fn end(&mut self, token: Token, cause: Cause, artifacts: &[Artifact], ran_ms: Option<u64>) {
        let last_metrics = self.last_metrics(token);
        self.judge_load(token, &cause);
        let cause = self.cause_after_rerun(token, cause);
        let cause = self.revoke_pruning(token).unwrap_or(cause);
        let (cause, artifacts) =
            self.guard_cause(token, &cause).map_or((cause, artifacts), |cause| (cause, &[][..]));
        let (cause, artifacts) =
            self.end_trial(token, &cause, artifacts).map_or((cause, artifacts), |cause| (cause, &[][..]));
        let (cause, artifacts) = self.judge_end(token, cause, artifacts);
        let artifacts = &*artifacts;
        let rules = self.state.rules();
        let keeps_number = rules.reruns_include_dependents();
        self.count_end_of(token, &cause);
        if let Some(job) = self.state.live.get(&token).map(|attempt| attempt.at.job) {
            self.book_queue(job);
        }
        let Some(attempt) = self.state.unlink(token) else { return };
        self.count_ended(&attempt);
        let at = attempt.at;
        if cause.server_outage().is_some() || self.state.has_met_outage(at) {
            self.changes.reread(at.job, at.task);
        }
        let counts_cancelled = rules.cancelled_attempts_count();
        let has_saved = attempt.progress.committed.is_some();
        let cause = if cause == Cause::Exit(EXIT_SAVED) && has_saved { Cause::Saved } else { cause };
        let (cause, out_of_time) = self.count_run_time(&attempt, cause, ran_ms);
        let cause = self.state.weigh_refusal(at, cause);
        let is_clean = self.discard_spoiled(&attempt);
        let doubt = self.doubt(&attempt, &cause);
        let remembered = doubt.as_ref().map_or(&cause, |doubt| &doubt.cause);
        let resumes = next_resume(self.state.checkpoints(at), Some(remembered), self.state.has_dir(at));
        let resumes = resumes.filter(|it| it.quality() > Quality::OnlyLogs).map(|checkpoint| checkpoint.step);
        self.revoke_setback(&attempt, &cause, resumes);
        let by_cluster = self.state.is_from_backup(token) || cause == Cause::NoLeader;
        let starts_elsewhere = self.is_startable_elsewhere(&attempt, &cause);
        if attempt.is_outdated() {
            self.state.checkpoints.remove(&at);
        }
        let oldest = saves(self.state.checkpoints(at)).next().map(|it| it.step);
        let have_all_failed = self.state.has_dir(at)
            && matches!(remembered, Cause::BadCheckpoint { step, .. } if doubt.is_some() && Some(*step) == oldest);
        let Some(job) = self.state.jobs.get_mut(at.job) else { return };
        let failed = doubt.as_ref().and_then(|doubt| doubt.failed).filter(|_| !job.cancels(at.task));
        let is_peer = job.common(at.task).group.is_some();
        if is_peer && attempt.started.is_some_and(|started| self.stamp.tick.since(started.tick) >= SERVED_MS)
        {
            let memory = job.remember(at.task, at.index);
            memory.lost = 0;
            memory.device = 0;
        }
        let mut next = match failed {
            Some(step) => try_other(job, &attempt, step, resumes, rules),
            None => next_of(job, &attempt, &cause, resumes, by_cluster, starts_elsewhere, rules),
        };
        if cause.kind() == CauseKind::NotFinite && next.state == IndexState::Failed {
            (next.state, next.reason) = super::guard::roll_back(job, at, resumes, is_clean);
        }
        // The reason of an earlier attempt announces a next one.
        let is_outdated = attempt.number > 1 && job.task(at.task).reason.is_some();
        if matches!(next.state, IndexState::Failed | IndexState::Cancelled)
            && next.reason.is_none()
            && (is_outdated || have_all_failed)
            && rules.has_additions_of_0_4()
        {
            let kept = if have_all_failed {
                "; the program has failed with all checkpoints, which are kept"
            } else {
                ""
            };
            next.reason = Some(format!(
                "{}the last attempt ({}) ended: {cause}{kept}",
                of_index(job, &attempt),
                attempt.number
            ));
        }
        let next = if out_of_time.is_some()
            && !matches!(next.state, IndexState::Succeeded | IndexState::Cancelled)
        {
            Next { state: IndexState::Failed, wait_ms: 0, reason: out_of_time }
        } else {
            next
        };
        let is_pruned = next.state != IndexState::Succeeded
            && job.trial(at.task, at.index).is_some_and(|it| it.is_pruned);
        let next =
            if is_pruned { Next { state: IndexState::Pruned, wait_ms: 0, reason: None } } else { next };
        let (is_trial, has_sampling) = (job.search(at.task).is_some(), job.sampling(at.task).is_some());
        let retried = next.state == IndexState::Pending && cause != Cause::GroupEnded;
        // The memory of a failed index names the failure.
        if let Some(doubt) = doubt.filter(|_| next.state != IndexState::Failed) {
            job.remember(at.task, at.index).cause = Some(doubt.cause);
        }
        if cause.is_lost() || retried {
            let facts = job.facts_mut();
            facts.lost += u64::from(cause.is_lost());
            facts.retried += u64::from(retried);
        }
        if is_peer && cause.is_charged() {
            job.clear_outdated_reason(at.task);
        }
        job.set_index(at.task, at.index, next.state);
        if let Some(reason) = &next.reason {
            job.task_mut(at.task).reason = Some(reason.as_str().into());
        }
        if matches!(cause, Cause::Contract(_)) && artifacts.iter().any(Artifact::is_rejected) {
            job.set_artifacts(
                at.task,
                at.index,
                artifacts.iter().filter(|a| a.is_rejected()).cloned().collect(),
            );
        }
        match next.state {
            IndexState::Succeeded => {
                job.forget(at.task, at.index);
                if keeps_number && attempt.number > 1 {
                    // A rerun of a parent may run the index again, with the next number.
                    job.remember(at.task, at.index).attempts = attempt.number;
                }
                if !artifacts.is_empty() {
                    job.set_artifacts(at.task, at.index, artifacts.to_vec());
                }
            }
            IndexState::Pending => {
                job.remember(at.task, at.index).not_before = self.stamp.tick.plus(next.wait_ms);
                if rules.servers_are_asked() {
                    job.question_after(&attempt, &cause, self.stamp.tick);
                }
                self.changes.returned.push(at);
            }
            // Logs and kept files have the number in their names, so a rerun must not use it again.
            IndexState::Cancelled | IndexState::Pruned if counts_cancelled => {
                job.remember(at.task, at.index).attempts = attempt.number;
            }
            _ => {}
        }
        job.keep_metrics(at, attempt.number, last_metrics);
        let run = job.task(at.task);
        let is_over = run.indices.is_over();
        let waits = run.phase == Phase::Waiting;
        if next.state == IndexState::Succeeded && !artifacts.is_empty() {
            self.publish_outputs(at, Some((attempt.number, token)), None);
        }
        if next.state == IndexState::Succeeded {
            self.store_result(&attempt, artifacts);
        }
        if is_peer {
            self.note_peer_end(&attempt, &cause, cause.is_charged() && failed.is_none());
        } else if next.state == IndexState::Failed && !is_trial {
            self.note_failure(at.job, &cause);
        }
        if retried {
            self.count_eviction(&attempt, &cause);
        }
        let workers: Vec<WorkerId> = attempt.seats.iter().map(|s| s.worker).collect();
        self.count_end(&attempt, &cause);
        self.blame_end(&attempt, &cause, ran_ms);
        self.note_refusal(&attempt, &cause);
        let ended = self.history(attempt, cause, retried);
        self.remember_seats();
        self.record_crash();
        self.compare_end(&workers);
        workers.into_iter().for_each(|worker| self.settle_drain(worker));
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
        let has_paths = !is_only && self.state.rules().has_additions_of_0_4();
        let paths = if has_paths { self.state.task_paths(&attempt) } else { Vec::new() };
        let named = attempt.seats.iter().filter(|_| self.state.rules().attempts_keep_names());
        let worker_names = named.map(|seat| self.state.worker(seat.worker).map(|it| it.spec.name.clone()));
        let worker_names: Vec<String> = worker_names.map(Option::unwrap_or_default).collect();
        self.changes.history.push(History {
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
        });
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

/// The next state of an index that has failed with the checkpoint of step `failed`, and resumes
/// from another one. The failure is not charged, and the retry policy does not matter.
fn try_other(job: &mut Job, attempt: &Attempt, failed: u64, resumes: Option<u64>, rules: Rules) -> Next {
    let memory = job.remember(attempt.at.task, attempt.at.index);
    memory.attempts = attempt.number;
    (memory.lost, memory.launch, memory.device) = (0, 0, 0);
    let then = resumes
        .map_or_else(|| "starts from the beginning".to_owned(), |older| format!("resumes from step {older}"));
    let after = if attempt.progress.resumed.is_none() {
        "the logs of an earlier one were restored".to_owned()
    } else if attempt.verdicts.has_opened_save() || !rules.saves_are_graded() {
        format!("it had resumed from step {failed}")
    } else {
        format!("step {failed} was restored")
    };
    let reason = format!(
        "{}attempt {} failed soon after {after}, so the next one {then}; this does not count as a retry",
        of_index(job, attempt),
        attempt.number
    );
    Next { state: IndexState::Pending, wait_ms: 0, reason: Some(reason) }
}

/// The index of the attempt as the begin of a reason. Empty without an array.
fn of_index(job: &Job, attempt: &Attempt) -> String {
    super::server_questions::index_prefix(job, attempt.at)
}

/// The pause after `launch` starts or questions in a row have found the store or another server away, ms.
pub(super) fn outage_pause_ms(kind: Retry, launch: u8, why: &Unstarted) -> u64 {
    let earlier = launch.saturating_sub(1);
    if kind == Retry::AfterStore {
        return STORE_BACKOFF_MS << earlier.min(STORE_DOUBLINGS);
    }
    let own = SERVER_BACKOFF_MS << earlier.min(LAUNCH_DOUBLINGS);
    let asked = why.outage.as_ref().map_or(0, |outage| outage.wait_ms);
    own.min(SERVER_BACKOFF_MAX_MS).max(asked)
}

pub(super) fn given_up_reason(job: JobId, why: &Unstarted) -> String {
    format!(
        "the task has waited {AWAITED_HOURS} hours for a server: {why}; check the address, then run \
         `muster rerun {job} --failed`"
    )
}

/// The next state of the index whose attempt ended. `resumes` is the step from which its next
/// attempt resumes. A loss `by_cluster` does not count: a restore or an outage of the members caused it.
/// With `starts_elsewhere`, a failed launch does not fail the index.
fn next_of(
    job: &mut Job,
    attempt: &Attempt,
    cause: &Cause,
    resumes: Option<u64>,
    by_cluster: bool,
    starts_elsewhere: bool,
    rules: Rules,
) -> Next {
    let plain = |state| Next { state, wait_ms: 0, reason: None };
    match cause {
        Cause::Exit(0) => return plain(IndexState::Succeeded),
        // The group decides, when its last attempt has ended.
        Cause::GroupEnded => return plain(IndexState::Pending),
        Cause::Cancelled => return plain(IndexState::Cancelled),
        _ => {}
    }
    let at = attempt.at;
    let task = at.task.0 as usize;
    // A checkpoint that the next attempt does not resume from is no progress.
    let has_progress = attempt.progress.committed.is_some() && resumes > attempt.progress.resumed;
    if has_progress && job.common(at.task).retry.resets_on_progress {
        job.remember(at.task, at.index).charged = 0;
    }
    if *cause == Cause::Stalled && stall::begins_count(job, attempt) {
        job.remember(at.task, at.index).charged = 0;
    }
    let memory = job.remember(at.task, at.index);
    memory.attempts = attempt.number;
    let kind = rules.retry(cause.kind());
    let is_bystander = *cause == Cause::Evicted(StopReason::Group);
    if kind == Retry::Untried || (is_bystander && attempt.started.is_none()) {
        // Nothing was tried, so this neither adds to earlier failures nor ends their series.
        let state = if job.cancels(at.task) { IndexState::Cancelled } else { IndexState::Pending };
        return Next { state, wait_ms: LAUNCH_BACKOFF_MS, reason: None };
    }
    memory.charged += u32::from(cause.is_charged());

    let got_on = attempt.progress.committed.is_some();
    memory.lost = match cause {
        cause if cause.is_lost() && !got_on => memory.lost + u8::from(!by_cluster),
        _ if is_bystander && !got_on => memory.lost,
        _ => 0,
    };
    // Launches that lacked a server or the shim are counted apart from others, and their number never
    // fails the index.
    let apart =
        |kind: Retry| matches!(kind, Retry::AfterStore | Retry::AfterServer | Retry::Endless).then_some(kind);
    let is_same_kind = memory.cause.as_ref().and_then(|last| apart(rules.retry(last.kind()))) == apart(kind);
    memory.launch = match cause {
        Cause::Launch(_) if is_same_kind => memory.launch.saturating_add(1),
        Cause::Launch(_) => 1,
        _ => 0,
    };
    memory.device = if matches!(cause, Cause::Device(_)) { memory.device + 1 } else { 0 };
    memory.cause = Some(cause.clone());
    let (charged, lost, launch, device) = (memory.charged, memory.lost, memory.launch, memory.device);
    if job.cancels(at.task) {
        return plain(IndexState::Cancelled);
    }
    let is_interrupted = cause.is_lost() || matches!(cause, Cause::Evicted(_) | Cause::Device(_));
    if is_interrupted
        && attempt.started.is_some()
        && job.spec.batch.as_deref().is_some_and(|batch| batch.no_requeue)
    {
        let reason = Some("the script has --no-requeue, so it does not start again".to_owned());
        return Next { state: IndexState::Failed, wait_ms: 0, reason };
    }
    let retry = &job.spec.common(&job.spec.tasks[task]).retry;
    let again = match cause {
        Cause::Exit(code) => retry.tries_again(ChargedEnd::Exit(*code), charged),
        Cause::Signal(n) => retry.tries_again(ChargedEnd::Signal(*n), charged),
        Cause::Launch(why) if why.kind == CauseKind::StartTimeout => {
            retry.tries_again(ChargedEnd::Timeout, charged)
        }
        Cause::Stalled => stall::restarts(job, attempt, charged),
        Cause::Oom => retry.tries_again(ChargedEnd::Oom, charged),
        Cause::Timeout | Cause::Idle => retry.tries_again(ChargedEnd::Timeout, charged),
        Cause::Contract(_) => kind == Retry::Charged && retry.tries_again(ChargedEnd::Contract, charged),
        Cause::Launch(why) if why.kind == CauseKind::Requirements || why.is_final => false,
        Cause::Launch(why) if kind == Retry::AfterServer => {
            let wait_ms = outage_pause_ms(kind, launch, why);
            if job.awaits_server(at, attempt.placed.tick, launch == 1, wait_ms) {
                return Next { state: IndexState::Pending, wait_ms, reason: None };
            }
            let reason = format!("{}{}", of_index(job, attempt), given_up_reason(job.id, why));
            return Next { state: IndexState::Failed, wait_ms: 0, reason: Some(reason) };
        }
        Cause::Launch(why) if kind == Retry::AfterStore => {
            let wait_ms = outage_pause_ms(kind, launch, why);
            return Next { state: IndexState::Pending, wait_ms, reason: None };
        }
        Cause::Launch(_) if launch >= LAUNCHES_MAX && kind != Retry::Endless && !starts_elsewhere => false,
        Cause::Launch(_) => {
            return Next {
                state: IndexState::Pending,
                wait_ms: LAUNCH_BACKOFF_MS << (launch - 1).min(LAUNCH_DOUBLINGS),
                reason: None,
            };
        }
        cause if cause.is_lost() && lost >= LOST_MAX => {
            let reason = format!(
                "{LOST_MAX} consecutive attempts were lost without progress; fix the cause, then run `muster \
                 release`"
            );
            return Next { state: IndexState::Held, wait_ms: 0, reason: Some(reason) };
        }
        Cause::Device(_) if device >= DEVICE_FAULTS_MAX => {
            let reason = format!(
                "{DEVICE_FAULTS_MAX} consecutive attempts ended with a device fault; fix the cause, then run \
                 `muster release`"
            );
            return Next { state: IndexState::Held, wait_ms: 0, reason: Some(reason) };
        }
        Cause::BadCheckpoint { step, reason } => {
            let of = of_index(job, attempt);
            let then = resumes.map_or_else(
                || "none is left, so the task restarts from the beginning".to_owned(),
                |older| format!("it resumes from step {older}"),
            );
            let reason = format!("{of}the checkpoint of step {step} cannot be used ({reason}): {then}");
            return Next { state: IndexState::Pending, wait_ms: 0, reason: Some(reason) };
        }
        Cause::Lost
        | Cause::ShimEnded
        | Cause::ConfirmedLost(_)
        | Cause::NoLeader
        | Cause::Evicted(_)
        | Cause::Device(_)
        | Cause::Saved => {
            return plain(IndexState::Pending);
        }
        Cause::Cancelled | Cause::GroupEnded => false,
    };
    if again && job.common(at.task).skips_backoff(charged, has_progress) {
        plain(IndexState::Pending)
    } else if again {
        Next {
            state: IndexState::Pending,
            wait_ms: retry.backoff.delay_ms(charged, attempt.token.0),
            reason: None,
        }
    } else {
        plain(IndexState::Failed)
    }
}

/// The cause of an end, from the reported outcome and the requested stop. A cancel that was
/// acknowledged while a process ran overrides any result (I10). A success overrides every other
/// requested stop, except that of a stall.
pub(crate) fn cause_of(outcome: &Outcome, remnants: &[Remnant], attempt: &Attempt, rules: Rules) -> Cause {
    // The report of a victim can overtake that of the culprit, which has then failed before its stop.
    let is_own =
        |it: RankFailure| matches!(it.kind, FailureKind::Error | FailureKind::Killed | FailureKind::Exited);
    let has_failed = || match outcome {
        Outcome::Oom | Outcome::ShimEnded | Outcome::Fenced => true,
        Outcome::Exit(_) | Outcome::Signal(_) => remnants.iter().filter_map(Remnant::failure).any(is_own),
        _ => false,
    };
    let stop = attempt.stop.filter(|stop| *stop != StopReason::Group || !has_failed());
    match (stop, outcome) {
        (Some(StopReason::Cancel), Outcome::Exit(0))
            if attempt.is_kept() && attempt.failed != Some(INTERRUPTED) =>
        {
            Cause::Exit(0)
        }
        (Some(StopReason::Cancel), _) => Cause::Cancelled,
        (Some(StopReason::Stalled), _) => Cause::Stalled,
        (_, Outcome::Exit(0)) => Cause::Exit(0),
        (Some(StopReason::Device(fault)), _) => Cause::Device(fault),
        (Some(StopReason::GroupEnd), _) => Cause::GroupEnded,
        (Some(StopReason::Timeout), _) => Cause::Timeout,
        (Some(StopReason::IdleTooLong), _) => Cause::Idle,
        (
            Some(
                reason @ (StopReason::Drain
                | StopReason::Hold
                | StopReason::Notice
                | StopReason::Budget
                | StopReason::Idle
                | StopReason::Rerun
                | StopReason::Preemption(_)
                | StopReason::Slice
                | StopReason::Move
                | StopReason::Group),
            ),
            _,
        ) => Cause::Evicted(reason),
        (None, Outcome::Exit(code)) => Cause::Exit(*code),
        (None, Outcome::Signal(n)) => Cause::Signal(*n),
        (None, Outcome::Oom) => Cause::Oom,
        (None, Outcome::Launch(reason)) => Cause::Launch(reason.clone()),
        (None, Outcome::ContractOutput(name)) => Cause::Contract(name.clone()),
        (None, Outcome::Fenced) => Cause::Lost,
        (None, Outcome::ShimEnded) => Cause::ShimEnded,
        (None, Outcome::Evicted) => Cause::Evicted(StopReason::Notice),
        (None, Outcome::BadCheckpoint { step, reason }) => Cause::Launch(
            rules.kept(CauseKind::Launch.because(format!("checkpoint of step {step}: {reason}"))),
        ),
    }
}
