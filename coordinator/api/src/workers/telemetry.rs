//! Measurements of workers for the views. Any member returns them after requesting them from the
//! leader.

use super::outline::{Outlines, outlines};
use super::pass::{self, EachWorker, Measurements};
use super::plain::PlainGpus;
use crate::cluster::at_second;
use crate::service::Service;
use crate::views::Detail;
use muster_documents::{GpuSampleDoc, MachineDoc, NetworkPortDoc, WorkerDoc};
use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::values::rfc3339::rfc3339;
use muster_model::workers::telemetry::Telemetry;
use muster_model::workers::worker::Worker;
use muster_node::error::ApiError;
use muster_node::leader::heartbeats::Heard;
use muster_node::limits::for_all_callers;
use muster_node::peers::Lane;
use muster_proto::convert::{BadBytes, unpack, unpack_tagged};
use muster_proto::member::TelemetryRequest;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout for the measurements of the leader. After that they are omitted, because they are not
/// essential.
const WITHIN: Duration = Duration::from_secs(1);
/// Further time for each worker, whose measurement has some kilobytes. It allows for a leader without free
/// cores, because a late answer is better than one without GPUs.
const MICROS_PER_WORKER: u64 = 200;
/// With more workers than this, calls share the measurements. Each page of a list needs all of them,
/// because warnings compare workers.
const SHARED_ABOVE: u64 = 500;
/// How long they are shared: the interval at which workers measure.
const SHARED_FOR: Duration = Duration::from_secs(5);
/// With more workers than this, a member derives the outlines before a call needs them. That costs the leader
/// about 3 % of a core for 20,000 workers, and would be half the time of a list.
const READY_ABOVE: u64 = 2_000;
/// Outlines that were not renewed within this time are not used.
const READY_FOR: Duration = Duration::from_secs(10);

/// Decodes one message of the leader's answer.
type ReadPart<T> = fn(&[u8]) -> Result<Vec<(WorkerId, T)>, BadBytes>;

/// The last measurements by worker, and the warnings that follow from them.
#[derive(Default)]
pub struct Measured {
    pub workers: BTreeMap<WorkerId, Arc<Telemetry>>,
    pub warnings: BTreeMap<WorkerId, Vec<String>>,
}

impl Measured {
    fn of(each_worker: EachWorker<'_>, workers: Measurements) -> Self {
        Self { warnings: super::hardware::warnings(each_worker, &workers), workers }
    }
}

/// What the calls for the pages of a list share, so that a page costs no pass over all workers.
#[derive(Default)]
pub struct ListCache {
    measured: SharedValue<Measured>,
    outlines: SharedValue<Outlines>,
    /// Those of [`keep_outlines_ready`].
    ready: parking_lot::Mutex<Option<ReadyOutlines>>,
    /// The workers at which the last pages of devices have ended, newest first.
    pub(super) page_ends: parking_lot::Mutex<Vec<WorkerId>>,
}

struct ReadyOutlines {
    since: Instant,
    all: Arc<Outlines>,
}

impl ListCache {
    /// The outlines that a member of a large cluster has derived in the last seconds.
    pub(crate) fn ready_outlines(&self) -> Option<Arc<Outlines>> {
        self.ready.lock().as_ref().filter(|it| it.since.elapsed() < READY_FOR).map(|it| it.all.clone())
    }
}

/// Renews the outlines of a large cluster as often as its workers measure, until it is dropped.
pub(crate) async fn keep_outlines_ready(service: Service) {
    loop {
        tokio::time::sleep(SHARED_FOR).await;
        let mut ready = None;
        if service.worker_count() > READY_ABOVE {
            let all = Box::pin(service.fetch_outlines()).await;
            ready = Some(ReadyOutlines { since: Instant::now(), all: Arc::new(all) });
        }
        // The former ones are freed without the lock.
        std::mem::swap(&mut *service.lists.ready.lock(), &mut ready);
    }
}

/// A value that calls share for a while, and when it was fetched.
struct SharedValue<T>(tokio::sync::Mutex<Option<(Instant, Arc<T>)>>);

impl<T> Default for SharedValue<T> {
    fn default() -> Self {
        Self(tokio::sync::Mutex::new(None))
    }
}

impl<T> SharedValue<T> {
    async fn get(&self, workers: u64, fetch: impl Future<Output = T>) -> Arc<T> {
        let shared = if workers > SHARED_ABOVE { Some(self.0.lock().await) } else { None };
        if let Some(Some((at, value))) = shared.as_deref()
            && at.elapsed() < SHARED_FOR
        {
            return value.clone();
        }
        let value =
            Arc::new(if shared.is_some() { Box::pin(for_all_callers(fetch)).await } else { fetch.await });
        if let Some(mut shared) = shared {
            *shared = Some((Instant::now(), value.clone()));
        }
        value
    }
}

impl Service {
    /// The measurements. Empty, without an error, if there is no leader or it does not respond.
    pub async fn telemetry(&self) -> Arc<Measured> {
        let fetch = async {
            let workers = self.leader_telemetry().await;
            pass::run(&self.forward, workers, Measured::of).await
        };
        self.lists.measured.get(self.worker_count(), fetch).await
    }

    /// What lists show of the measurements. Without the leader, only the warnings that need none.
    async fn outlines(&self) -> Arc<Outlines> {
        match self.lists.ready_outlines() {
            Some(ready) => ready,
            None => self.lists.outlines.get(self.worker_count(), self.fetch_outlines()).await,
        }
    }

    async fn fetch_outlines(&self) -> Outlines {
        let measured = match self.other_leader() {
            Some(address) => {
                let request = TelemetryRequest { vitals_of: None, outlines: true };
                match self.ask_leader(&address, request, unpack_tagged).await {
                    Some(outlines) => return outlines,
                    None => BTreeMap::new(),
                }
            }
            None => self.leader_telemetry().await,
        };
        pass::run(&self.forward, measured, outlines).await
    }

    fn worker_count(&self) -> u64 {
        self.forward.read(|state| state.workers().size_hint().0) as u64
    }

    /// The address of the leader, if that is another member.
    fn other_leader(&self) -> Option<String> {
        let leader = self.forward.leadership().borrow().leader.clone();
        leader.filter(|(id, _)| *id != self.forward.member()).map(|(_, address)| address)
    }

    async fn leader_telemetry(&self) -> BTreeMap<WorkerId, Arc<Telemetry>> {
        let Some(address) = self.other_leader() else {
            return self.telemetries.fresh(Instant::now()).into_iter().collect();
        };
        let all = self.ask_leader::<Telemetry>(&address, TelemetryRequest::default(), unpack).await;
        all.into_iter().flatten().map(|(id, telemetry)| (id, Arc::new(telemetry))).collect()
    }

    /// A value for each worker. `None` if the leader does not answer in time.
    async fn ask_leader<T>(
        &self,
        address: &str,
        request: TelemetryRequest,
        read: ReadPart<T>,
    ) -> Option<BTreeMap<WorkerId, T>> {
        let ask = async {
            let unreachable = |error: &dyn std::fmt::Display| ApiError::NoLeader(error.to_string());
            let mut peer =
                self.forward.peers().on(Lane::Bulk, address).map_err(|error| unreachable(&error))?;
            let reply = peer.telemetry(request).await.map_err(|status| unreachable(&status.message()))?;
            let mut parts = reply.into_inner();
            let mut all = Vec::new();
            while let Some(part) = parts.message().await.map_err(|status| unreachable(&status.message()))? {
                all.extend(read(&part.telemetry)?);
            }
            Ok::<_, ApiError>(all)
        };
        let within = WITHIN + Duration::from_micros(self.worker_count() * MICROS_PER_WORKER);
        match tokio::time::timeout(within, ask).await {
            Ok(Ok(all)) => Some(all.into_iter().collect()),
            Ok(Err(error)) => {
                tracing::debug!(leader = address, %error, "no measurements of workers from the leader");
                None
            }
            Err(_) => None,
        }
    }

    /// Adds what the state does not have to the documents of workers: the measurements, the time since the last
    /// heartbeat, the end of the certificate, and whether it was revoked.
    pub async fn measured(&self, workers: &mut [WorkerDoc], detail: Detail) {
        if workers.is_empty() {
            return;
        }
        self.mark_revoked(workers).await;
        let ids = workers.iter().map(|worker| worker.id).collect();
        let known = self.known_to_leader(ids, detail).await;
        for worker in workers {
            tokio::task::coop::consume_budget().await;
            known.add_to(worker);
        }
    }

    /// What the leader knows about the workers with these IDs. Without IDs, about all workers.
    pub(crate) async fn known_to_leader(&self, ids: Vec<u64>, detail: Detail) -> KnownToLeader {
        let heard = async {
            let heard = match detail {
                Detail::Loads => self.last_heard.with_due_certificates().await,
                Detail::Full | Detail::Brief | Detail::Rows => self.last_heard.among(ids).await,
            };
            (heard, wall_ms())
        };
        let samples = async {
            match detail {
                Detail::Full => Samples::Whole(self.telemetry().await),
                Detail::Brief | Detail::Rows | Detail::Loads => Samples::Outlined(self.outlines().await),
            }
        };
        let (samples, (heard, now)) = tokio::join!(samples, heard);
        KnownToLeader { samples, heard, now, detail }
    }
}

/// The measurements and heartbeats of workers.
pub(crate) struct KnownToLeader {
    samples: Samples,
    heard: BTreeMap<WorkerId, Heard>,
    /// The time to which the ages of heartbeats refer, ms since 1970.
    pub now: i64,
    detail: Detail,
}

impl KnownToLeader {
    /// The utilization of a worker's GPUs by their numbers. Empty without [`Detail::Loads`].
    pub(crate) fn loads(&self, worker: WorkerId) -> &[Option<u32>] {
        match &self.samples {
            Samples::Outlined(all) if self.detail == Detail::Loads => {
                all.get(&worker).map(|outline| outline.loads.as_slice()).unwrap_or_default()
            }
            _ => &[],
        }
    }

    /// What a sum needs of a worker without a fault. `None` for other workers, and without [`Detail::Loads`].
    pub(crate) fn plain_gpus(&self, state: &State, now: Tick, worker: &Worker) -> Option<PlainGpus> {
        let (Samples::Outlined(all), Detail::Loads) = (&self.samples, self.detail) else { return None };
        let outline = all.get(&worker.id);
        let certificate = self.heard.get(&worker.id).and_then(|heard| heard.certificate);
        if outline.is_some_and(|it| !it.warnings.is_empty())
            || certificate.is_some_and(|end| end.is_due(self.now))
        {
            return None;
        }
        PlainGpus::of(state, now, worker, outline.map(|it| it.loads.as_slice()).unwrap_or_default())
    }

    pub(crate) fn add_to(&self, worker: &mut WorkerDoc) {
        let heard = self.heard.get(&WorkerId(worker.id));
        let age_ms = heard.map(|heard| i64::try_from(heard.age.as_millis()).unwrap_or(i64::MAX));
        worker.heartbeat_seconds = age_ms.map(|ms| ms as f64 / 1_000.0);
        worker.last_heartbeat = age_ms.map(|ms| rfc3339(self.now.saturating_sub(ms)));
        let certificate = heard.and_then(|heard| heard.certificate);
        worker.certificate_ends = certificate.map(|end| at_second(end.at));
        worker.certificate_ends_soon = certificate.is_some_and(|end| end.is_soon);
        match &self.samples {
            Samples::Whole(all) => add_measurement(worker, all),
            Samples::Outlined(all) => add_outline(worker, all, self.detail),
        }
    }
}

/// As much of the measurements as a [`Detail`] needs.
enum Samples {
    Whole(Arc<Measured>),
    Outlined(Arc<Outlines>),
}

fn add_measurement(worker: &mut WorkerDoc, all: &Measured) {
    let id = WorkerId(worker.id);
    worker.hardware_warnings = all.warnings.get(&id).cloned().unwrap_or_default();
    let Some(telemetry) = all.workers.get(&id) else { return };
    worker.machine = Some(MachineDoc::of(telemetry));
    worker.ports = telemetry.ports.iter().map(NetworkPortDoc::of).collect();
    for gpu in &mut worker.gpus {
        gpu.sample = GpuSampleDoc::of(telemetry, &gpu.uuid).map(Box::new);
    }
}

fn add_outline(worker: &mut WorkerDoc, all: &Outlines, detail: Detail) {
    let Some(outline) = all.get(&WorkerId(worker.id)) else { return };
    worker.hardware_warnings.clone_from(&outline.warnings);
    if detail == Detail::Brief
        && let Some(machine) = outline.machine.clone()
    {
        worker.machine = Some(MachineDoc::of(&Telemetry { at: outline.at, machine, ..Telemetry::default() }));
    }
}
