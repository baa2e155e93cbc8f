//! Rerun: runs the indices without success again, and all tasks that depend on them.

use super::job_actions::covers;
use crate::apply::{Answer, Apply};
use crate::jobs::job::{Job, Phase, TaskRun};
use muster_model::command::Target;
use muster_model::compat::version::Rules;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::dag::Parents;
use muster_model::jobs::job::{IndexState, TaskOutcome};
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Tick;
use std::collections::BTreeSet;

impl Apply<'_> {
    /// Runs failed, skipped and cancelled indices again. Each resumes from its newest kept
    /// checkpoint, as after any other end. If processes of a cancelled attempt still stop, its index
    /// runs again after their end.
    ///
    /// The results of successful indices stay, except in tasks that depend on an index that runs
    /// again: their inputs change.
    pub(crate) fn rerun(&mut self, target: &Target) -> Answer {
        let mut tasks = self.tasks_of(target)?;
        // Such a task would repeat its whole finished group, so it has to be named.
        tasks.retain(|no| target.task.is_some() || !self.state.jobs[&target.job].is_skipped_by_success(*no));
        crate::apply::services::replica::refuse_replica(&self.state.jobs[&target.job].spec)?;
        self.state.jobs[&target.job].check_has_queue()?;
        let stopping = self.requeue_stopping(target);
        let mut repeated: Vec<TaskNo> = stopping.iter().map(|at| at.task).collect();
        let mut indices = stopping.len() as u64;
        let rules = self.state.rules();
        let job = self.job_mut(target.job);
        let is_bad = |s| matches!(s, IndexState::Failed | IndexState::Skipped | IndexState::Cancelled);
        for no in tasks {
            // A pruned trial continues only if it is named, or if all those that have beaten it have failed.
            let has_failed = job.task(no).outcome() == Some(TaskOutcome::Failed);
            let chosen = target.index.or_else(|| job.runner_up(no).filter(|_| has_failed));
            let mut count = run_again(job, no, target.index, is_bad);
            if let Some(i) = chosen.filter(|i| job.task(no).indices.state(*i) == Some(IndexState::Pruned)) {
                let trial = job.trial_mut(no, i);
                (trial.is_pruned, trial.is_continued) = (false, true);
                count += run_again(job, no, Some(i), |_| true);
            }
            if count > 0 {
                repeated.push(no);
            }
            indices += count;
        }
        // A group that has ended runs again as a whole.
        for group in &job.spec.clone().groups {
            if group.tasks.iter().any(|no| repeated.contains(no) && job.task(*no).outcome().is_some()) {
                indices += group
                    .tasks
                    .iter()
                    .map(|no| run_again(job, *no, None, IndexState::is_terminal))
                    .sum::<u64>();
                repeated.extend(&group.tasks);
            }
        }
        if indices == 0 {
            // The rerun of a parent may have included this part already.
            let waits = |no| {
                let indices = &job.task(no).indices;
                match target.index {
                    Some(i) => indices.state(i) == Some(IndexState::Pending),
                    None => indices.count(IndexState::Pending) > 0,
                }
            };
            if target.task.is_some_and(waits) {
                return Ok(Reply::Changed { indices: 0 });
            }
            let state = job.state();
            let mut live = self.state.live_of_job(target.job).peekable();
            let only_stores = live.peek().is_some() && live.all(Attempt::is_storing);
            return Err(Rejection::WrongState {
                job: target.job,
                state: if only_stores { "storing its results" } else { state.as_str() }.to_owned(),
                verb: "rerun: nothing in it failed".to_owned(),
            });
        }
        // Before any attempt ends here: in a cancelled job, its index would not be queued again.
        self.job_mut(target.job).facts_mut().cancelled = false;
        indices += self.rerun_dependents(target.job, &repeated, &stopping);
        self.retry_kept(target);
        self.fix_images(target.job);
        let job = self.job_mut(target.job);
        for no in (0..job.tasks().len() as u32).map(TaskNo) {
            // Trials without values need their sampler again.
            if let Some(sampler) = job.search(no).and_then(|search| search.sampler)
                && job.placeable(no) != job.task(no).indices.ranges(IndexState::Pending)
            {
                run_again(job, sampler, None, is_bad);
            }
        }
        let failure = remaining_failure(job);
        job.facts_mut().first_failure = failure;
        reopen(job, rules);
        let all: Vec<TaskNo> = (0..job.tasks().len() as u32).map(TaskNo).collect();
        for no in &all {
            self.changes.reread(target.job, *no);
            self.mark_group(IndexRef::new(target.job, *no, 0));
        }
        for no in all {
            self.consider(target.job, no);
        }
        Ok(Reply::Changed { indices })
    }

    /// Replaces the cancel of attempts that still stop, so that their indices are queued again at the
    /// end. Returns these indices, in order.
    fn requeue_stopping(&mut self, target: &Target) -> Vec<IndexRef> {
        let is_cancelled =
            |a: &&Attempt| a.stop == Some(StopReason::Cancel) && (!a.is_kept() || a.stores_after_cancel());
        let live = self.state.live_of_job(target.job).filter(|a| covers(target, a.at)).filter(is_cancelled);
        let stopping: Vec<(Token, IndexRef)> = live.map(|a| (a.token, a.at)).collect();
        for (token, at) in &stopping {
            if let Some(attempt) = self.state.live.get_mut(token) {
                let is_outdated = attempt.is_outdated();
                attempt.stop = Some(if is_outdated { StopReason::Rerun } else { StopReason::Hold });
            }
            renew_retries(self.job_mut(target.job), at.task, at.index);
        }
        stopping.into_iter().map(|(_, at)| at).collect()
    }

    /// Ends the cancel of attempts that only store their results. If they did not succeed, they are
    /// repeated as without it.
    fn retry_kept(&mut self, target: &Target) {
        let live = self.state.live_of_job(target.job).filter(|a| covers(target, a.at) && a.is_kept());
        for token in live.map(|a| a.token).collect::<Vec<Token>>() {
            if let Some(attempt) = self.state.live.get_mut(&token) {
                attempt.stop = attempt.asked.map(|_| StopReason::Hold);
            }
        }
    }

    /// Runs everything again that depends on these tasks, directly or through others. Attempts that
    /// are still running have the old inputs, so they are stopped. Returns the number of indices without
    /// those in `counted`, which is in order.
    fn rerun_dependents(&mut self, id: JobId, repeated: &[TaskNo], counted: &[IndexRef]) -> u64 {
        let job = self.job_mut(id);
        let dependents = dependents_of(job, repeated);
        let mut indices: u64 =
            dependents.iter().map(|no| run_again(job, *no, None, IndexState::is_terminal)).sum();
        let live = self.state.live_of_job(id).filter(|a| dependents.binary_search(&a.at.task).is_ok());
        let live: Vec<(Token, IndexRef)> = live.map(|a| (a.token, a.at)).collect();
        for (token, at) in live {
            if self.stop_attempt(token, StopReason::Rerun) {
                renew_retries(self.job_mut(id), at.task, at.index);
                indices += u64::from(counted.binary_search(&at).is_err());
            }
        }
        // A checkpoint contains progress with the old inputs. Those of live attempts are removed at
        // their end, because an attempt may commit more until then.
        for no in dependents {
            self.job_mut(id).forget_trials(no);
            self.forget_gate(id, no);
            if self.state.jobs[&id].task(no).phase == Phase::Deploying {
                self.abandon_rollout(id, no, "makes its inputs again");
                self.job_mut(id).task_mut(no).phase = Phase::Waiting;
            }
            let of_task = IndexRef::new(id, no, 0)..=IndexRef::new(id, no, u32::MAX);
            let saved: Vec<IndexRef> = self.state.checkpoints.range(of_task).map(|(at, _)| *at).collect();
            for at in saved {
                if self.state.attempt_of(at).is_none() {
                    self.retire_checkpoints(at, 0);
                }
            }
        }
        indices
    }

    /// Remembers why the cluster has evicted the attempt, before a cancel replaces that reason.
    pub(super) fn keep_eviction(&mut self, token: Token) {
        let stop = self.state.attempt(token).and_then(|attempt| attempt.stop);
        if stop.is_some_and(is_eviction)
            && let Some(attempt) = self.state.live.get_mut(&token)
        {
            attempt.verdicts.end.get_or_insert_default().before_cancel = stop;
        }
    }

    /// The cause with which an attempt ends. If a rerun has changed its inputs, its own result does
    /// not count, not even a success. Neither does the success of a requeued script.
    pub(crate) fn cause_after_rerun(&self, token: Token, cause: Cause) -> Cause {
        // A rerun has ended the cancel of an attempt that was already evicted.
        if cause == Cause::Evicted(StopReason::Hold)
            && let Some(attempt) = self.state.attempt(token).filter(|it| !it.is_outdated())
            && let Some(reason) = attempt.verdicts.end.as_ref().and_then(|end| end.before_cancel)
        {
            return Cause::Evicted(reason);
        }
        // A script that requeues itself can exit with 0 before its worker hears of the stop.
        if let Some(attempt) = self.state.live.get(&token).filter(|a| a.stop == Some(StopReason::Hold))
            && cause == Cause::Exit(0)
            && let Some(job) = self.state.jobs.get(&attempt.at.job).filter(|job| job.spec.is_batch())
            && !job.common(attempt.at.task).process.exit_zero_is_done()
        {
            return Cause::Evicted(StopReason::Hold);
        }
        let is_outdated = self.state.live.get(&token).is_some_and(|a| a.stop == Some(StopReason::Rerun));
        if is_outdated && !cause.is_lost() { Cause::Evicted(StopReason::Rerun) } else { cause }
    }
}

/// Whether the cluster takes the attempt's workers, and queues its index again without a charge.
fn is_eviction(reason: StopReason) -> bool {
    reason.is_preemption()
        || matches!(reason, StopReason::Drain | StopReason::Notice | StopReason::Budget | StopReason::Idle)
}

/// The tasks that depend on `tasks`, directly or through others, in order.
fn dependents_of(job: &Job, tasks: &[TaskNo]) -> Vec<TaskNo> {
    let mut depends = vec![false; job.tasks().len()];
    let mut work = tasks.to_vec();
    let mut seen_groups = BTreeSet::new();
    while let Some(no) = work.pop() {
        // What the tasks of a group have computed depends on the inputs of each.
        let group = job
            .spec
            .group_of(no)
            .filter(|group| depends[no.0 as usize] && seen_groups.insert(group.tasks[0]));
        let peers = group.into_iter().flat_map(|group| &group.tasks).map(|peer| &peer.0);
        for child in job.children(no).iter().chain(peers) {
            if !std::mem::replace(&mut depends[*child as usize], true) {
                work.push(TaskNo(*child));
            }
        }
    }
    (0..).zip(depends).filter(|(_, depends)| *depends).map(|(no, _)| TaskNo(no)).collect()
}

/// Sets ended indices whose state `from` accepts back to waiting. `index` selects a single one.
/// Returns their number.
pub(crate) fn run_again(
    job: &mut Job,
    no: TaskNo,
    index: Option<u32>,
    from: impl Fn(IndexState) -> bool,
) -> u64 {
    let runs = job.task(no).indices.runs().into_iter().filter(|run| from(run.2));
    let picked: Vec<(u32, IndexState)> = runs
        .flat_map(|(first, last, state)| (first..=last).map(move |i| (i, state)))
        .filter(|(i, _)| index.is_none_or(|t| t == *i))
        .collect();
    for (i, state) in &picked {
        job.set_index(no, *i, IndexState::Pending);
        job.forget_flaws(no, *i);
        if *state == IndexState::Succeeded {
            // Without a memory, the index succeeded at its first attempt. The next attempt needs
            // another number, because history and logs are stored by number.
            let memory = job.remember(no, *i);
            memory.attempts = memory.attempts.max(1);
            if !job.task(no).indices.artifacts(*i).is_empty() {
                job.set_artifacts(no, *i, Vec::new());
            }
        }
        renew_retries(job, no, *i);
    }
    picked.len() as u64
}

/// Earlier failures of the index no longer count.
fn renew_retries(job: &mut Job, no: TaskNo, i: u32) {
    if job.task(no).indices.memory(i).is_some() {
        let memory = job.remember(no, i);
        (memory.charged, memory.lost, memory.launch, memory.device) = (0, 0, 0, 0);
        memory.ran_ms = 0;
        memory.rollbacks = 0;
        memory.evicted = 0;
        memory.question = None;
        memory.not_before = Tick(0);
    }
}

/// Sets all unfinished tasks back to waiting, and counts the results of their parents again.
fn reopen(job: &mut Job, rules: Rules) {
    let spec = job.spec.clone();
    for no in (0..job.tasks().len() as u32).map(TaskNo) {
        let is_over = job.task(no).indices.is_over();
        let run = job.task_mut(no);
        run.parents =
            Parents { skipped_by: run.parents.skipped_by.filter(|_| is_over), ..Parents::default() };
        if !is_over && run.phase != Phase::Deploying {
            run.phase = Phase::Waiting;
            run.reason = None;
        }
    }
    let outcomes: Vec<_> =
        (0..job.tasks().len() as u32).map(|no| job.counted_outcome(TaskNo(no), rules)).collect();
    for (no, task) in spec.tasks.iter().enumerate() {
        for need in &*task.needs {
            if let Some(outcome) = outcomes[need.task.0 as usize] {
                job.task_mut(TaskNo(no as u32)).parents.count(outcome, need.when);
            }
        }
    }
    job.open = outcomes.iter().filter(|o| o.is_none()).count() as u32;
    let facts = job.facts_mut();
    facts.cancelled = false;
    facts.ended = None;
}

/// The cause for which the job fails even if all repeated indices succeed.
fn remaining_failure(job: &Job) -> Option<Cause> {
    let counts = |(no, task): &(u32, &TaskRun)| {
        let is_tolerated = first_cause(task).is_some_and(|cause| job.tolerates(TaskNo(*no), &cause));
        (job.search(TaskNo(*no)).is_none() && job.spec.group_of(TaskNo(*no)).is_none() && !is_tolerated)
            || (task.indices.is_over() && task.outcome() == Some(TaskOutcome::Failed))
    };
    let mut failed = (0..)
        .zip(job.tasks())
        .filter(counts)
        .map(|it| it.1)
        .filter(|task| task.indices.count(IndexState::Failed) > 0)
        .peekable();
    failed.peek()?;
    // An index that failed without an attempt may remember no cause.
    failed.find_map(first_cause).or_else(|| job.first_failure.clone())
}

pub(crate) fn first_cause(task: &TaskRun) -> Option<Cause> {
    task.indices.memory(task.indices.ranges(IndexState::Failed).first()?.0)?.cause.clone()
}
