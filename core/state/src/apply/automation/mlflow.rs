//! Records what the MLflow server has to learn. Each index has one row, however long the server is down.

use crate::apply::Apply;
use crate::{Job, State};
use muster_model::automation::mlflow::{
    FIRST, MlflowRun, MlflowServer, RunMode, RunPhase, RunSent, VARIABLES,
};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job::{IndexState, TaskOutcome};

/// Maximum number of rows. A new one replaces the oldest closed one, which only serves as a link.
const RUNS_MAX: usize = 100_000;
const HOUR_MS: u64 = 3_600_000;

impl Apply<'_> {
    /// Follows the starts and ends among these events.
    pub(crate) fn track_runs(&mut self, events: &[Event]) {
        if self.state.notify.mlflow_server.url.is_empty() {
            return;
        }
        for ended in &self.changes.history {
            let Some((phase, _)) = self.state.notify.mlflow_run(ended.at) else { continue };
            let Some(run) = self.state.notify.mlflow.get_mut(&(phase, ended.at)) else { continue };
            let milli: u64 =
                ended.seats.iter().flat_map(|seat| &seat.devices).map(|it| u64::from(it.milli)).sum();
            let ms = ended.ended.tick.since(ended.placed.tick);
            run.gpu_ms += milli.saturating_mul(ms) / 1_000;
            run.micro_usd += run.micro_usd_per_hour.saturating_mul(ms) / HOUR_MS;
        }
        for event in events {
            match event {
                Event::AttemptPlaced { at, .. } => self.track_start(*at),
                Event::AttemptEnded { at, .. } => self.track_end(*at),
                // An index can also end between two attempts.
                Event::TaskFinished { job, task } => {
                    for phase in [RunPhase::Due, RunPhase::Open] {
                        let runs = self.state.notify.mlflow_runs(phase, IndexRef::new(*job, *task, 0));
                        let own = runs.take_while(|(at, _)| (at.job, at.task) == (*job, *task));
                        let open: Vec<_> =
                            own.filter(|(_, run)| run.end.is_none()).map(|(at, _)| at).collect();
                        open.into_iter().for_each(|at| self.track_end(at));
                    }
                }
                _ => {}
            }
        }
    }

    fn track_start(&mut self, at: IndexRef) {
        let is_tracked = self.state.jobs.get(&at.job).is_some_and(|job| is_tracked(job, at.task));
        let Some(attempt) = self.state.attempt_of(at).filter(|_| is_tracked) else { return };
        let (micro_usd_per_hour, changed) = (price(self.state, attempt), self.stamp.wall);
        let new = || MlflowRun { began: changed, ..MlflowRun::default() };
        let old = self.take_run(at).map_or_else(new, |(_, run)| run);
        let notify = &mut self.state.notify;
        if notify.mlflow.len() >= RUNS_MAX {
            let Some((oldest, _)) = notify.mlflow_runs(RunPhase::Closed, FIRST).next() else { return };
            notify.mlflow.remove(&(RunPhase::Closed, oldest));
        }
        let phase = if old.is_denied() {
            RunPhase::Open
        } else if notify.mlflow_server.is_down {
            RunPhase::Due
        } else {
            RunPhase::Awaited
        };
        let run = MlflowRun { revision: old.revision + 1, changed, end: None, micro_usd_per_hour, ..old };
        notify.mlflow.insert((phase, at), run);
    }

    fn track_end(&mut self, at: IndexRef) {
        let Some((_, old)) = self.take_run(at) else { return };
        let end = match self.state.jobs.get(&at.job).and_then(|job| job.task(at.task).indices.state(at.index))
        {
            Some(IndexState::Pending | IndexState::Live | IndexState::Held) => None,
            Some(IndexState::Succeeded | IndexState::Pruned) => Some(TaskOutcome::Succeeded),
            Some(IndexState::Failed) => Some(TaskOutcome::Failed),
            _ => Some(TaskOutcome::Cancelled),
        };
        let run = MlflowRun { revision: old.revision + 1, changed: self.stamp.wall, end, ..old };
        let phase = if run.is_denied() { settled(&run) } else { RunPhase::Due };
        self.state.notify.mlflow.insert((phase, at), run);
    }

    pub(super) fn set_mlflow(&mut self, server: &MlflowServer) {
        let moves = server.url != self.state.notify.mlflow_server.url;
        let keys = self.state.notify.mlflow.keys().copied();
        let keys: Vec<_> =
            keys.filter(|(phase, _)| moves || (server.is_down && *phase == RunPhase::Awaited)).collect();
        for (phase, at) in keys {
            // A corrected URL gets the runs that are not complete.
            if let Some((_, run)) = self.take_run(at).filter(|_| !server.url.is_empty()) {
                let phase = if phase == RunPhase::Closed { phase } else { RunPhase::Due };
                let run = if phase == RunPhase::Due { MlflowRun { refusal: None, ..run } } else { run };
                self.state.notify.mlflow.insert((phase, at), run);
            }
        }
        self.state.notify.mlflow_server.edit().clone_from(server);
    }

    pub(super) fn on_run_sent(&mut self, sent: &RunSent) {
        let Some((phase, mut run)) = self.take_run(sent.at) else { return };
        let started = self.state.attempt_of(sent.at).filter(|attempt| attempt.started.is_some());
        run.was_late |= phase == RunPhase::Awaited && sent.ids.is_some() && started.is_some();
        run.refusal.clone_from(&sent.refusal);
        if run.is_denied() {
            self.state.notify.mlflow.insert((settled(&run), sent.at), run);
            return;
        }
        let phase = match run.end {
            _ if run.revision != sent.revision => phase,
            // The leader only completes a run whose IDs are in the log.
            Some(_) if sent.ids.is_some() && sent.ids != run.ids => RunPhase::Due,
            _ => settled(&run),
        };
        self.state.notify.mlflow.insert((phase, sent.at), MlflowRun { ids: sent.ids.clone(), ..run });
    }

    /// Removes a row. An attempt that waits for it counts as changed, so the leader looks at it again.
    fn take_run(&mut self, at: IndexRef) -> Option<(RunPhase, MlflowRun)> {
        let (phase, _) = self.state.notify.mlflow_run(at)?;
        if phase == RunPhase::Awaited
            && let Some(token) = self.state.attempt_of(at).map(|attempt| attempt.token)
        {
            self.state.live.get_mut(&token);
        }
        Some((phase, self.state.notify.mlflow.remove(&(phase, at))?))
    }
}

/// The phase of a run of which the server needs nothing now.
fn settled(run: &MlflowRun) -> RunPhase {
    if run.end.is_some() { RunPhase::Closed } else { RunPhase::Open }
}

fn is_tracked(job: &Job, no: TaskNo) -> bool {
    let (spec, common) = (&job.spec, job.common(no));
    let mut names = spec.env.keys().chain(common.env.keys()).chain(common.process.secrets.keys());
    spec.replica.is_none()
        && common.mlflow != Some(RunMode::Off)
        && job.sampling(no).is_none_or(|(_, sampler)| sampler != no)
        && !names.any(|name| VARIABLES.contains(&name.as_str()))
}

/// What the seats of a new attempt cost in an hour, in millionths of a USD.
fn price(state: &State, attempt: &Attempt) -> u64 {
    let seats = (0..).zip(&attempt.seats).filter_map(|(rank, seat)| {
        let held =
            state.ledger.meters.get(&seat.worker)?.amount_for(state.seat_now(attempt, rank).1, HOUR_MS);
        let cpus = state.cpu_use(attempt, seat, attempt.placed.tick.plus(HOUR_MS));
        Some(held.micro_usd().saturating_add(cpus.map_or(0, |(_, amount)| amount.micro_usd())))
    });
    seats.fold(0, u64::saturating_add)
}
