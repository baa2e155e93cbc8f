//! The servers of services, their load, and the changes that their users choose.

use crate::machines::process::Fate;
use crate::options::Options;
use crate::rng::Rng;
use muster_documents::services::gateway::{
    EndpointDoc, GatewayServiceDoc, RevisionCountsDoc, ServiceLoadDoc,
};
use muster_job_file::{Format, load};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::command::{Command, Request};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::services::service::{Listening, ServiceChange, ServiceId};
use std::collections::BTreeMap;

/// The names of the services, and the fewest replicas of each.
pub(crate) const SERVICES: [(&str, u32); 2] = [("idle", 0), ("busy", 2)];
/// The most replicas of a service, and the aim for the requests in flight for each.
pub(crate) const REPLICAS_MAX: u32 = 4;
pub(crate) const IN_FLIGHT: u64 = 4;
pub(crate) const GATEWAYS: usize = 2;
/// The drain of a replica, which always takes its whole time, ms.
pub(crate) const DRAIN_MS: u64 = 1_500;
/// Longer than any run, ms.
pub(crate) const ENDLESS_MS: u64 = 1 << 40;

/// What the servers of a revision do. The path of the health check says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Good,
    /// It is healthy, and fails every request.
    Errs,
    /// It exits before it is ready.
    Crashes,
    /// It never answers.
    Deaf,
    /// It gets requests, but misses its checks until it has failed.
    Fades,
}

impl Server {
    pub(crate) fn of(listening: &Listening) -> Self {
        let path = listening.health.path.as_deref().unwrap_or_default();
        let mut broken = [Self::Errs, Self::Crashes, Self::Deaf, Self::Fades].into_iter();
        broken.find(|server| path == format!("/{server:?}")).unwrap_or(Self::Good)
    }

    /// The fate of a server instead of that of a task. Without faults a good one runs for ever.
    pub(crate) fn fate(self, fate: Fate, is_healed: bool) -> Fate {
        match self {
            Self::Crashes => Fate { run_ms: 300, outcome: Outcome::Exit(1), ..fate },
            _ if fate.outcome != Outcome::Exit(0) && !is_healed => Fate { run_ms: fate.run_ms * 2, ..fate },
            _ => Fate { run_ms: ENDLESS_MS, outcome: Outcome::Exit(0), ..fate },
        }
    }
}

/// A gateway's counts for one service, with the rollout and whether its canary has begun.
#[derive(Default)]
struct Counted {
    since: (u32, bool),
    revisions: BTreeMap<u32, RevisionCountsDoc>,
}

/// What the services of a run need.
pub struct Serving {
    pub(crate) rng: Rng,
    calls: u64,
    /// The requests in flight at each gateway, for each of [`SERVICES`]. They change until the heal.
    pub(crate) loads: [u64; 2],
    counted: BTreeMap<(usize, String), Counted>,
    /// Until when each gateway reaches no member.
    pub(crate) silent_until: [u64; GATEWAYS],
    /// The services have been checked, and are deleted.
    pub(crate) ends: bool,
    /// As [`Options::room`].
    room: Option<u32>,
}

impl Serving {
    pub(crate) fn new(options: &Options) -> Self {
        let rng = Rng::new(options.seed, "services");
        Self {
            rng,
            calls: 0,
            loads: [2, 2],
            counted: BTreeMap::new(),
            silent_until: [0; GATEWAYS],
            ends: false,
            room: options.room,
        }
    }

    fn request(&mut self) -> Request {
        self.calls += 1;
        Request { id: format!("service-{}", self.calls), user: "sim".to_owned() }
    }

    pub(crate) fn change(&mut self, name: &str, change: ServiceChange) -> Command {
        let id = ServiceId { namespace: DEFAULT_NAMESPACE.to_owned(), name: name.to_owned() };
        Command::ChangeService { request: Some(self.request()), id, change: Box::new(change) }
    }

    fn deployment(&mut self, (name, min): (&str, u32), server: Server) -> Command {
        let paces =
            ["surge: 1", "surge: 2, unavailable: 1", "surge: 0, unavailable: 1", "strategy: blue_green"];
        let pace = self.rng.pick(&paces);
        let verdict = "{weight: 25, for: 4s, stop_if: 'error_rate > 0.01 || p95 > 1.2 * baseline.p95'}";
        let canary = match self.rng.below(4) {
            0 if server != Server::Errs => String::new(),
            // Without spare room, most canaries only wait for their deadline.
            2 if server != Server::Errs && self.room.is_some() => String::new(),
            1 => format!(", shadow: {verdict}"),
            _ => format!(", canary: {verdict}"),
        };
        let gang = if self.rng.chance(150) { "workers: 2, " } else { "" };
        // The only machine of a crowded run has four GPUs.
        let (more, gpus, deadline) = match self.room {
            Some(room) => ("secrets: [MODEL_KEY], ", format!(", gpus: {}", 4 / room), 70),
            None => (gang, String::new(), 30),
        };
        let file = format!(
            "{{name: {name}, queue: serving, tasks: {{serve: {{run: [/bin/true], lease: 10s, {more}\
             resources: {{cpus: 0.02, memory: 64MiB{gpus}}}, \
             deploy: {{deadline: {deadline}s, settle: 1s, {pace}{canary}}}, \
             service: {{auth: none, replicas: {{min: {min}, max: {REPLICAS_MAX}}}, health: {{path: /{server:?}}}, \
             drain: {DRAIN_MS}ms, hold: 20s, scale: {{in_flight: {IN_FLIGHT}, down_after: 4s}}}}}}}}}}"
        );
        let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let spec = SpecBytes::encode(&checked.spec);
        Command::Submit { request: self.request(), spec, parts: 0, forecast_micro_usd: None }
    }

    /// What a user does with a service now. `has_rollout` is `None` without a stable revision or a rollout.
    pub(crate) fn call(&mut self, service: (&str, u32), has_rollout: Option<bool>) -> Option<Command> {
        use Server::{Crashes, Deaf, Errs, Fades, Good};
        if self.room.is_some_and(|room| room != service.1.max(1)) {
            return None;
        }
        let impatient = if self.room.is_some() { 5 } else { 15 };
        let permille = has_rollout.map_or(300, |has_rollout| if has_rollout { impatient } else { 120 });
        if !self.rng.chance(permille) {
            return None;
        }
        let range = Some(self.rng.range(0, REPLICAS_MAX.into()) as u32).map(|count| (count, count));
        let reason = "a user".to_owned();
        Some(match self.rng.below(10) {
            _ if has_rollout.is_none() => {
                let server = self.rng.pick(&[Good, Good, Good, Good, Crashes]);
                self.deployment(service, server)
            }
            0 => self.change(service.0, ServiceChange::Scale { range }),
            1 => self.change(service.0, ServiceChange::Scale { range: None }),
            2 => self.change(service.0, ServiceChange::RollBack { revision: None, reason }),
            3 if self.room.is_some() => self.deployment(service, Fades),
            4 | 5 if self.room.is_some() => self.deployment(service, Good),
            _ => {
                let server = self.rng.pick(&[Good, Good, Good, Errs, Errs, Crashes, Deaf]);
                self.deployment(service, server)
            }
        })
    }

    /// Counts the requests that a gateway passes on until its next report.
    pub(crate) fn load(
        &mut self,
        gateway: usize,
        service: &GatewayServiceDoc,
        errs: &dyn Fn(u32) -> bool,
    ) -> ServiceLoadDoc {
        let load = SERVICES.iter().position(|(name, _)| *name == service.name).map_or(0, |at| self.loads[at]);
        let counted = self.counted.entry((gateway, service.name.clone())).or_default();
        let begins = service.canary.is_some() && !counted.since.1;
        if counted.since.0 != service.rollout || begins {
            *counted = Counted { since: (service.rollout, service.canary.is_some()), ..Counted::default() };
        }
        let canaries = service.canary.iter().flat_map(|canary| &canary.endpoints);
        for EndpointDoc { revision, .. } in service.endpoints.iter().chain(canaries) {
            let counts = counted.revisions.entry(*revision).or_default();
            (counts.revision, counts.requests) = (*revision, counts.requests + load);
            counts.errors += if errs(*revision) { load } else { 0 };
            counts.latency = vec![0, counts.requests];
        }
        ServiceLoadDoc {
            namespace: service.namespace.clone(),
            name: service.name.clone(),
            in_flight_milli: load * 1_000,
            waiting: if service.endpoints.is_empty() { load as u32 } else { 0 },
            rollout: service.rollout,
            revisions: counted.revisions.values().cloned().collect(),
            ..ServiceLoadDoc::default()
        }
    }
}
