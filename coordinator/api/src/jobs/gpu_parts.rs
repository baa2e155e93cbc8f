//! The share that a part of a GPU in bytes counts as while it waits. It is the largest one that it can get, so that
//! a task never preempts others for a place that its quota then refuses.

use muster_model::jobs::job_spec::JobSpec;
use muster_model::workers::resources::{GpuRequest, model_matches};
use muster_model::workers::worker::Device;
use muster_state::State;
use std::collections::BTreeSet;

/// Compares each such part with the GPUs of the workers, and of the machines that pools can order. It leaves out
/// GPUs that are so small that the share would exceed a limit of the job's queue.
pub(crate) fn expect_shares(state: &State, spec: &mut JobSpec) {
    if parts(spec).next().is_none() {
        return;
    }
    let sizes: BTreeSet<u64> = devices(state).map(|device| device.memory).collect();
    for least in sizes {
        parts(spec).for_each(|request| expect_share(state, request, least));
        if state.queue_settings().specs().too_large(spec, |_| true).is_none() {
            return;
        }
    }
}

/// Keeps a request to GPUs with at least `least` bytes, if it accepts any of them.
fn expect_share(state: &State, request: &mut GpuRequest, least: u64) {
    let sizes: BTreeSet<u64> =
        devices(state).filter(|it| could_hold(request, it)).map(|device| device.memory).collect();
    let Some(smallest) = sizes.range(least..).next() else { return };
    if sizes.first() != Some(smallest) {
        request.memory = *smallest;
    }
    request.expect_part_on(*smallest);
}

fn parts(spec: &mut JobSpec) -> impl Iterator<Item = &mut GpuRequest> {
    let requests = spec.commons.iter_mut().filter_map(|common| common.resources.gpus.as_mut());
    requests.filter(|request| request.part_bytes > 0)
}

fn devices(state: &State) -> impl Iterator<Item = &Device> {
    let templates = state.fleet().pools.values().filter_map(|pool| pool.template.as_deref());
    state.workers().map(|worker| &worker.spec).chain(templates).flat_map(|spec| &spec.devices)
}

fn could_hold(request: &GpuRequest, device: &Device) -> bool {
    device.mig.is_none()
        && device.memory >= request.least_memory()
        && (request.model.is_empty() || request.model.iter().any(|it| model_matches(it, device.full_name())))
}
