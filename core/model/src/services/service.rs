//! Services: revisions, their replicas and rollouts. Each replica is a job with one task. The decisions
//! are in `serving/`, and what gateways get and report is in `api_types/gateway.rs`.

use super::access::PortAccess;
use super::capture_loss::{CaptureLoss, LostCaptures};
use super::replica_stop::DRAIN_DEFAULT_MS;
use crate::ids::{JobId, TaskNo};
use crate::time::{Stamp, Tick};
use muster_format::Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Maximum number of services in a cluster.
pub const SERVICES_MAX: usize = 1_000;
/// Maximum of `replicas.max`.
pub const REPLICAS_MAX: u32 = 1_000;
/// Default of `min_requests`.
pub const MIN_REQUESTS: u64 = 20;
/// Number of revisions that a service keeps.
pub const REVISIONS_KEPT: usize = 10;
/// What `gateway_port` may be, unless the settings of a gateway say otherwise.
pub const GATEWAY_PORTS: RangeInclusive<u16> = 9_000..=9_999;

/// The name of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct ServiceId {
    pub namespace: String,
    pub name: String,
}

/// What the replicas speak.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Stored,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ServiceProtocol")]
#[schemars(extend("x-enum-varnames" = ["PROTOCOL_HTTP", "PROTOCOL_GRPC", "PROTOCOL_TCP"]))]
pub enum Protocol {
    /// HTTP/1.1, with streams and upgrades.
    #[default]
    Http,
    /// HTTP/2 without TLS.
    Grpc,
    /// Any bytes.
    Tcp,
}

/// How a worker finds out that a replica can take requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct HealthCheck {
    /// For HTTP a path that must answer with 2xx, for gRPC the name for its health service. Without it,
    /// the port must accept connections.
    pub path: Option<String>,
    pub every_ms: u64,
    /// Longest time from the start of the process to its first good answer.
    pub start_ms: u64,
    /// Longest time for one answer.
    pub timeout_ms: u64,
    /// Number of bad answers in a row after which the replica gets no requests.
    pub failures: u32,
}

/// What the worker of a replica has to know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct Listening {
    /// `None` if the worker chooses a free port.
    pub port: Option<u16>,
    pub protocol: Protocol,
    pub health: HealthCheck,
    /// Longest wait for open connections before the process is asked to stop.
    pub drain_ms: u64,
    /// Whether an isolating worker admits only gateways to the port. Only set in the job of a replica.
    #[serde(skip)]
    pub is_closed: bool,
}

/// How the number of replicas follows the load. The largest result of the rules counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct Scaling {
    pub min: u32,
    pub max: u32,
    /// Aim for the requests in flight for each replica, in thousandths.
    pub in_flight_milli: Option<u64>,
    /// A replica is added while requests wait longer than this in a gateway.
    pub queue_time_ms: Option<u64>,
    /// Aim for the mean use of the GPUs.
    pub gpu_percent: Option<u32>,
    pub schedule: Vec<ScheduledMinimum>,
    /// How long the load must be lower before replicas are removed.
    pub down_after_ms: u64,
}

/// A higher minimum for some time after each date of a cron expression.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct ScheduledMinimum {
    pub cron: String,
    pub timezone: String,
    pub for_ms: u64,
    pub min: u32,
}

/// How gateways pass on the requests of a service.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema, Stored,
)]
#[schemars(rename = "ServiceTraffic")]
pub struct Traffic {
    /// Longest wait for the head of an answer, and for each further part of a body.
    pub timeout_ms: u64,
    /// Longest time that a request waits for a replica, as in a start from zero.
    pub hold_ms: u64,
    /// Most requests that one gateway sends to one replica at once. Others wait. 0 is no limit.
    pub concurrency: u32,
    /// Whether every request may be repeated on another replica, also a POST.
    pub idempotent: bool,
    /// Longest body of a request, bytes.
    pub body_bytes_max: u64,
    /// Whether a request needs a key.
    pub needs_key: bool,
    /// Values of the header `Host` that also mean this service.
    pub hosts: Vec<String>,
    /// A port of each gateway only for this service. TCP needs one.
    pub gateway_port: Option<u16>,
}

/// A time in which a new revision is compared with the stable one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct Canary {
    /// Percent of the requests.
    pub weight: u32,
    pub for_ms: u64,
    /// Number of requests without which there is no verdict.
    pub min_requests: u64,
    /// The new revision gets copies of the requests, and its answers are dropped.
    pub is_shadow: bool,
}

/// How the replicas of the stable revision are replaced.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Strategy {
    /// A few at a time, with at most `surge` more replicas than wanted and `unavailable` fewer.
    Rolling { surge: u32, unavailable: u32 },
    /// All new replicas start, and then get all requests at once.
    BlueGreen,
}

/// `deploy` of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct RolloutPlan {
    pub canary: Option<Canary>,
    pub strategy: Strategy,
    /// Longest time without progress, for example because no replica can be placed.
    pub deadline_ms: u64,
    /// How long a new replica has to be ready before it replaces an old one.
    pub settle_ms: u64,
    /// CEL expression. The revision is rolled back if it is true.
    pub stop_if: Option<String>,
    /// How long after its promotion the revision can still be rolled back.
    #[serde(skip)]
    pub watch_ms: u64,
    /// The metrics and the times of bodies that `stop_if` uses.
    #[serde(skip)]
    pub answer_figures: Vec<String>,
}

/// `service` and `deploy` of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct ServiceSpec {
    pub name: String,
    pub listening: Listening,
    pub scaling: Scaling,
    pub traffic: Traffic,
    pub rollout: RolloutPlan,
    /// The paths that gateways pass on: whole ones, or prefixes that end with `/*`. Empty for all.
    #[serde(skip)]
    pub paths: Vec<String>,
    /// A replica has failed when requests have waited this long without any answer. 0 is never.
    #[serde(skip)]
    pub stalled_ms: u64,
    /// Whether the preflight requests of browsers need no key.
    #[serde(skip)]
    pub preflight: bool,
    #[serde(skip)]
    pub capture: Option<Capture>,
    /// Whether `drain` is stated although it has the default value.
    #[serde(skip)]
    pub has_stated_drain: bool,
    /// Whether the file has `auth: none`. Up to 0.6.0, a service without `auth` was open too.
    #[serde(skip)]
    pub is_stated_open: bool,
}

impl ServiceSpec {
    /// How long a surplus replica may finish its requests, if that is longer than its drain.
    #[must_use]
    pub fn finish_ms(&self) -> Option<u64> {
        let is_default = self.listening.drain_ms == DRAIN_DEFAULT_MS && !self.has_stated_drain;
        Some(self.traffic.timeout_ms).filter(|ms| is_default && *ms > DRAIN_DEFAULT_MS)
    }
}

/// Which requests gateways store with their answers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, Stored)]
#[schemars(rename = "ServiceCapture")]
pub struct Capture {
    /// Number of requests in a million.
    pub per_million: u32,
    /// In the namespace of the service.
    pub collection: String,
    /// Longest time for which a gateway collects the requests of one version.
    pub every_ms: u64,
}

/// Marks the job of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct ReplicaOf {
    pub service: ServiceId,
    pub revision: u32,
    pub listening: Listening,
}

/// What the worker of a replica reports when it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Health {
    /// It has given no good answer yet. `detail` says what the last check found.
    Starting { detail: String },
    /// It answers at this `host:port`.
    Ready {
        address: String,
        #[serde(skip)]
        doubt: Option<Doubt>,
        /// Set if the worker has closed the port.
        #[serde(skip)]
        access: Option<Box<PortAccess>>,
    },
    /// It has answered before, and does not now.
    Unhealthy {
        detail: String,
        /// The check has failed well before its timeout, so the replica is not merely busy.
        #[serde(skip)]
        is_refusing: bool,
    },
    /// The worker waits for its connections to close, and then stops it.
    Draining,
    /// It did not answer within `start_ms`, or has stayed unhealthy. It has to be replaced.
    Failed { detail: String },
}

/// Why a replica that still gets requests may not be healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum Doubt {
    /// Its last check has failed.
    Missed,
    /// Its current check takes much longer than the one before.
    Overdue,
}

/// A replica whose job has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Replica {
    pub revision: u32,
    pub created: Stamp,
    /// The last report of its live attempt. It is cleared when that attempt ends.
    pub health: Option<Health>,
    /// When it was ready for the first time.
    pub first_ready: Option<Stamp>,
    /// When `health` last changed.
    pub since: Tick,
    /// It is stopped only because the service needs fewer, so it may take [`ServiceSpec::finish_ms`].
    #[serde(skip)]
    pub is_surplus: bool,
}

/// The state of a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum RevisionOutcome {
    RollingOut,
    /// It became the stable revision, and may have been replaced since.
    Promoted,
    RolledBack {
        reason: String,
    },
    /// It was promoted, and a return to it has ended through no fault of its own.
    #[serde(skip)]
    NotReached {
        reason: String,
    },
}

impl RevisionOutcome {
    /// Whether a rollback may choose the revision.
    #[must_use]
    pub fn is_good(&self) -> bool {
        matches!(self, Self::Promoted | Self::NotReached { .. })
    }
}

/// A version of a service. The job from which its replicas are made is in a row of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Revision {
    pub spec: ServiceSpec,
    /// The task that has deployed it.
    pub job: JobId,
    pub task: TaskNo,
    pub user: String,
    pub created: Stamp,
    pub verdict: RevisionOutcome,
    /// Whether it has had more than the requests of a canary. Its replicas then serve until they are replaced.
    pub has_served: bool,
    /// Number of its replicas that have failed since one of them ran well, with the last time and cause.
    pub failures: u32,
    pub last_failure: Option<(Stamp, String)>,
    /// Time from the creation of its newest ready replica until it was ready.
    pub start_ms: Option<u64>,
    /// The replica of the last failure.
    #[serde(skip)]
    pub failed_replica: Option<JobId>,
    /// Number of its requests when it last replaced another revision.
    #[serde(skip)]
    pub judged: Option<u64>,
    /// A user has chosen an older revision, so no job for its date or an earlier one deploys.
    #[serde(skip)]
    pub is_passed_over: bool,
}

/// The part of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Phase {
    /// The first new replicas start, and get no requests.
    Starting,
    /// They get the requests of the canary, or copies.
    Canary,
    /// All ready replicas of both revisions get requests, while the old ones are replaced.
    Rolling,
}

/// The change from the stable revision to another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Rollout {
    /// Number among the rollouts of the service, from 1. Gateways count requests for each number.
    pub number: u32,
    pub to: u32,
    /// That of the revision. A return to an older revision has no canary and no `stop_if`.
    pub plan: RolloutPlan,
    pub phase: Phase,
    /// When the phase began, or a new replica last became ready outside of the canary.
    pub since: Tick,
    /// The task that ends with the rollout.
    pub waiting: Option<(JobId, TaskNo)>,
}

/// A service without its revisions and replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Service {
    /// Log position of the last change of the service, its revisions or its replicas.
    pub generation: u64,
    /// The revision that gets the requests outside of a rollout. `None` until one is promoted.
    pub stable: Option<u32>,
    pub rollout: Option<Rollout>,
    /// Number of rollouts so far.
    pub rollouts: u32,
    /// Number of replicas that the load needs, and why.
    pub wanted: u32,
    pub wanted_because: String,
    /// `min` and `max` of `muster service scale`. They hold until the next deployment.
    pub range: Option<(u32, u32)>,
    /// There is none during a rollout.
    #[serde(skip)]
    pub watch: Option<Watch>,
    #[serde(skip)]
    pub lost_captures: Option<Box<LostCaptures>>,
}

/// The time after a promotion in which the stable revision is still judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct Watch {
    /// The revision that it has replaced.
    pub from: u32,
    pub until: Tick,
}

impl Service {
    /// The number of the rollout whose requests gateways count, with its new and its old revision.
    #[must_use]
    pub fn comparison(&self) -> Option<(u32, [Option<u32>; 2])> {
        let watched = self.watch.map(|watch| (self.rollouts, [self.stable, Some(watch.from)]));
        self.rollout.as_ref().map(|it| (it.number, [Some(it.to), self.stable])).or(watched)
    }
}

/// A decision of the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Step {
    Want {
        replicas: u32,
        because: String,
    },
    /// Submits the jobs of new replicas.
    Start {
        revision: u32,
        count: u32,
    },
    /// Cancels the job of a replica. A `failure` counts against its revision.
    Stop {
        replica: JobId,
        failure: Option<String>,
    },
    Enter(Phase),
    /// The new revision becomes the stable one, and the waiting task succeeds. It also ends a [`Watch`].
    Promote,
    /// The rollout ends, and the waiting task fails. Later steps stop the new replicas. During a
    /// [`Watch`], the service returns to the revision before.
    RollBack {
        reason: String,
    },
    /// A replica of this revision has run well, so its failures no longer count.
    Forgive {
        revision: u32,
    },
    /// The stable revision has passed with this many requests.
    #[serde(skip)]
    Judged {
        requests: u64,
    },
}

/// A change of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum ServiceChange {
    /// Decisions of the leader. They are rejected unless `based_on` is the generation of the service.
    Steps { based_on: u64, steps: Vec<Step> },
    /// Sets the range of replicas. `None` returns to that of the revision.
    Scale { range: Option<(u32, u32)> },
    /// Ends the canary of the current rollout as passed.
    PassCanary,
    /// Starts a rollout to a kept revision, by default the newest one.
    RollOut { revision: Option<u32> },
    /// Ends the current rollout. Without one, returns to this revision, by default the one that was
    /// stable before.
    RollBack { revision: Option<u32>, reason: String },
    /// Stops all replicas and removes the service.
    Delete,
    /// A gateway has lost captured requests.
    #[serde(skip)]
    LoseCaptures(CaptureLoss),
}
