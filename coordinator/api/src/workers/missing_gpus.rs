//! The warnings about missing GPUs, and the call that ends them.

use crate::service::{Service, changed};
use muster_model::command::{Command, Request};
use muster_model::workers::worker::Worker;
use muster_node::error::ApiError;
use muster_state::State;

/// The warnings of one worker, each with the next steps.
pub(super) fn of_worker(worker: &Worker) -> impl Iterator<Item = String> {
    let name = &worker.spec.name;
    let warnings = worker.gpu_tallies.iter().filter_map(|tally| tally.warning());
    warnings.map(move |it| format!("{it}; run `muster doctor` there, or `muster worker accept {name}`"))
}

/// The warnings of all workers, each with its name.
pub(super) fn of_cluster(state: &State) -> Vec<String> {
    let mut all = Vec::new();
    for worker in state.workers() {
        all.extend(of_worker(worker).map(|text| format!("worker {}: {text}", worker.spec.name)));
    }
    all
}

impl Service {
    /// `muster worker accept`. Returns the number of GPUs that were missing.
    pub(crate) async fn accept_gpus(&self, request: Request, name: &str) -> Result<u64, ApiError> {
        let worker = self.worker(name).await?;
        Ok(changed(&self.forward.one(Command::AcceptGpus { request, worker }).await?))
    }
}
