//! API documents between members and gateways: where requests go, and what was counted.

use super::route::{ClientKeyEntry, RouteEntry};
use super::service::CapturedDoc;
use muster_model::services::route::UsageCounts;
use muster_model::services::service::{Capture, Protocol, Traffic};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that a gateway needs to pass on requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GatewayTableDoc {
    /// Log position of the last change. A gateway ignores a table that is older than its own.
    pub version: u64,
    pub services: Vec<GatewayServiceDoc>,
    #[serde(default)]
    pub routes: Vec<RouteEntry>,
    #[serde(default)]
    pub keys: Vec<ClientKeyEntry>,
    /// The services with `paths`. `services` has all others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restricted: Vec<GatewayServiceDoc>,
}

impl GatewayTableDoc {
    /// Moves the services with `paths` to `restricted`, where gateways read them.
    #[must_use]
    pub fn with_restricted_apart(mut self) -> Self {
        self.restricted.extend(self.services.extract_if(.., |service| !service.paths.is_empty()));
        self
    }

    /// All services. A member of 0.6.0 also lists those with `paths` in `services`, without their replicas.
    pub fn served(&self) -> impl Iterator<Item = &GatewayServiceDoc> {
        self.services.iter().filter(|service| service.paths.is_empty()).chain(&self.restricted)
    }
}

/// A service with the replicas that take requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GatewayServiceDoc {
    pub namespace: String,
    pub name: String,
    pub protocol: Protocol,
    pub traffic: Traffic,
    /// Longest time that a replica waits for its connections before it stops.
    pub drain_ms: u64,
    /// The replicas that get all requests except those of a canary.
    pub endpoints: Vec<EndpointDoc>,
    /// Number of the current rollout. 0 without one.
    pub rollout: u32,
    pub canary: Option<GatewayCanaryDoc>,
    /// Why there is no endpoint, if waiting for one is of no use.
    pub unavailable: Option<String>,
    /// The paths that clients may call. Empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The tokens of replicas that run, but fail their health check. They keep their open requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy: Vec<u64>,
    /// Whether the preflight requests of browsers need no key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preflight: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capture: Option<Capture>,
    /// The tokens of replicas that have left, and may finish their requests within the `timeout` of `traffic`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub surplus: Vec<u64>,
}

impl GatewayServiceDoc {
    /// Removes what only gateways may know.
    pub fn remove_passes(&mut self) {
        let canaries = self.canary.iter_mut().flat_map(|canary| &mut canary.endpoints);
        for endpoint in self.endpoints.iter_mut().chain(canaries) {
            endpoint.pass = None;
        }
    }
}

/// The replicas of a canary.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GatewayCanaryDoc {
    /// Percent of the requests.
    pub weight: u32,
    /// They get copies of the requests, and their answers are dropped.
    pub shadow: bool,
    pub endpoints: Vec<EndpointDoc>,
}

/// A replica that takes requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct EndpointDoc {
    /// `host:port`.
    pub address: String,
    pub job: u64,
    /// Fencing token of its attempt.
    pub token: u64,
    pub revision: u32,
    pub worker: String,
    pub zone: Option<String>,
    /// The secret for its port, if that is closed. Only gateways get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pass: Option<String>,
    /// Where its worker passes on requests for metrics, if its port is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<String>,
}

/// What a gateway reports every second, and at once when it holds a request for a service without replicas.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GatewayReportDoc {
    /// Random ID of this run of the process.
    pub gateway: String,
    /// Its address for clients, as a URL. Empty while it stops.
    pub url: String,
    /// Version of its table.
    pub version: u64,
    pub services: Vec<ServiceLoadDoc>,
    /// Use for the ledger. It is sent again unchanged until a report with it has succeeded.
    #[serde(default)]
    pub usage: Option<UsageCounts>,
    /// The `hosts` of services that it does not allow, with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ignored_hosts: BTreeMap<String, String>,
    /// They are sent again unchanged until a report with them has succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_captures: Vec<CaptureLossDoc>,
}

/// Captured requests that a gateway has lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CaptureLossDoc {
    /// Random, so that a repetition counts once.
    pub id: u64,
    pub namespace: String,
    pub name: String,
    pub count: u64,
    pub why: String,
}

/// The load of a service at one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceLoadDoc {
    pub namespace: String,
    pub name: String,
    /// Mean number of requests that were open since the last report, waiting ones included, in
    /// thousandths. It is at least 1 if there was a request.
    pub in_flight_milli: u64,
    /// Number of requests that wait for a replica now.
    pub waiting: u32,
    /// Longest wait for a replica since the last report.
    pub queue_time_ms: u64,
    /// How long the first request waited the last time that the service had no replica.
    pub cold_start_ms: Option<u64>,
    /// The rollout of the table. `revisions` starts empty whenever it changes, and when a canary begins.
    pub rollout: u32,
    pub revisions: Vec<RevisionCountsDoc>,
    /// The replicas that were called in the last 5 minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaCallsDoc>,
    /// A time in ms, usually one to two minutes, and the calls of all revisions in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recent: Option<(u64, RevisionCountsDoc)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capture: Option<CapturedDoc>,
}

/// How the last calls of a replica have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaCallsDoc {
    pub job: u64,
    /// Number of these calls.
    pub calls: u32,
    /// Those of them that have failed, with timeouts.
    pub errors: u32,
    pub timeouts: u32,
    /// For how long calls have waited in vain since its last answer.
    pub unanswered_ms: u64,
    /// Time since that answer.
    pub answer_age_ms: Option<u64>,
}

/// The calls of the replicas of one revision. The numbers are totals, so a lost report loses nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RevisionCountsDoc {
    pub revision: u32,
    /// Calls of replicas, with those that were repeated elsewhere, and with copies.
    pub requests: u64,
    /// Those of them with a status from 500, a gRPC status of a server's fault, a timeout, a broken
    /// connection or an error event.
    pub errors: u64,
    /// Those of them with a status from 400 to 499, or a gRPC status of a client's fault.
    #[serde(default)]
    pub client_errors: u64,
    /// Number of calls by the time until the head of the answer. The first element counts times up to
    /// 0.1 ms, and the limit of each further one is 5 % higher. Zeros at the end are left out.
    pub latency: Vec<u64>,
    /// The same until the first byte of the body. Only measured in a rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_token: Vec<u64>,
    /// The same until the end of the body.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub total: Vec<u64>,
}

/// Number of elements that [`RevisionCountsDoc::latency`] has at most. The last is for all longer times.
pub const LATENCY_BUCKETS: usize = 360;

/// Adds the elements of one [`RevisionCountsDoc::latency`] to those of another.
pub fn add_times(sums: &mut Vec<u64>, more: &[u64]) {
    sums.resize(sums.len().max(more.len()).min(LATENCY_BUCKETS), 0);
    for (sum, count) in sums.iter_mut().zip(more) {
        *sum = sum.saturating_add(*count);
    }
}

/// The longest time that an element of [`RevisionCountsDoc::latency`] counts, in microseconds.
#[must_use]
pub fn latency_limits_us() -> Vec<u64> {
    std::iter::successors(Some(100), |limit| Some(limit + limit / 20)).take(LATENCY_BUCKETS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_with_paths_is_listed_apart_and_served() {
        let open = GatewayServiceDoc {
            endpoints: vec![EndpointDoc::default()],
            canary: Some(GatewayCanaryDoc::default()),
            ..GatewayServiceDoc::default()
        };
        let services = vec![open.clone(), GatewayServiceDoc { paths: vec!["/a".to_owned()], ..open }];
        let table = GatewayTableDoc { services: services.clone(), ..GatewayTableDoc::default() }
            .with_restricted_apart();
        assert_eq!((&table.services[..], &table.restricted[..]), services.split_at(1));
        assert!(table.served().eq(&services));
    }
}
