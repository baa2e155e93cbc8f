//! When the certificates of the workers end, in the memory of the members. Each worker reports it to the
//! member that has its session, because an open connection keeps the certificate with which it began. The
//! other members report it to the leader, which answers for all workers.

use super::registry::Sessions;
use crate::peers::{Leadership, Peers};
use muster_model::ids::WorkerId;
use muster_proto::member::{ReportRequest, WorkerCertificate};
use muster_security::CertificateEnd;
use muster_storage::disk_space::Room;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval between reports to the leader.
const EVERY: Duration = Duration::from_secs(10);
/// Timeout of a report.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long the certificate of a silent worker is remembered. It may be the reason for the silence.
const KEPT: Duration = Duration::from_secs(7 * 86_400);

/// The certificates of workers. Cloning it is cheap.
#[derive(Clone, Default)]
pub struct Certificates(Arc<Mutex<HashMap<WorkerId, (CertificateEnd, Instant)>>>);

impl Certificates {
    /// Records what a worker has reported.
    pub fn note(&self, worker: WorkerId, end: CertificateEnd, now: Instant) {
        self.0.lock().insert(worker, (end, now));
    }

    /// Records what another member has reported.
    pub fn told(&self, reported: Vec<WorkerCertificate>, now: Instant) {
        for WorkerCertificate { worker, ends, ending } in reported {
            self.note(WorkerId(worker), CertificateEnd { at: ends, is_soon: ending }, now);
        }
    }

    /// The certificate of a worker. `None` if it has none.
    #[must_use]
    pub fn of(&self, worker: WorkerId) -> Option<CertificateEnd> {
        self.0.lock().get(&worker).map(|(end, _)| *end)
    }

    /// The workers whose certificate ends soon, or has ended at `now_ms`.
    #[must_use]
    pub fn due(&self, now_ms: i64) -> Vec<WorkerId> {
        self.0.lock().iter().filter(|(_, (end, _))| end.is_due(now_ms)).map(|(worker, _)| *worker).collect()
    }

    /// The certificates of the workers for which `holds` is true. Forgets workers that have been gone for
    /// a while.
    fn report(&self, holds: impl Fn(WorkerId) -> bool, now: Instant) -> Vec<WorkerCertificate> {
        let mut known = self.0.lock();
        known.retain(|_, (_, at)| now.saturating_duration_since(*at) < KEPT);
        let held = known.iter().filter(|(worker, _)| holds(**worker));
        held.map(|(worker, (end, _))| WorkerCertificate {
            worker: worker.0,
            ends: end.at,
            ending: end.is_soon,
        })
        .collect()
    }
}

/// Reports the certificates of the connected workers to the leader, until the member stops.
pub async fn run(
    member: u64,
    certificates: Certificates,
    sessions: Sessions,
    room: Room,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
) {
    while leadership.has_changed().is_ok() {
        tokio::time::sleep(EVERY).await;
        let certificates = certificates.report(|worker| sessions.holds(worker), Instant::now());
        let leader = leadership.borrow().leader.clone();
        let Some((_, address)) = leader.filter(|(id, _)| *id != member && !certificates.is_empty()) else {
            continue;
        };
        let Ok(mut peer) = peers.at(&address) else { continue };
        // The leader reads the state of the disk in every report.
        let report = ReportRequest { member, disk_full: room.is_full(), certificates };
        // The next report has everything again.
        let _ = tokio::time::timeout(ANSWER_WITHIN, peer.report(report)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_due_if_it_ends_soon_or_has_ended_since_its_report() {
        let known = Certificates::default();
        for (worker, at, is_soon) in [(1, 100, false), (2, 300, true), (3, 300, false)] {
            known.note(WorkerId(worker), CertificateEnd { at, is_soon }, Instant::now());
        }
        let mut due = known.due(200_000);
        due.sort();
        assert_eq!(due, [WorkerId(1), WorkerId(2)]);
    }

    #[test]
    fn worker_certificates_are_reported_by_the_member_with_the_session() {
        let (follower, leader, start) = (Certificates::default(), Certificates::default(), Instant::now());
        let end = |at| CertificateEnd { at, is_soon: true };
        follower.note(WorkerId(1), end(100), start);
        follower.note(WorkerId(2), end(200), start);
        let report = |now| follower.report(|worker| worker == WorkerId(1), now);
        leader.told(report(start), start);
        assert_eq!((leader.of(WorkerId(1)), leader.of(WorkerId(2))), (Some(end(100)), None));

        follower.note(WorkerId(1), end(300), start + Duration::from_secs(1));
        leader.told(report(start + KEPT), start);
        assert_eq!(leader.of(WorkerId(1)), Some(end(300)), "a renewed certificate");
        assert_eq!(follower.of(WorkerId(2)), None, "gone for a while");
    }
}
