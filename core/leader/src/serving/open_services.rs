//! Services that answer without a key although no user has chosen that: they keep the access of an earlier
//! release, or the worker of a replica cannot close its port.

use core::net::SocketAddr;
use muster_documents::faults::{ClusterFaultDoc, FaultKind};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::services::service::{Health, ServiceId};
use muster_model::workers::tenancy::AS_CONFIGURED;
use muster_model::workers::worker::WorkerSpec;
use muster_state::State;
use std::collections::BTreeSet;

/// Number of workers that a message names.
const NAMED_MAX: usize = 5;
const OLD_REVISION_HINT: &str = "submit its file again to close them";
const WORKER_HINT: &str = "run such a worker as root, or keep the service off it with `constraints`; to accept \
                           open ports, set `isolation.replica_clients = [\"0.0.0.0/0\"]` there";

/// Those of the namespaces that the caller `sees`.
#[must_use]
pub fn faults(state: &State, sees: &dyn Fn(&str) -> bool) -> Vec<ClusterFaultDoc> {
    // Until the upgrade is complete, a deployment cannot store the decision.
    if !state.rules().services_are_closed() {
        return Vec::new();
    }
    let seen = state.services().filter(|(id, _)| sees(&id.namespace));
    seen.filter_map(|(id, _)| fault(state, id)).collect()
}

fn fault(state: &State, id: &ServiceId) -> Option<ClusterFaultDoc> {
    let (what, hint) = if state.is_open_by_old_default(id) {
        (
            "answers every client of a gateway".to_owned(),
            "submit its file again: it then needs a key, unless it has `auth: none`",
        )
    } else if state.has_keys_but_open_ports(id) {
        ("needs a key, but the ports of its replicas are open".to_owned(), OLD_REVISION_HINT)
    } else {
        (open_ports(state, id, |worker, _| worker.fails_to_close_ports())?, WORKER_HINT)
    };
    let ServiceId { namespace, name } = id;
    let text = if namespace == DEFAULT_NAMESPACE {
        format!("service {name} {what}")
    } else {
        format!("service {name} of namespace {namespace} {what}")
    };
    Some(ClusterFaultDoc::new(FaultKind::ServiceOpen, text).with_hint(hint))
}

/// Tells the users of a service that needs a key where its replicas answer without one.
#[must_use]
pub fn warning(state: &State, id: &ServiceId) -> Option<String> {
    // As in `muster dev`: one machine, whose tasks are not kept apart by choice.
    let is_private = |worker: &WorkerSpec, address: &str| {
        worker.task_isolation() == ("none", AS_CONFIGURED)
            && address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
    };
    let what = open_ports(state, id, |worker, address| !is_private(worker, address))?;
    Some(format!("service {} {what}, so other tasks can call it without one", id.name))
}

/// Names the workers on which a ready replica needs a key and has an open port, as a sentence without its
/// subject. `counts` gets the worker and the address of the replica.
fn open_ports(state: &State, id: &ServiceId, counts: impl Fn(&WorkerSpec, &str) -> bool) -> Option<String> {
    let open = state.endpoints(id).into_iter().filter_map(|(_, replica, attempt)| {
        let Some(Health::Ready { address, access: None, .. }) = &replica.health else { return None };
        let needs_key = state.revision(id, replica.revision)?.spec.traffic.needs_key;
        let worker = state.worker(attempt.first_worker())?;
        (needs_key && counts(&worker.spec, address.as_str())).then_some(worker.spec.name.as_str())
    });
    let all: BTreeSet<&str> = open.collect();
    let names = all.iter().copied().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    let place = match all.len() {
        0 => return None,
        1 => format!("worker {names}"),
        2..=NAMED_MAX => format!("workers {names}"),
        count => format!("workers {names} and {} more", count - NAMED_MAX),
    };
    Some(format!("needs a key, but its port on {place} is open"))
}
