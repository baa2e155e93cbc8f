//! The last reports of the gateways, in the memory of the leader. They never enter the log. Reports have totals,
//! so a new leader knows everything again after one report of each gateway.

use super::verdict::Counts;
use muster_documents::services::gateway::{GatewayReportDoc, ServiceLoadDoc};
use muster_documents::services::service::{ServiceDemandDoc, ServiceFiguresDoc};
use muster_model::services::service::{Service, ServiceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A gateway reports every second. After this time its load is unknown, ms.
const SILENT_MS: u64 = 4_000;
/// After this time without a report a gateway has ended, ms.
const ENDED_MS: u64 = 30_000;
/// Maximum number of gateways whose reports are kept.
const GATEWAYS_MAX: usize = 1_000;

/// What the leader knows from the gateways.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Loads {
    /// The URLs of the gateways that report, sorted.
    pub gateways: Vec<String>,
    pub services: Vec<(ServiceId, Measured)>,
}

/// What the gateways have measured of one service.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Measured {
    /// `None` while no gateway reports.
    pub load: Option<ServiceDemandDoc>,
    /// How long a request waited the last time that there was no replica.
    pub cold_start_ms: Option<u64>,
    /// The calls of the new revision of the current rollout.
    pub figures: ServiceFiguresDoc,
    /// The calls of the stable revision in the same time.
    pub baseline: ServiceFiguresDoc,
}

/// The load of a service at all gateways that report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Demand {
    pub in_flight_milli: u64,
    pub waiting: u32,
    pub queue_time_ms: u64,
    /// Whether there is a gateway, and none is silent. Otherwise the load may be higher.
    pub is_complete: bool,
}

/// The gateways by the ID of their run, with their URL and the time of their last report.
#[derive(Debug, Default)]
pub struct Gateways(BTreeMap<String, (String, u64)>);

impl Gateways {
    /// Notes that a gateway runs. `false` if there are too many.
    pub fn on_report(&mut self, now: u64, report: &GatewayReportDoc) -> bool {
        let is_known = self.0.contains_key(&report.gateway);
        if !is_known {
            self.0.retain(|_, (_, at)| now < *at + ENDED_MS);
        }
        let has_room = is_known || self.0.len() < GATEWAYS_MAX;
        if has_room {
            self.0.insert(report.gateway.clone(), (report.url.clone(), now));
        }
        has_room
    }

    /// The URLs of those that report.
    #[must_use]
    pub fn urls(&self, now: u64) -> Vec<String> {
        let live = self.0.values().filter(|(_, at)| now < at + SILENT_MS);
        let mut urls: Vec<String> = live.map(|(url, _)| url.clone()).collect();
        urls.sort();
        urls.dedup();
        urls
    }

    fn is_complete(&self, now: u64) -> bool {
        let mut running = self.0.values().filter(|(_, at)| now < at + ENDED_MS).peekable();
        running.peek().is_some() && running.all(|(_, at)| now < at + SILENT_MS)
    }
}

/// The last report of each gateway about one service.
#[derive(Debug, Default)]
pub struct ServiceReports {
    by_gateway: BTreeMap<String, (u64, ServiceLoadDoc)>,
    cold_start_ms: Option<u64>,
}

impl ServiceReports {
    pub fn on_report(&mut self, now: u64, gateway: &str, load: ServiceLoadDoc) {
        let (cold_start_ms, rollout) = (load.cold_start_ms, load.rollout);
        let before = self.by_gateway.insert(gateway.to_owned(), (now, load));
        if before.as_ref().and_then(|(_, before)| before.cold_start_ms) != cold_start_ms {
            self.cold_start_ms = cold_start_ms.or(self.cold_start_ms);
        }
        if before.is_none() {
            // The calls that an ended gateway has counted are part of the current rollout.
            let counts = |old: &ServiceLoadDoc| old.rollout != 0 && old.rollout >= rollout;
            self.by_gateway.retain(|_, (at, old)| now < *at + ENDED_MS || (rollout != 0 && counts(old)));
        }
    }

    /// A gateway has reported, and has left out this service: it has no load there.
    pub fn on_left_out(&mut self, gateway: &str) {
        if let Some((_, load)) = self.by_gateway.get_mut(gateway) {
            (load.in_flight_milli, load.waiting, load.queue_time_ms) = (0, 0, 0);
        }
    }

    #[must_use]
    pub fn demand(&self, now: u64, gateways: &Gateways) -> Demand {
        let mut demand = Demand { is_complete: gateways.is_complete(now), ..Demand::default() };
        for (_, load) in self.by_gateway.values().filter(|(at, _)| now < at + SILENT_MS) {
            // The mean does not show requests that have just arrived.
            let open = load.in_flight_milli.max(u64::from(load.waiting) * 1_000);
            demand.in_flight_milli = demand.in_flight_milli.saturating_add(open);
            demand.waiting = demand.waiting.saturating_add(load.waiting);
            demand.queue_time_ms = demand.queue_time_ms.max(load.queue_time_ms);
        }
        demand
    }

    /// The calls of the new and of the stable revision in the current rollout.
    #[must_use]
    pub fn counts(&self, service: &Service) -> [Counts; 2] {
        let Some(rollout) = &service.rollout else { return Default::default() };
        [Some(rollout.to), service.stable].map(|revision| {
            let loads = self.by_gateway.values().filter(|(_, load)| load.rollout == rollout.number);
            let all = loads.flat_map(|(_, load)| &load.revisions);
            let mut sum = Counts::default();
            all.filter(|counts| Some(counts.revision) == revision).for_each(|counts| sum.add(counts));
            sum
        })
    }

    #[must_use]
    pub fn measured(&self, now: u64, gateways: &Gateways, service: &Service) -> Measured {
        let Demand { in_flight_milli, waiting, queue_time_ms, .. } = self.demand(now, gateways);
        let load = ServiceDemandDoc { in_flight: in_flight_milli as f64 / 1e3, waiting, queue_time_ms };
        let [figures, baseline] = self.counts(service).map(|counts| counts.doc());
        let is_heard = gateways.0.values().any(|(_, at)| now < at + SILENT_MS);
        Measured { load: is_heard.then_some(load), cold_start_ms: self.cold_start_ms, figures, baseline }
    }
}
