//! Documents of services, their revisions, rollouts and replicas. What gateways get and report is in
//! `gateway.rs`.

use crate::figures::countdown;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::services::service::Protocol;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Output of `muster service list`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServicesDoc {
    pub services: Vec<ServiceDoc>,
    /// The URLs of the gateways that run.
    pub gateways: Vec<String>,
}

/// A service and how it is doing.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDoc {
    pub name: String,
    pub namespace: String,
    /// `starting`, `ready`, `idle`, `stopped`, `degraded`, `rolling_out` or `failing`.
    pub state: String,
    /// The state in a sentence, for people.
    pub summary: String,
    pub protocol: Protocol,
    /// Whether a request needs a key.
    pub needs_key: bool,
    /// Where clients reach it, one for each gateway that runs.
    pub urls: Vec<String>,
    /// What needs attention, each with the next step.
    pub warnings: Vec<String>,
    /// The revision that gets the requests outside of a rollout. Absent until one is promoted.
    pub revision: Option<u32>,
    /// Number of replicas that take requests.
    pub ready: u32,
    /// Number of replicas that the load needs.
    pub wanted: u32,
    pub wanted_because: String,
    /// The range of `wanted`.
    pub min: u32,
    pub max: u32,
    /// Whether `muster service scale` has set the range, instead of the job file.
    pub scaled_by_hand: bool,
    /// Absent while no gateway reports.
    pub load: Option<ServiceDemandDoc>,
    /// How long a request waited the last time that there was no replica. Without such a request, how long
    /// the last replica took to become ready.
    pub cold_start_ms: Option<u64>,
    pub rollout: Option<ServiceRolloutDoc>,
    /// The last failure of a replica, of any kept revision.
    pub last_failure: Option<ServiceFailureDoc>,
    /// Number of requests by which the stable revision was judged. Missing if it has replaced none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged_requests: Option<u64>,
    /// The rest of `deploy.watch`, in which the stable revision can still be rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch_left_ms: Option<u64>,
    /// Absent without recent requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<ServiceCallsDoc>,
    /// Absent until a gateway has stored or lost a captured request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capture: Option<CapturedDoc>,
}

/// The next step for a client without a key.
#[must_use]
pub fn key_command(namespace: &str, name: &str) -> String {
    let place =
        if namespace == DEFAULT_NAMESPACE { String::new() } else { format!(" --namespace {namespace}") };
    format!("`muster key create NAME --for {name}{place}` prints a key")
}

impl ServiceDoc {
    /// How a client gets a key for the service, and sends it.
    #[must_use]
    pub fn key_advice(&self) -> String {
        format!("requests need `Authorization: Bearer KEY`; {}", key_command(&self.namespace, &self.name))
    }

    /// On what the promotion of the stable revision rests.
    #[must_use]
    pub fn evidence(&self) -> Option<String> {
        let (revision, requests) = (self.revision?, self.judged_requests?);
        let noun = if requests == 1 { "request" } else { "requests" };
        let more = match self.watch_left_ms {
            Some(ms) => format!(", and is watched for another {}", countdown(ms)),
            None if requests == 0 => ", so only by its health checks".to_owned(),
            None => String::new(),
        };
        Some(format!("revision {revision} was judged by {requests} {noun}{more}"))
    }

    /// The warning for a deployment of this service. `None` if its range is that of the job file.
    #[must_use]
    pub fn range_warning(&self) -> Option<String> {
        let Self { name, min, max, .. } = self;
        self.scaled_by_hand.then(|| {
            // A job file cannot stop a service.
            let keep = match max {
                0 => String::new(),
                _ => format!("write `replicas: {{min: {min}, max: {max}}}` in the job file, or "),
            };
            format!(
                "the deployment of {name} ends the range of `muster service scale`, {min} to {max} replicas, when \
                 its revision is promoted; to keep it, {keep}scale again afterwards"
            )
        })
    }
}

/// The load of a service at all gateways.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDemandDoc {
    /// Mean number of open requests, with those that wait.
    pub in_flight: f64,
    /// Number of requests that wait for a replica.
    pub waiting: u32,
    /// Longest recent wait for a replica.
    pub queue_time_ms: u64,
}

/// The calls of a service in the last one to two minutes. A request that got no replica is an error.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceCallsDoc {
    pub per_second: f64,
    pub figures: ServiceFiguresDoc,
}

/// The captured requests of a service: those that its running gateways have stored, and all that were lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CapturedDoc {
    pub stored: u64,
    pub lost: u64,
    /// Why the last ones were not stored.
    pub failure: Option<String>,
}

/// The change to another revision that is under way.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceRolloutDoc {
    /// Number among the rollouts of the service, from 1.
    pub number: u32,
    /// Absent for the first deployment.
    pub from: Option<u32>,
    pub to: u32,
    /// `rolling` or `blue_green`.
    pub strategy: String,
    /// `starting`, `canary`, `shadow` or `rolling`.
    pub phase: String,
    /// Time until the canary ends. In other phases, until the rollout fails without progress.
    pub left_ms: u64,
    /// Number of replicas of the new revision that are ready.
    pub ready: u32,
    /// The task that ends with the rollout, as in `42.serve`.
    pub task: Option<String>,
    pub canary: Option<ServiceCanaryDoc>,
}

impl ServiceRolloutDoc {
    /// The requests that a canary still needs for its verdict, in words.
    #[must_use]
    pub fn missing_requests(&self) -> Option<String> {
        let canary = self.canary.as_ref().filter(|_| matches!(self.phase.as_str(), "canary" | "shadow"))?;
        let (got, before, needed) = (canary.figures.requests, canary.baseline.requests, canary.min_requests);
        if got < needed {
            return Some(format!("waits for requests: {got} of {needed}"));
        }
        (self.left_ms == 0 && before < needed)
            .then(|| format!("waits for requests of the stable revision: {before} of {needed}"))
    }
}

/// The comparison of a new revision with the stable one.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceCanaryDoc {
    /// Percent of the requests.
    pub weight: u32,
    /// It gets copies of the requests, and its answers are dropped.
    pub shadow: bool,
    pub stop_if: Option<String>,
    /// Number of requests without which there is no verdict.
    pub min_requests: u64,
    /// The calls of the new revision since the canary began.
    pub figures: ServiceFiguresDoc,
    /// The calls of the stable revision in the same time.
    pub baseline: ServiceFiguresDoc,
}

impl ServiceCanaryDoc {
    /// The metrics and the times of bodies that `stop_if` uses, each with its value and its baseline.
    pub fn answers(&self) -> impl Iterator<Item = (&str, f64, Option<f64>)> {
        let rule = self.stop_if.as_deref().unwrap_or_default();
        let all = self.figures.answers.iter();
        all.filter(move |(name, _)| name.starts_with("metrics.") || rule.contains(name.as_str()))
            .map(|(name, value)| (name.as_str(), *value, self.baseline.answers.get(name).copied()))
    }
}

/// The calls of the replicas of one revision.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceFiguresDoc {
    pub requests: u64,
    pub errors: u64,
    /// From 0 to 1.
    pub error_rate: f64,
    /// The share of answers with a status from 400 to 499, from 0 to 1.
    pub client_error_rate: f64,
    /// Times until the head of the answer. 0 without requests.
    pub p50_ms: f64,
    pub p95_ms: f64,
    pub p99_ms: f64,
    /// The known metrics of replicas and times of bodies, by their names in `stop_if`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<String, f64>,
}

/// Why a replica has failed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceFailureDoc {
    pub revision: u32,
    pub at: String,
    pub cause: String,
    /// The command that shows the output of the replica.
    pub logs: String,
}

/// Output of `muster service show`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDetailsDoc {
    pub service: ServiceDoc,
    /// The kept revisions, newest first.
    pub revisions: Vec<ServiceRevisionDoc>,
    /// The replicas whose job has not ended, oldest first.
    pub replicas: Vec<ServiceReplicaDoc>,
}

/// A version of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceRevisionDoc {
    pub revision: u32,
    /// The job that has deployed it.
    pub job: u64,
    pub user: String,
    pub created: String,
    /// What each input is pinned to, as in `models/digits@3`.
    pub inputs: BTreeMap<String, String>,
    /// `rolling_out`, `stable`, `replaced` or `rolled_back`.
    pub verdict: String,
    /// Why it was rolled back.
    pub reason: Option<String>,
    /// Number of its replicas that have failed since one of them ran well.
    pub failures: u32,
}

/// A replica whose job has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceReplicaDoc {
    pub job: u64,
    pub revision: u32,
    /// `waiting`, `starting`, `ready`, `unhealthy`, `draining` or `failed`.
    pub state: String,
    pub worker: Option<String>,
    /// `host:port`, while it takes requests.
    pub address: Option<String>,
    /// What the last health check found, why it waits, or why it leaves.
    pub detail: Option<String>,
    /// Its worker is drained or has a notice, and it serves until its replacement is ready.
    #[serde(default)]
    pub leaving: bool,
    pub created: String,
}

/// The result of a change of a service.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceChangedDoc {
    /// The service after the change, or before it was deleted.
    pub service: ServiceDoc,
    /// False if it already was as asked.
    pub changed: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_advises_only_a_range_that_a_job_file_accepts() {
        let warning =
            |max| ServiceDoc { scaled_by_hand: true, max, ..ServiceDoc::default() }.range_warning().unwrap();
        let in_file =
            "to keep it, write `replicas: {min: 0, max: 2}` in the job file, or scale again afterwards";
        assert!(warning(2).ends_with(in_file), "{}", warning(2));
        assert!(warning(0).ends_with("to keep it, scale again afterwards"), "{}", warning(0));
    }
}
