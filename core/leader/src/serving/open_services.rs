//! The faults of services that keep the access of an earlier release, until their owner deploys them again.

use muster_documents::faults::{ClusterFaultDoc, FaultKind};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::services::service::ServiceId;
use muster_state::State;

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
            "answers every client of a gateway",
            "submit its file again: it then needs a key, unless it has `auth: none`",
        )
    } else if state.has_keys_but_open_ports(id) {
        ("needs a key, but the ports of its replicas are open", "submit its file again to close them")
    } else {
        return None;
    };
    let ServiceId { namespace, name } = id;
    let text = if namespace == DEFAULT_NAMESPACE {
        format!("service {name} {what}")
    } else {
        format!("service {name} of namespace {namespace} {what}")
    };
    Some(ClusterFaultDoc::new(FaultKind::ServiceOpen, text).with_hint(hint))
}
