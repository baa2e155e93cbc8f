//! When workers were last heard. Every member can answer, because it asks the leader.

use muster_model::ids::WorkerId;
use muster_model::workers::worker::Incarnation;
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::leader::heartbeats::{Heard, Heartbeats};
use muster_node::sessions::certificates::Certificates;
use muster_proto::member::{HeartbeatsReply, HeartbeatsRequest, LastHeartbeat};
use muster_security::CertificateEnd;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Timeout for the answer of the leader. Callers can do without it.
const WITHIN: Duration = Duration::from_secs(1);

/// The last heartbeats of all workers. Cloning it is cheap.
#[derive(Clone)]
pub struct LastHeard {
    forward: Forward,
    own: Heartbeats,
    certificates: Certificates,
}

impl LastHeard {
    /// `own` and `certificates` are what this member learns from workers and members while it leads.
    #[must_use]
    pub fn new(forward: Forward, own: Heartbeats, certificates: Certificates) -> Self {
        Self { forward, own, certificates }
    }

    /// The last heartbeat of each worker, without incarnations. Empty, without an error, if there is
    /// no leader, or it does not respond.
    pub async fn all(&self) -> BTreeMap<WorkerId, Heard> {
        self.among(Vec::new()).await
    }

    /// As [`Self::all`], but only the workers with these IDs are needed.
    pub async fn among(&self, among: Vec<u64>) -> BTreeMap<WorkerId, Heard> {
        self.ask(HeartbeatsRequest { among, ..HeartbeatsRequest::default() }).await
    }

    /// As [`Self::all`], but only the workers whose certificate ends soon or has ended are needed.
    pub async fn with_due_certificates(&self) -> BTreeMap<WorkerId, Heard> {
        self.ask(HeartbeatsRequest { due_certificates: true, ..HeartbeatsRequest::default() }).await
    }

    /// The last heartbeat of one worker. `None` if it is unknown.
    pub async fn of(&self, worker: WorkerId) -> Option<Heard> {
        self.ask(HeartbeatsRequest { worker: Some(worker.0), ..HeartbeatsRequest::default() })
            .await
            .remove(&worker)
    }

    async fn ask(&self, asked: HeartbeatsRequest) -> BTreeMap<WorkerId, Heard> {
        let leader = self.forward.leadership().borrow().leader.clone();
        let Some((id, address)) = leader.filter(|(id, _)| *id != self.forward.member()) else {
            return read(reply(&self.own, &self.certificates, &asked));
        };
        match tokio::time::timeout(WITHIN, self.ask_leader(&address, asked)).await {
            Ok(Ok(reply)) => read(reply),
            Ok(Err(error)) => {
                tracing::debug!(leader = id, %error, "no heartbeats of workers from the leader");
                BTreeMap::new()
            }
            Err(_) => BTreeMap::new(),
        }
    }

    async fn ask_leader(&self, address: &str, asked: HeartbeatsRequest) -> Result<HeartbeatsReply, ApiError> {
        let unreachable = |error: &dyn std::fmt::Display| ApiError::NoLeader(error.to_string());
        let mut peer = self.forward.peers().at(address).map_err(|error| unreachable(&error))?;
        let reply = peer.heartbeats(asked).await.map_err(|status| unreachable(&status.message()))?;
        Ok(reply.into_inner())
    }
}

/// The heartbeats of some workers or of all, as a message to another member.
#[must_use]
pub fn reply(own: &Heartbeats, certificates: &Certificates, asked: &HeartbeatsRequest) -> HeartbeatsReply {
    let (worker, now) = (asked.worker, Instant::now());
    let ids = worker.iter().chain(&asked.among).copied().map(WorkerId);
    let wanted = if asked.due_certificates {
        own.among(certificates.due(wall_ms()).into_iter(), now)
    } else if worker.is_none() && asked.among.is_empty() {
        own.all(now)
    } else {
        own.among(ids, now)
    };
    let message = |(id, heard): (WorkerId, Heard)| {
        let certificate = certificates.of(id);
        LastHeartbeat {
            worker: id.0,
            age_ms: u64::try_from(heard.age.as_millis()).unwrap_or(u64::MAX),
            connected: heard.connected,
            incarnation: worker.map(|_| heard.incarnation.0).unwrap_or_default(),
            certificate_ends: certificate.map(|end| end.at),
            certificate_ending: certificate.is_some_and(|end| end.is_soon),
        }
    };
    HeartbeatsReply { workers: wanted.into_iter().map(message).collect() }
}

fn read(reply: HeartbeatsReply) -> BTreeMap<WorkerId, Heard> {
    let heard = |last: LastHeartbeat| {
        let incarnation = Incarnation(last.incarnation);
        let age = Duration::from_millis(last.age_ms);
        let is_soon = last.certificate_ending;
        let certificate = last.certificate_ends.map(|at| CertificateEnd { at, is_soon });
        (WorkerId(last.worker), Heard { incarnation, age, connected: last.connected, certificate })
    };
    reply.workers.into_iter().map(heard).collect()
}
