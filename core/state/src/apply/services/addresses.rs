//! The host names and ports that services have on gateways. Each belongs to one service. Its namespace keeps it
//! afterwards, because clients may still send their keys and data there.

use crate::State;
use crate::apply::Apply;
use muster_model::access::owner::{Object, ObjectKind, Ownership};
use muster_model::services::service::{ServiceId, ServiceSpec};
use muster_model::services::service_rows::ServiceFault;

fn addresses(namespace: &str, spec: &ServiceSpec) -> Vec<Object> {
    let port = spec.traffic.gateway_port.map(|port| ObjectKind::Port.of(namespace, &port.to_string()));
    let hosts = spec.traffic.hosts.iter().map(|host| ObjectKind::Host.of(namespace, host));
    port.into_iter().chain(hosts).collect()
}

/// An address in the words of the job file.
fn as_written(address: &Object) -> String {
    let field = if address.kind == ObjectKind::Port { "gateway_port" } else { "host" };
    format!("{field} {}", address.name)
}

impl State {
    /// Checks that no other service has an address of a new revision, and that no other namespace keeps one.
    pub(super) fn check_addresses(&self, id: &ServiceId, new: &ServiceSpec) -> Result<(), ServiceFault> {
        let wanted = addresses(&id.namespace, new);
        if wanted.is_empty() {
            return Ok(());
        }
        for (other, service) in self.services().filter(|(other, _)| *other != id) {
            let numbers =
                service.stable.into_iter().chain(service.rollout.as_ref().map(|rollout| rollout.to));
            for revision in numbers.filter_map(|number| self.revision(other, number)) {
                let theirs = addresses(&id.namespace, &revision.spec);
                let Some(taken) = wanted.iter().find(|address| theirs.contains(address)) else { continue };
                let why = if other.namespace == id.namespace {
                    format!("{} belongs to service {}", as_written(taken), other.name)
                } else {
                    format!("{} belongs to a service of another namespace", as_written(taken))
                };
                return Err(ServiceFault::Refused { why, hint: "choose another one".to_owned() });
            }
        }
        let Some(kept) = wanted.iter().find(|address| self.is_kept_elsewhere(address)) else { return Ok(()) };
        Err(ServiceFault::Refused {
            why: format!("{} belongs to another namespace, whose clients may still use it", as_written(kept)),
            hint: format!(
                "choose another one, or ask an operator to free it: muster owner set {kept} --open"
            ),
        })
    }

    fn is_kept_elsewhere(&self, address: &Object) -> bool {
        let mut same = self.recorded(address.kind, &address.name).take_while(|it| it.name == address.name);
        same.any(|kept| kept.namespace != address.namespace)
    }
}

impl Apply<'_> {
    /// Lets the namespace keep the addresses of the stable revision that its successor `next` lacks.
    pub(super) fn reserve_addresses(&mut self, id: &ServiceId, next: Option<u32>) {
        let state = &*self.state;
        if !state.rules().addresses_stay_reserved() {
            return;
        }
        let Some(stable) = state.service(id).and_then(|service| state.revision(id, service.stable?)) else {
            return;
        };
        let next = next.and_then(|number| state.revision(id, number));
        let staying = next.map_or_else(Vec::new, |next| addresses(&id.namespace, &next.spec));
        let mut left = addresses(&id.namespace, &stable.spec);
        left.retain(|address| !staying.contains(address));
        let held = Ownership { is_protected: true, ..Ownership::of(&stable.user) };
        for address in left {
            self.state.sharing.owners.insert(address, held.clone());
        }
    }
}
