//! Finds the attempts and jobs that a command has ended, and remembers the times that their rows lack.

use super::{Finished, FinishedAttempt, FinishedJob};
use muster_model::command::{Command, ReportKind};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::time::{Stamp, Wall};
use muster_state::{Applied, History, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

/// Maximum number of remembered indices that wait for their next attempt. The traces of others lack the
/// time before it.
const WAITING_MAX: usize = 100_000;

/// Follows the applied commands. Without a receiver, it does nothing.
#[derive(Debug, Default)]
pub struct Tracker {
    output: Option<Output>,
    /// Since when the tasks of a DAG can run, if they need others.
    tasks: BTreeMap<(JobId, TaskNo), Wall>,
    /// When the last attempt of an index ended that is tried again.
    again: BTreeMap<IndexRef, Wall>,
    /// Since when the index of each live attempt could run.
    ready: BTreeMap<Token, Wall>,
    /// How long the processes of the ended ranks of live gangs ran, ms.
    ran: BTreeMap<Token, u64>,
}

#[derive(Debug)]
struct Output {
    finished: mpsc::Sender<Finished>,
    dropped: Arc<AtomicU64>,
}

impl Tracker {
    /// Sends to `finished` and counts in `dropped` what it has no space for.
    #[must_use]
    pub fn new(finished: mpsc::Sender<Finished>, dropped: Arc<AtomicU64>) -> Self {
        Self { output: Some(Output { finished, dropped }), ..Self::default() }
    }

    /// Looks at the result of a command. `leads`: whether this member sends what has ended.
    pub fn applied(
        &mut self,
        state: &State,
        stamp: Stamp,
        command: &Command,
        applied: &Applied,
        leads: bool,
    ) {
        if self.output.is_none() {
            return;
        }
        let mut ran = run_times(command);
        for event in &applied.events {
            self.follow(state, stamp, event);
        }
        for ended in &applied.changes.history {
            let ran_ms = ran.remove(&ended.token).max(self.ran.remove(&ended.token));
            let ready = self.ready.remove(&ended.token);
            if ended.retried && self.again.len() < WAITING_MAX {
                self.again.insert(ended.at, ended.ended.wall);
            }
            if leads && let Some(attempt) = attempt(state, ended, ready, ran_ms) {
                self.send(Finished::Attempt(Box::new(attempt)));
            }
        }
        // What is left belongs to gangs with other ranks that still run, or to outdated reports.
        for (token, ms) in ran.into_iter().filter(|(token, _)| state.attempt(*token).is_some()) {
            let known = self.ran.entry(token).or_default();
            *known = ms.max(*known);
        }
        for event in &applied.events {
            if let Event::JobFinished { job } = event {
                self.forget(*job);
                if leads && let Some(job) = finished_job(state, *job) {
                    self.send(Finished::Job(Box::new(job)));
                }
            }
        }
    }

    /// Forgets everything, because the whole state was replaced.
    pub fn restored(&mut self) {
        *self = Self { output: self.output.take(), ..Self::default() };
    }

    fn follow(&mut self, state: &State, stamp: Stamp, event: &Event) {
        match event {
            Event::TaskReady { job, task } => drop(self.tasks.insert((*job, *task), stamp.wall)),
            Event::AttemptPlaced { at, token, number, .. } => {
                let again = self.again.remove(at);
                let ready = again.or_else(|| self.tasks.get(&(at.job, at.task)).copied());
                let first = || {
                    let job = state.job(at.job).filter(|_| *number == 1)?;
                    let is_first = job.spec.task(at.task)?.needs.is_empty();
                    is_first.then_some(job.submitted.wall)
                };
                if let Some(ready) = ready.or_else(first) {
                    self.ready.insert(*token, ready);
                }
            }
            _ => {}
        }
    }

    fn forget(&mut self, job: JobId) {
        let tasks = (job, TaskNo(0))..=(job, TaskNo(u32::MAX));
        let tasks: Vec<_> = self.tasks.range(tasks).map(|(task, _)| *task).collect();
        tasks.iter().for_each(|task| _ = self.tasks.remove(task));
        let indices = IndexRef::new(job, TaskNo(0), 0)..=IndexRef::new(job, TaskNo(u32::MAX), u32::MAX);
        let indices: Vec<_> = self.again.range(indices).map(|(at, _)| *at).collect();
        indices.iter().for_each(|at| _ = self.again.remove(at));
    }

    fn send(&self, finished: Finished) {
        if let Some(output) = &self.output
            && output.finished.try_send(finished).is_err()
        {
            output.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// How long the processes ran that a command reports as ended, ms. Of several ranks, the longest time.
fn run_times(command: &Command) -> BTreeMap<Token, u64> {
    let mut times = BTreeMap::new();
    if let Command::Reports { reports, .. } = command {
        for report in reports {
            if let ReportKind::Ended { ran_ms, .. } = report.kind
                && ran_ms > 0
            {
                let known: &mut u64 = times.entry(report.token).or_default();
                *known = ran_ms.max(*known);
            }
        }
    }
    times
}

fn attempt(
    state: &State,
    ended: &History,
    ready: Option<Wall>,
    ran_ms: Option<u64>,
) -> Option<FinishedAttempt> {
    let job = state.job(ended.at.job)?;
    let name = |id| state.worker(id).map_or_else(|| format!("worker {id}"), |w| w.spec.name.clone());
    let started = ended.started.map(|stamp| stamp.wall);
    let stopped = started.zip(ran_ms).map(|(Wall(started), ms)| {
        let ran = i64::try_from(ms).unwrap_or(i64::MAX);
        Wall(started.saturating_add(ran).min(ended.ended.wall.0))
    });
    Some(FinishedAttempt {
        at: ended.at,
        number: ended.number,
        job: job.spec.name.clone(),
        task: job.spec.task(ended.at.task)?.name.to_string(),
        workers: ended.seats.iter().map(|seat| name(seat.worker)).collect(),
        gpus: ended.seats.iter().map(|seat| seat.devices.len()).sum(),
        cause: ended.cause.clone(),
        retried: ended.retried,
        resumed: ended.resumed,
        committed: ended.committed,
        ready,
        placed: ended.placed.wall,
        started,
        stopped,
        ended: ended.ended.wall,
    })
}

fn finished_job(state: &State, id: JobId) -> Option<FinishedJob> {
    let job = state.job(id)?;
    Some(FinishedJob {
        id,
        name: job.spec.name.clone(),
        user: job.user.clone(),
        queue: job.spec.queue.clone(),
        state: job.state(),
        submitted: job.submitted.wall,
        ended: job.ended?.wall,
    })
}
