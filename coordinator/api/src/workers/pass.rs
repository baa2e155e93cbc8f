//! A pass over the measurements of all workers. In a large cluster it takes too long for a thread of the
//! runtime, which also renews leases, and for the lock of the state, for which log entries wait.

use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::workers::telemetry::Telemetry;
use muster_model::workers::worker::Worker;
use muster_node::forward::Forward;
use muster_node::limits::on_thread;
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of workers that a pass reads before it releases the lock of the state.
const AT_ONCE: usize = 256;

pub(crate) type Measurements = BTreeMap<WorkerId, Arc<Telemetry>>;
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&State, Tick, &Worker);
/// Calls its argument for each worker.
pub(crate) type EachWorker<'a> = &'a dyn Fn(Visitor<'_>);

/// Runs `pass` on another thread.
pub(crate) async fn run<T: Send + 'static>(
    forward: &Forward,
    measured: Measurements,
    pass: fn(EachWorker<'_>, Measurements) -> T,
) -> T {
    let forward = forward.clone();
    let done = on_thread(move || pass(&|visit: Visitor<'_>| each_worker(&forward, visit), measured));
    match done.await {
        Ok(result) => result,
        // The call has to fail. An empty result would show a cluster without warnings.
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only a runtime that shuts down cancels the pass, and it drops this task too.
        Err(_) => std::future::pending().await,
    }
}

fn each_worker(forward: &Forward, visit: Visitor<'_>) {
    let mut next = Some(WorkerId(0));
    while let Some(first) = next {
        next = forward.read_now(|state, now| {
            let mut rest = state.workers_from(first);
            rest.by_ref().take(AT_ONCE).for_each(|worker| visit(state, now, worker));
            rest.next().map(|worker| worker.id)
        });
    }
}
