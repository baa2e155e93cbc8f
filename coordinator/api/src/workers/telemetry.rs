//! Measurements of workers for the views. Any member returns them after requesting them from the
//! leader.

use crate::cluster::at_second;
use crate::service::Service;
use crate::views::Detail;
use muster_documents::{GpuSampleDoc, MachineDoc, NetworkPortDoc, WorkerDoc};
use muster_model::ids::WorkerId;
use muster_model::values::rfc3339::rfc3339;
use muster_model::workers::telemetry::Telemetry;
use muster_node::error::ApiError;
use muster_node::peers::Lane;
use muster_proto::convert::unpack;
use muster_proto::member::TelemetryRequest;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout for the measurements of the leader. After that they are omitted, because they are not
/// essential.
const WITHIN: Duration = Duration::from_secs(1);
/// Further time for each worker, whose measurement has some kilobytes.
const MICROS_PER_WORKER: u64 = 50;
/// With more workers than this, calls share the measurements. Each page of a list needs all of them,
/// because warnings compare workers.
const SHARED_ABOVE: u64 = 500;
/// How long they are shared: the interval at which workers measure.
const SHARED_FOR: Duration = Duration::from_secs(5);

/// The last measurements by worker, and the warnings that follow from them.
pub struct Measured {
    pub workers: BTreeMap<WorkerId, Arc<Telemetry>>,
    pub warnings: BTreeMap<WorkerId, Vec<String>>,
}

/// What the calls for the pages of a list share, so that a page costs no pass over all workers.
#[derive(Default)]
pub struct ListCache {
    measured: tokio::sync::Mutex<Option<(Instant, Arc<Measured>)>>,
    /// The workers at which the last pages of devices have ended, newest first.
    pub(super) page_ends: parking_lot::Mutex<Vec<WorkerId>>,
}

impl Service {
    /// The measurements. Empty, without an error, if there is no leader or it does not respond.
    pub async fn telemetry(&self) -> Arc<Measured> {
        let count = self.forward.read(|state| state.workers().size_hint().0) as u64;
        let shared = if count > SHARED_ABOVE { Some(self.lists.measured.lock().await) } else { None };
        if let Some(Some((at, measured))) = shared.as_deref()
            && at.elapsed() < SHARED_FOR
        {
            return measured.clone();
        }
        let workers = self.leader_telemetry(WITHIN + Duration::from_micros(count * MICROS_PER_WORKER)).await;
        let warnings = self.forward.read_now(|state, now| super::hardware::warnings(state, now, &workers));
        let measured = Arc::new(Measured { workers, warnings });
        if let Some(mut shared) = shared {
            *shared = Some((Instant::now(), measured.clone()));
        }
        measured
    }

    async fn leader_telemetry(&self, within: Duration) -> BTreeMap<WorkerId, Arc<Telemetry>> {
        let leader = self.forward.leadership().borrow().leader.clone();
        let Some((id, address)) = leader.filter(|(id, _)| *id != self.forward.member()) else {
            return self.telemetries.fresh(Instant::now()).into_iter().collect();
        };
        match tokio::time::timeout(within, self.ask_telemetry(&address)).await {
            Ok(Ok(all)) => all.into_iter().map(|(id, telemetry)| (id, Arc::new(telemetry))).collect(),
            Ok(Err(error)) => {
                tracing::debug!(leader = id, %error, "no measurements of workers from the leader");
                BTreeMap::new()
            }
            Err(_) => BTreeMap::new(),
        }
    }

    async fn ask_telemetry(&self, address: &str) -> Result<Vec<(WorkerId, Telemetry)>, ApiError> {
        let unreachable = |error: &dyn std::fmt::Display| ApiError::NoLeader(error.to_string());
        let mut peer = self.forward.peers().on(Lane::Bulk, address).map_err(|error| unreachable(&error))?;
        let reply = peer
            .telemetry(TelemetryRequest::default())
            .await
            .map_err(|status| unreachable(&status.message()))?;
        let (mut parts, mut all) = (reply.into_inner(), Vec::new());
        while let Some(part) = parts.message().await.map_err(|status| unreachable(&status.message()))? {
            all.extend(unpack::<Vec<_>>(&part.telemetry)?);
        }
        Ok(all)
    }

    /// Adds what the state does not have to the documents of workers: the measurements, the time since the last
    /// heartbeat, the end of the certificate, and whether it was revoked.
    pub async fn measured(&self, workers: &mut [WorkerDoc], detail: Detail) {
        if workers.is_empty() {
            return;
        }
        self.mark_revoked(workers).await;
        let ids = workers.iter().map(|worker| worker.id).collect();
        let heard = async { (self.last_heard.among(ids).await, wall_ms()) };
        let (all, (heard, now)) = tokio::join!(self.telemetry(), heard);
        for worker in workers {
            tokio::task::coop::consume_budget().await;
            let id = WorkerId(worker.id);
            let age_ms = heard.get(&id).map(|heard| i64::try_from(heard.age.as_millis()).unwrap_or(i64::MAX));
            worker.heartbeat_seconds = age_ms.map(|ms| ms as f64 / 1_000.0);
            worker.last_heartbeat = age_ms.map(|ms| rfc3339(now.saturating_sub(ms)));
            let certificate = heard.get(&id).and_then(|heard| heard.certificate);
            worker.certificate_ends = certificate.map(|end| at_second(end.at));
            worker.certificate_ends_soon = certificate.is_some_and(|end| end.is_soon);
            worker.hardware_warnings = all.warnings.get(&id).cloned().unwrap_or_default();
            let Some(telemetry) = all.workers.get(&id) else { continue };
            worker.machine = Some(MachineDoc::of(telemetry));
            if detail == Detail::Brief {
                continue;
            }
            worker.ports = telemetry.ports.iter().map(NetworkPortDoc::of).collect();
            for gpu in &mut worker.gpus {
                gpu.sample = GpuSampleDoc::of(telemetry, &gpu.uuid);
            }
        }
    }
}
