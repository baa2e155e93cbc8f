//! Which replicas get the requests of a service. Each member computes this from its state.

use super::replicas::failed_rounds;
use super::situation::{range, ruling};
use muster_documents::services::gateway::{EndpointDoc, GatewayCanaryDoc, GatewayServiceDoc};
use muster_model::services::service::{Health, Phase, RevisionOutcome, Service, ServiceId, Strategy};
use muster_state::State;
use std::collections::BTreeSet;

/// The label of a worker with its zone.
pub const ZONE_LABEL: &str = "zone";
/// After its replicas have failed this often in a row, requests no longer wait for a service.
const HOPELESS_ROUNDS: u32 = 4;

/// The services as gateways need them.
#[must_use]
pub fn services(state: &State) -> Vec<GatewayServiceDoc> {
    state.services().filter_map(|(id, service)| entry(state, id, service)).collect()
}

/// Whether gateways ask for a key: the ruling revision needs one, or any other that can answer a request.
#[must_use]
pub fn needs_key(state: &State, id: &ServiceId) -> bool {
    state.service(id).and_then(|service| entry(state, id, service)).is_some_and(|it| it.traffic.needs_key)
}

fn entry(state: &State, id: &ServiceId, service: &Service) -> Option<GatewayServiceDoc> {
    let newest = || state.revisions(id).next_back().map(|(_, revision)| revision);
    let spec = &ruling(service).and_then(|number| state.revision(id, number)).or_else(newest)?.spec;
    let rollout = service.rollout.as_ref();
    let (new, old): (Vec<EndpointDoc>, Vec<EndpointDoc>) =
        ready(state, id).into_iter().partition(|it| rollout.is_some_and(|rollout| rollout.to == it.revision));
    let (mut endpoints, mut others): (Vec<EndpointDoc>, Vec<EndpointDoc>) =
        old.into_iter().partition(|it| Some(it.revision) == service.stable);
    let mut canary = None;
    match rollout.map(|rollout| (rollout.phase, &rollout.plan)) {
        Some((Phase::Canary, plan)) => {
            let doc = |(weight, shadow)| GatewayCanaryDoc { weight, shadow, endpoints: new };
            canary = plan.canary.as_ref().map(|it| (it.weight, it.is_shadow)).map(doc);
        }
        Some((Phase::Rolling, plan)) if plan.strategy != Strategy::BlueGreen || service.stable.is_none() => {
            endpoints.extend(new);
        }
        _ if endpoints.is_empty() => others.extend(new),
        _ => {}
    }
    // Replicas of a revision that was replaced or rolled back fill in until their successors are ready.
    others.retain(|it| state.revision(id, it.revision).is_some_and(|revision| revision.has_served));
    others.truncate((service.wanted as usize).saturating_sub(endpoints.len()));
    endpoints.extend(others);
    shun_rolled_back(state, id, service, &mut endpoints);
    let mut traffic = spec.traffic.clone();
    // Without endpoints, requests wait for the new revision.
    let is_reached = endpoints.is_empty() || canary.as_ref().is_some_and(|it| !it.shadow);
    let coming = rollout.filter(|_| is_reached).map(|rollout| rollout.to);
    let reached: BTreeSet<u32> = endpoints.iter().map(|it| it.revision).chain(coming).collect();
    let mut preflight = spec.preflight;
    let mut paths: BTreeSet<&String> = spec.paths.iter().collect();
    for revision in reached.into_iter().filter_map(|number| state.revision(id, number)) {
        traffic.needs_key |= revision.spec.traffic.needs_key;
        paths.extend(&revision.spec.paths);
        // A revision that adds both must not lock browsers out during its rollout.
        preflight |= revision.spec.preflight && !spec.traffic.needs_key;
    }
    if ruling(service).is_none() {
        // Other services may take them now.
        traffic.hosts.clear();
        traffic.gateway_port = None;
    }
    Some(GatewayServiceDoc {
        namespace: id.namespace.clone(),
        name: id.name.clone(),
        protocol: spec.listening.protocol,
        traffic,
        paths: paths.into_iter().cloned().collect(),
        drain_ms: spec.listening.drain_ms,
        unhealthy: state.unhealthy_replicas(id).iter().map(|attempt| attempt.token.0).collect(),
        surplus: state.surplus_replicas(id),
        preflight,
        capture: spec.capture.clone(),
        unavailable: if endpoints.is_empty() && rollout.is_none() {
            unavailable(state, id, service)
        } else {
            None
        },
        endpoints,
        rollout: service.comparison().map_or(0, |(number, _)| number),
        canary,
    })
}

/// Takes the requests from revisions that were rolled back, unless that would more than double the load of
/// the other replicas.
fn shun_rolled_back(state: &State, id: &ServiceId, service: &Service, endpoints: &mut Vec<EndpointDoc>) {
    let is_good = |it: &EndpointDoc| {
        let verdict = state.revision(id, it.revision).map(|revision| &revision.verdict);
        // A rollout that a newer one has replaced has this verdict too.
        !matches!(verdict, Some(RevisionOutcome::RolledBack { .. }))
            || service.rollout.as_ref().is_some_and(|rollout| rollout.to > it.revision)
    };
    if endpoints.iter().filter(|it| is_good(it)).count() * 2 >= service.wanted.max(1) as usize {
        endpoints.retain(is_good);
    }
}

fn ready(state: &State, id: &ServiceId) -> Vec<EndpointDoc> {
    let all = state.endpoints(id).into_iter().filter_map(|(job, replica, attempt)| {
        let Some(Health::Ready { address, access, .. }) = &replica.health else { return None };
        let worker = &state.worker(attempt.first_worker())?.spec;
        Some(EndpointDoc {
            address: address.clone(),
            job: job.0,
            token: attempt.token.0,
            revision: replica.revision,
            worker: worker.name.clone(),
            zone: worker.labels.get(ZONE_LABEL).cloned(),
            pass: access.as_ref().map(|access| access.pass.clone()),
            metrics: access.as_ref().and_then(|access| access.metrics.clone()),
        })
    });
    all.collect()
}

/// Why it is of no use to wait for a service without endpoints and without a rollout.
fn unavailable(state: &State, id: &ServiceId, service: &Service) -> Option<String> {
    // Clients of a gateway need not be users of the cluster, so they get no details.
    let Some(stable) = service.stable.and_then(|number| state.revision(id, number)) else {
        let (number, newest) = state.revisions(id).next_back()?;
        let is_rolled_back = matches!(newest.verdict, RevisionOutcome::RolledBack { .. });
        return is_rolled_back
            .then(|| format!("revision {number} was rolled back, and there is no earlier one"));
    };
    if range(service, stable).1 == 0 {
        return Some("it is scaled to 0 replicas".to_owned());
    }
    let pauses = service.wanted > 0 && state.replicas(id).next().is_none();
    (pauses && failed_rounds(stable, service.wanted) >= HOPELESS_ROUNDS)
        .then(|| format!("its replicas have failed {} times in a row", stable.failures))
}
