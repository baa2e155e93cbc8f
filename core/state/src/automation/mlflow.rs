//! Reads of the MLflow runs of indices. `apply` changes them.

use super::notify::Notifications;
use muster_model::automation::mlflow::{FIRST, MlflowRun, MlflowServer, OpenRun, RunIds, RunPhase, Tracking};
use muster_model::ids::IndexRef;

impl Notifications {
    #[must_use]
    pub fn mlflow_server(&self) -> &MlflowServer {
        &self.mlflow_server
    }

    /// The runs in a phase, from this index on.
    pub fn mlflow_runs(
        &self,
        phase: RunPhase,
        from: IndexRef,
    ) -> impl Iterator<Item = (IndexRef, &MlflowRun)> {
        let all = self.mlflow.range((phase, from)..).take_while(move |((of, _), _)| *of == phase);
        all.map(|((_, at), run)| (*at, run))
    }

    /// Number of runs of which the server lacks a change.
    #[must_use]
    pub fn mlflow_waiting(&self) -> usize {
        [RunPhase::Awaited, RunPhase::Due].map(|phase| self.mlflow_runs(phase, FIRST).count()).iter().sum()
    }

    pub(crate) fn mlflow_run(&self, at: IndexRef) -> Option<(RunPhase, &MlflowRun)> {
        if self.mlflow_server.url.is_empty() {
            return None;
        }
        let phases = [RunPhase::Open, RunPhase::Awaited, RunPhase::Due, RunPhase::Closed];
        phases.into_iter().find_map(|phase| Some((phase, self.mlflow.get(&(phase, at))?)))
    }

    /// The page of the run of an index.
    #[must_use]
    pub fn mlflow_url(&self, at: IndexRef) -> Option<String> {
        let RunIds { experiment, run, .. } = self.mlflow_run(at)?.1.ids.as_ref()?;
        Some(format!("{}/#/experiments/{experiment}/runs/{run}", self.mlflow_server.url))
    }

    /// An attempt gets both variables or none: a program fails with a server that is down, and creates a
    /// second run if it only knows the server.
    #[must_use]
    pub fn tracking(&self, at: IndexRef) -> Tracking {
        match self.mlflow_run(at) {
            Some((RunPhase::Awaited, _)) => Tracking::Awaited,
            Some((RunPhase::Open, run)) if !run.is_denied() => run.ids.clone().map_or(Tracking::Off, |ids| {
                Tracking::On(Box::new(OpenRun { url: self.mlflow_server.url.clone(), ids }))
            }),
            _ => Tracking::Off,
        }
    }
}
