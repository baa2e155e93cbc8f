//! Decides which runs are sent next. Each job has a lane for each phase, and the rounds of different lanes do
//! not wait for each other. So a large, slow or failing job delays no other one.

use super::sending::{Unsent, send};
use super::{PAUSE, PHASES, PROBE_WITHIN, command};
use crate::automation::definitions::firings::next_look;
use crate::service::Service;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_drivers::DriverError;
use muster_drivers::mlflow::Mlflow;
use muster_model::automation::mlflow::{FIRST, MlflowRun, RunPhase, RunRefusal, RunSent};
use muster_model::automation::notify::NotifyChange;
use muster_model::ids::{IndexRef, JobId};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Maximum number of runs in a round.
const AT_ONCE: usize = 8;
/// While this many runs are on their way, a round has only one, to spare the server.
const CROWDED: usize = 16;
/// Maximum number of simultaneous rounds of each phase. Further jobs take turns.
const ROUNDS_MAX: usize = 64;
/// Pause of a lane whose runs wait for their metrics.
const EARLY_PAUSE: Duration = Duration::from_millis(200);
/// The position of a lane is forgotten after this time without a round.
const FORGET_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LaneId {
    phase: RunPhase,
    job: JobId,
}

struct Lane {
    /// Its runs take turns, so those that fail do not block the others.
    from: IndexRef,
    /// When its next round may begin. `None` during a round.
    ready: Option<Instant>,
}

struct Round {
    lane: LaneId,
    runs: Vec<(IndexRef, MlflowRun)>,
}

#[derive(Default)]
struct Lanes {
    all: BTreeMap<LaneId, Lane>,
    /// A run can change its phase on its way, and two rounds would then create it twice.
    on_their_way: BTreeSet<IndexRef>,
    /// The job that is looked at first.
    turns: BTreeMap<RunPhase, JobId>,
}

fn first_of(job: JobId) -> IndexRef {
    IndexRef { job, ..FIRST }
}

impl Lanes {
    /// The rounds that can begin now.
    fn begin(&mut self, state: &State, now: Instant) -> Vec<Round> {
        self.all.retain(|_, lane| lane.ready.is_none_or(|ready| now < ready + FORGET_AFTER));
        let notify = state.notifications();
        let mut rounds = Vec::new();
        if notify.mlflow_server().is_down || notify.head().is_paused {
            return rounds;
        }
        for phase in PHASES {
            let mut busy = self.all.iter().filter(|(id, it)| id.phase == phase && it.ready.is_none()).count();
            let mut next = self.turns.remove(&phase).unwrap_or(FIRST.job);
            while let Some((at, _)) = notify.mlflow_runs(phase, first_of(next)).next() {
                if busy >= ROUNDS_MAX {
                    self.turns.insert(phase, at.job);
                    break;
                }
                if let Some(round) = self.begin_in(state, LaneId { phase, job: at.job }, now) {
                    rounds.push(round);
                    busy += 1;
                }
                next = JobId(at.job.0 + 1);
            }
        }
        rounds
    }

    fn begin_in(&mut self, state: &State, id: LaneId, now: Instant) -> Option<Round> {
        let lane = self.all.entry(id).or_insert(Lane { from: first_of(id.job), ready: Some(now) });
        if lane.ready.is_none_or(|ready| now < ready) {
            return None;
        }
        let most = if self.on_their_way.len() < CROWDED { AT_ONCE } else { 1 };
        let mut own =
            state.notifications().mlflow_runs(id.phase, lane.from).take_while(|it| it.0.job == id.job);
        let free = own.by_ref().filter(|(at, _)| !self.on_their_way.contains(at));
        let runs: Vec<_> = free.take(most).map(|(at, run)| (at, run.clone())).collect();
        lane.from = own.next().map_or(first_of(id.job), |(at, _)| at);
        if runs.is_empty() {
            return None;
        }
        lane.ready = None;
        self.on_their_way.extend(runs.iter().map(|(at, _)| *at));
        Some(Round { lane: id, runs })
    }

    fn end(&mut self, round: &Round, ready: Instant) {
        for (at, _) in &round.runs {
            self.on_their_way.remove(at);
        }
        if let Some(lane) = self.all.get_mut(&round.lane) {
            lane.ready = Some(ready);
        }
    }
}

pub(super) async fn send_runs(service: &Service, client: &Mlflow) {
    let mut lanes = Lanes::default();
    let mut rounds = FuturesUnordered::new();
    loop {
        if let Some(term) = service.forward.led_term() {
            for round in service.forward.read(|state| lanes.begin(state, Instant::now())) {
                rounds.push(async move {
                    let pause = send_round(service, client, &round, term).await;
                    (round, pause)
                });
            }
        }
        tokio::select! {
            Some((round, pause)) = rounds.next() => lanes.end(&round, Instant::now() + pause),
            goes_on = next_look(service) => {
                if !goes_on {
                    return;
                }
            }
        }
    }
}

/// Returns the pause before the next round of the lane.
async fn send_round(service: &Service, client: &Mlflow, round: &Round, term: u64) -> Duration {
    let calls: Vec<_> = round.runs.iter().map(|(at, run)| send(service, client, *at, run)).collect();
    let results = futures::future::join_all(calls).await;
    let has_denial = results.iter().any(|it| matches!(it, Err(Unsent::Server(DriverError::Denied { .. }))));
    // A server that denies everything has rejected the login. That is an outage, after which the runs are sent.
    let is_denial = has_denial && matches!(timeout(PROBE_WITHIN, client.probe()).await, Ok(Ok(())));
    let job = round.lane.job.0;
    let mut sent = Vec::new();
    let mut failure = None;
    for ((at, run), result) in round.runs.iter().zip(results) {
        let (ids, refusal) = match result {
            Ok(ids) => (ids, None),
            Err(Unsent::Server(DriverError::Refused { reason, .. })) => {
                (None, Some(RunRefusal { why: reason, is_denial: false }))
            }
            Err(Unsent::Server(DriverError::Denied { reason, .. })) if is_denial => {
                (None, Some(RunRefusal { why: reason, is_denial }))
            }
            Err(Unsent::Early) => continue,
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        sent.push(RunSent { at: *at, revision: run.revision, ids, refusal });
    }
    if let Some(refusal) = sent.iter().find_map(|one| one.refusal.as_ref()) {
        tracing::warn!(error = %refusal.why, job, "MLflow has refused runs of a job");
    }
    if !sent.is_empty() {
        let is_logged = service.forward.one_in(term, command(NotifyChange::RunsSent(sent))).await.is_ok();
        return if is_logged { Duration::ZERO } else { PAUSE };
    }
    let Some(error) = failure else { return EARLY_PAUSE };
    tracing::warn!(%error, job, "cannot send a run to MLflow; it is tried again");
    PAUSE
}
