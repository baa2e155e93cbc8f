//! When the leader decides about services: after each change of one, and twice a second. The decisions are
//! in `serving/`. Without services nothing here takes time.

use crate::serving::load::{Gateways, Loads, Measured, ServiceReports, silence};
use crate::serving::table::ZONE_LABEL;
use crate::serving::verdict::Metrics;
use crate::serving::{Autoscaler, Condition, Judge, ReplicaView, Room, Signals, Situation, advice, decide};
use crate::step::Leader;
use muster_documents::services::gateway::GatewayReportDoc;
use muster_expr::stop_if::StopIf;
use muster_model::command::Command;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::Seat;
use muster_model::services::service::{Health, Replica, ServiceChange, ServiceId, Step};
use muster_model::time::{Tick, Wall};
use muster_model::workers::worker::WorkerState;
use muster_scheduler::View;
use muster_state::{Delta, ServiceDelta};
use std::collections::{BTreeMap, BTreeSet};

/// Time between two looks at all services, ms.
const LOOK_EVERY_MS: u64 = 500;
/// Time between two samples of the wall clock and of GPUs, ms.
const SAMPLE_EVERY_MS: u64 = 1_000;
/// Steps that have not changed their service are proposed again after this time, ms.
const REPEAT_MS: u64 = 1_000;
/// Within this time after an election or an outage, each gateway has reported, ms.
const HEARD_ALL_MS: u64 = 5_000;
/// Within this time after the end of a replica, the scheduler has given its room to the next one, ms.
const PLACED_MS: u64 = 2_000;

/// A service and what this leader has learned about it.
struct Tracked {
    rows: ServiceDelta,
    reports: ServiceReports,
    autoscaler: Autoscaler,
    /// `stop_if` of the current rollout.
    stop_if: Option<StopIf>,
    /// The proposal without an answer.
    proposal: Option<u64>,
    /// The generation on which the last proposal was based, and its time.
    proposed: Option<(u64, u64)>,
    /// Until when a waiting replica may get the room of one that was stopped.
    frees_until: u64,
    /// As [`Measured::advice`].
    advice: Option<String>,
}

/// All services.
#[derive(Default)]
pub(crate) struct Services {
    all: BTreeMap<ServiceId, Tracked>,
    /// Those with a change since their last decision.
    changed: BTreeSet<ServiceId>,
    /// The live attempts of replicas.
    tokens: BTreeMap<JobId, Token>,
    gateways: Gateways,
    /// The last sample: its time, the wall clock, and the use of GPUs by UUID.
    sampled: Option<(u64, Wall)>,
    gpu_permille: BTreeMap<String, u32>,
    next_look: u64,
    /// Since when gateways can report to this leader.
    listens_since: u64,
}

impl Services {
    /// This member was elected, or could not be reached for some time.
    pub fn on_listening(&mut self, now: u64) {
        self.listens_since = now;
    }

    /// Learns the changes of a delta, before the view does.
    pub fn on_delta(&mut self, view: &View, delta: &mut Delta) {
        for (id, rows) in delta.services.drain(..) {
            self.learn(id, rows);
        }
        if self.all.is_empty() {
            self.tokens.clear();
            return;
        }
        if !delta.workers.is_empty() {
            self.next_look = 0;
        }
        // Ends are first, because the next attempt of the job may be in the same delta.
        for (token, _) in delta.live.iter().filter(|(_, live)| live.is_none()) {
            let job = view.live.get(token).map(|live| live.attempt.at.job);
            if let Some(job) = job.filter(|job| self.tokens.get(job) == Some(token)) {
                self.tokens.remove(&job);
            }
        }
        let new = delta.jobs.iter().filter(|job| job.spec.as_ref().is_some_and(|it| it.replica.is_some()));
        let new: BTreeSet<JobId> = new.map(|job| job.id).collect();
        for attempt in delta.live.iter().filter_map(|(_, live)| Some(&live.as_ref()?.attempt)) {
            let job = attempt.at.job;
            if new.contains(&job) || view.job(job).is_some_and(|job| job.spec.replica.is_some()) {
                self.tokens.insert(job, attempt.token);
                self.next_look = 0;
            }
        }
    }

    fn learn(&mut self, id: ServiceId, rows: Option<ServiceDelta>) {
        let old = self.all.remove(&id);
        let Some(rows) = rows else { return };
        let compiled = || {
            let watched =
                || Some(&rows.revisions.get(&rows.service.watch.and(rows.service.stable)?)?.spec.rollout);
            let plan = rows.service.rollout.as_ref().map(|rollout| &rollout.plan).or_else(watched)?;
            StopIf::new(plan.stop_if.as_deref()?).ok()
        };
        let number = |rows: &ServiceDelta| rows.service.comparison().map(|(number, _)| number);
        let tracked = match old {
            Some(old) if number(&old.rows) == number(&rows) => Tracked { rows, ..old },
            Some(old) => Tracked { stop_if: compiled(), rows, ..old },
            None => Tracked {
                stop_if: compiled(),
                rows,
                reports: ServiceReports::default(),
                autoscaler: Autoscaler::default(),
                proposal: None,
                proposed: None,
                frees_until: 0,
                advice: None,
            },
        };
        self.changed.insert(id.clone());
        self.all.insert(id, tracked);
    }

    pub fn on_report(&mut self, now: u64, report: GatewayReportDoc) {
        if !self.gateways.on_report(now, &report) {
            return;
        }
        self.all.values_mut().for_each(|tracked| tracked.reports.on_left_out(&report.gateway));
        for load in report.services {
            let id = ServiceId { namespace: load.namespace.clone(), name: load.name.clone() };
            let Some(tracked) = self.all.get_mut(&id) else { continue };
            if load.in_flight_milli > 0 || load.waiting > 0 {
                self.changed.insert(id);
            }
            tracked.reports.on_report(now, &report.gateway, load);
        }
    }

    pub fn on_metrics(&mut self, id: &ServiceId, rollout: u32, revision: u32, metrics: Metrics) {
        if let Some(tracked) = self.all.get_mut(id) {
            tracked.reports.on_metrics(rollout, revision, metrics);
        }
    }

    pub fn on_sampled(&mut self, now: u64, wall: Wall, gpu_permille: BTreeMap<String, u32>) {
        (self.sampled, self.gpu_permille) = (Some((now, wall)), gpu_permille);
    }

    /// The steps of all services that have any, and no proposal in flight.
    pub fn due(&mut self, view: &View, now: u64, tick: Tick) -> Vec<Command> {
        let mut changed = std::mem::take(&mut self.changed);
        if now >= self.next_look {
            self.next_look = now + LOOK_EVERY_MS;
            changed.extend(self.all.keys().cloned());
        }
        changed.into_iter().filter_map(|id| self.command(view, now, tick, id)).collect()
    }

    fn command(&mut self, view: &View, now: u64, tick: Tick, id: ServiceId) -> Option<Command> {
        let tracked = self.all.get_mut(&id)?;
        let ServiceDelta { service, revisions, replicas } = &tracked.rows;
        let replicas = replicas.iter().filter_map(|(job, replica)| {
            let attempt = self.tokens.get(job).and_then(|token| view.live.get(token));
            let attempt = attempt.map(|live| &live.attempt);
            // The failure of a process counts only at the end of its job. Until then the replica keeps its
            // place if it is not the first to fail, because a replacement would not wait for the backoff.
            let has_failures = revisions.get(&replica.revision).is_some_and(|it| it.failures > 0);
            let is_over = |it: &Attempt| it.stop.is_some() || (has_ended(it) && !has_failures);
            if attempt.is_some_and(is_over) {
                return None;
            }
            replica_view(view, *job, replica, attempt, &self.gpu_permille)
        });
        let mut replicas: Vec<ReplicaView> = replicas.collect();
        let calls = tracked.reports.calls(now);
        for replica in replicas.iter_mut().filter(|it| it.condition == Condition::Ready) {
            let limit_ms = revisions.get(&replica.revision).map_or(0, |it| it.spec.stalled_ms);
            if let Some(detail) = calls.get(&replica.job.0).and_then(|calls| silence(calls, limit_ms)) {
                replica.condition = Condition::Failed(detail);
            }
        }
        let has_heard_all = now >= self.listens_since + HEARD_ALL_MS;
        if replicas.len() < tracked.rows.replicas.len() {
            tracked.frees_until = now + PLACED_MS;
        }
        note_room(view, &mut replicas, now < tracked.frees_until || !has_heard_all);
        let why_unplaced = |job: JobId| view.why_unplaced(job);
        let situation =
            Situation { now: tick, service, revisions, replicas: &replicas, why_unplaced: &why_unplaced };
        tracked.advice = advice(&situation);
        let mut demand = tracked.reports.demand(now, &self.gateways);
        demand.is_complete &= has_heard_all;
        let signals = Signals { demand, wall: self.sampled.map(|(_, wall)| wall) };
        // The autoscaler has to see the load also while a proposal is in flight.
        let (wanted, because) = tracked.autoscaler.wanted(&situation, signals);
        let based_on = service.generation;
        let is_repeated = tracked.proposed.is_some_and(|(on, at)| on == based_on && now < at + REPEAT_MS);
        if tracked.proposal.is_some() || is_repeated {
            return None;
        }
        let counts = tracked.reports.counts(service);
        let judge = Judge { stop_if: tracked.stop_if.as_ref(), counts: &counts, has_heard_all };
        let mut steps = decide(&situation, wanted, judge);
        if steps.contains(&Step::Promote) && service.stable.is_some() {
            steps.push(Step::Judged { requests: counts[0].requests });
        }
        if wanted != service.wanted {
            steps.insert(0, Step::Want { replicas: wanted, because });
        }
        if steps.is_empty() {
            return None;
        }
        tracked.proposed = Some((based_on, now));
        Some(Command::ChangeService {
            request: None,
            id,
            change: Box::new(ServiceChange::Steps { based_on, steps }),
        })
    }

    /// These commands were proposed.
    pub fn on_proposed(&mut self, proposal: u64, commands: &[Command]) {
        for command in commands {
            if let Command::ChangeService { id, .. } = command
                && let Some(tracked) = self.all.get_mut(id)
            {
                tracked.proposal = Some(proposal);
            }
        }
    }

    /// A proposal has its answer. Steps that may still be applied do no harm, because of their generation.
    pub fn on_answer(&mut self, proposal: u64) {
        for (id, tracked) in &mut self.all {
            if tracked.proposal.take_if(|open| *open == proposal).is_some() {
                self.changed.insert(id.clone());
            }
        }
    }
}

/// Finds out whether the waiting replicas wait for others of their service.
fn note_room(view: &View, replicas: &mut [ReplicaView], is_freeing: bool) {
    let is_mixed = replicas.iter().any(|it| it.revision != replicas[0].revision);
    let mut known = BTreeMap::new();
    for replica in replicas.iter_mut().filter(|it| it.condition == Condition::Waiting) {
        let job = replica.job;
        let taken = || (is_mixed && view.is_crowded_out(job)).then_some(Room::Taken);
        replica.room = if is_freeing {
            Some(Room::Freeing)
        } else {
            *known.entry(replica.revision).or_insert_with(taken)
        };
    }
}

fn has_ended(attempt: &Attempt) -> bool {
    attempt.is_cut() || attempt.is_storing()
}

/// `None` if its worker stops the replica.
fn replica_view(
    view: &View,
    job: JobId,
    replica: &Replica,
    attempt: Option<&Attempt>,
    gpu_permille: &BTreeMap<String, u32>,
) -> Option<ReplicaView> {
    let seats: &[Seat] = attempt.map_or(&[], |it| it.seats.as_slice());
    let worker = |seat: &Seat| view.workers.get(&seat.worker).map(|row| &row.worker);
    let is_lost = attempt.is_some_and(|attempt| {
        let is_away = |seat: &Seat| {
            worker(seat)
                .is_none_or(|it| it.state == WorkerState::Lost || it.replaced(attempt.token).is_some())
        };
        seats.iter().any(is_away)
    });
    let condition = match &replica.health {
        _ if attempt.is_none() => Condition::Waiting,
        Some(Health::Draining) => return None,
        Some(Health::Failed { detail }) => Condition::Failed(detail.clone()),
        _ if is_lost => Condition::Lost,
        _ if attempt.is_some_and(has_ended) => Condition::Unhealthy("its process has ended".to_owned()),
        Some(Health::Ready { .. }) => Condition::Ready,
        Some(Health::Unhealthy { detail, .. }) => Condition::Unhealthy(detail.clone()),
        Some(Health::Starting { detail }) => Condition::Starting(detail.clone()),
        None => Condition::Starting(String::new()),
    };
    let mut uses: Vec<Option<u32>> = Vec::new();
    for seat in seats.iter().filter(|_| !gpu_permille.is_empty()) {
        uses.extend(seat.devices.iter().map(|share| {
            let device = worker(seat)?.spec.devices.get(usize::from(share.device))?;
            gpu_permille.get(&device.uuid).copied()
        }));
    }
    let sum: Option<u32> = uses.iter().map(|it| it.map(|permille| permille.min(1_000))).sum();
    let first = seats.first().and_then(worker);
    Some(ReplicaView {
        job,
        revision: replica.revision,
        created: replica.created.tick,
        since: replica.since,
        condition,
        is_in_doubt: matches!(replica.health, Some(Health::Ready { doubt: Some(_), .. })),
        is_refusing: matches!(replica.health, Some(Health::Unhealthy { is_refusing: true, .. })),
        room: None,
        leaves: seats
            .iter()
            .filter_map(worker)
            .any(|it| attempt.is_some_and(|live| it.sheds_replica(live.token))),
        place: first.map(|it| (it.spec.labels.get(ZONE_LABEL).cloned().unwrap_or_default(), it.id)),
        gpu_permille: sum.and_then(|sum| sum.checked_div(uses.len() as u32)),
    })
}

impl Leader {
    /// What the gateways have reported. `now` is the clock of [`Leader::step`].
    #[must_use]
    pub fn service_loads(&self, now: u64) -> Loads {
        let Services { all, gateways, .. } = &self.services;
        let measured = |it: &Tracked| Measured {
            advice: it.advice.clone(),
            ..it.reports.measured(now, gateways, &it.rows.service)
        };
        let services = all.iter().map(|(id, tracked)| (id.clone(), measured(tracked))).collect();
        Loads { gateways: gateways.urls(now), ignored_hosts: gateways.ignored_hosts(now), services }
    }

    /// The workers whose GPUs decide about the size of a service, if [`Input::Sampled`](crate::Input::Sampled)
    /// is due.
    #[must_use]
    pub fn workers_to_sample(&self, now: u64) -> Option<BTreeSet<WorkerId>> {
        let Services { all, tokens, sampled, .. } = &self.services;
        if all.is_empty() || sampled.is_some_and(|(at, _)| now < at + SAMPLE_EVERY_MS) {
            return None;
        }
        let uses_gpus =
            |rows: &&ServiceDelta| rows.revisions.values().any(|it| it.spec.scaling.gpu_percent.is_some());
        let replicas =
            all.values().map(|tracked| &tracked.rows).filter(uses_gpus).flat_map(|rows| &rows.replicas);
        let live = replicas.filter_map(|(job, _)| self.view.live.get(tokens.get(job)?));
        Some(live.flat_map(|live| &live.attempt.seats).map(|seat| seat.worker).collect())
    }
}
