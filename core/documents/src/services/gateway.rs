//! API documents between members and gateways: where requests go, and what was counted.

use super::route::{ClientKeyEntry, RouteEntry};
use muster_model::services::route::UsageCounts;
use muster_model::services::service::{Protocol, Traffic};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
}

/// The calls of the replicas of one revision. The numbers are totals, so a lost report loses nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct RevisionCountsDoc {
    pub revision: u32,
    /// Calls of replicas, with those that were repeated elsewhere, and with copies.
    pub requests: u64,
    /// Those of them with a status from 500, a gRPC status of a server's fault, a timeout or a broken
    /// connection.
    pub errors: u64,
    /// Those of them with a status from 400 to 499, or a gRPC status of a client's fault.
    #[serde(default)]
    pub client_errors: u64,
    /// Number of calls by the time until the head of the answer. The first element counts times up to
    /// 0.1 ms, and the limit of each further one is 5 % higher. Zeros at the end are left out.
    pub latency: Vec<u64>,
}

/// Number of elements that [`RevisionCountsDoc::latency`] has at most. The last is for all longer times.
pub const LATENCY_BUCKETS: usize = 360;

/// The longest time that an element of [`RevisionCountsDoc::latency`] counts, in microseconds.
#[must_use]
pub fn latency_limits_us() -> Vec<u64> {
    std::iter::successors(Some(100), |limit| Some(limit + limit / 20)).take(LATENCY_BUCKETS).collect()
}
