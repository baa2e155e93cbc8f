//! The decisions of a burn-in: which workers are tested together, what runs, and who is blamed. The
//! measurements stay in the leader's memory, so a new leader starts a test again.

mod diagnosis;
mod output;
#[cfg(test)]
mod output_test;
mod runs;
mod search;
#[cfg(test)]
mod search_test;
pub mod warnings;

pub use output::Outcome;
pub use search::{Search, Trial};

use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::workers::burn_in::Readings;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::State;
use std::collections::BTreeMap;

/// The program of each task.
pub const TOOLS: &str = include_str!("tools.sh");
/// Maximum number of workers in one test. It limits the size of a job.
const GROUP_MAX: usize = 128;
/// How long a test waits for partners that still boot or run a task, ms.
const PARTNERS_MS: u64 = 60_000;

/// Peers that are tested together.
pub struct Group {
    pub workers: Vec<WorkerId>,
    pub gpus: usize,
    pub cpu_milli: u64,
    pub search: Search,
}

/// What peers have in common: the pool, and the model and number of their GPUs.
fn kind<'a>(state: &State, worker: &'a Worker) -> (&'a str, Option<&'a str>, usize) {
    let model = worker.spec.devices.first().map(|it| it.model.as_str());
    (&worker.spec.pool, model, state.tested_gpus(worker).len())
}

/// The readings of the worker's last pass that a test of `gpus` GPUs can be compared with.
fn past(worker: &Worker, gpus: usize) -> Readings {
    let readings = worker.burn_in.as_ref().map(|test| test.verdict.readings.clone()).unwrap_or_default();
    search::comparable(readings, gpus, worker.spec.devices.len())
}

/// The tests to start now.
pub fn due(state: &State, now: Tick, is_running: impl Fn(WorkerId) -> bool) -> Vec<Group> {
    let present = || state.workers().filter(|it| it.state != WorkerState::Lost);
    let mut waiting: BTreeMap<_, Vec<&Worker>> = BTreeMap::new();
    for worker in present().filter(|it| it.pending_test().is_some() && !is_running(it.id)) {
        waiting.entry(kind(state, worker)).or_default().push(worker);
    }
    let groups = waiting.into_iter().filter_map(|(of, mut all)| {
        let first = all.iter().copied().filter_map(Worker::pending_test).min_by_key(|test| test.due)?;
        let desired = state.scales().get(of.0).map_or(0, |scale| scale.desired as usize);
        let boots = first.retries > 0 && present().filter(|it| it.spec.pool == of.0).count() < desired;
        let waits = boots || all.iter().any(|it| it.state == WorkerState::Draining);
        if now < first.due.plus(if waits { PARTNERS_MS } else { 0 }) {
            return None;
        }
        all.retain(|it| it.state != WorkerState::Draining);
        all.truncate(all.len().div_ceil(all.len().div_ceil(GROUP_MAX).max(1)));
        let cpu_milli = all.iter().map(|it| it.spec.cpu_milli).min()?;
        let peers = state.workers().filter(|it| kind(state, it) == of);
        let earlier = peers.map(|it| past(it, of.2)).collect();
        let mut search = Search::new(all.iter().map(|it| it.spec.name.clone()).collect(), earlier);
        search.past = all.iter().map(|it| past(it, of.2)).collect();
        search.owed = all.iter().filter_map(|it| Some(it.pending_test()?.verdict.owed.clone())).collect();
        Some(Group { workers: all.iter().map(|it| it.id).collect(), gpus: of.2, cpu_milli, search })
    });
    groups.collect()
}
