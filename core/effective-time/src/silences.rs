//! The silences of workers that have returned. An attempt that continues keeps no record of one, so they come
//! from the events of the cluster. Out of scope: a silence that lasts (`silent_peer` in `api`).

use muster_model::cluster_event::{ClusterEvent, ClusterEventKind as Kind};
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::lease::LEADER_LEASE_MS;
use std::collections::BTreeMap;

/// The time for which a worker was lost.
#[derive(Debug, Clone, Copy)]
pub struct PastSilence {
    pub lost: Stamp,
    pub returned: Tick,
}

impl PastSilence {
    /// The last heartbeat before the loss, but not before `earliest`.
    pub fn since(self, earliest: Tick) -> Stamp {
        let ms = self.lost.tick.since(earliest).min(LEADER_LEASE_MS);
        Stamp { wall: Wall(self.lost.wall.0.saturating_sub_unsigned(ms)), tick: Tick(self.lost.tick.0 - ms) }
    }
}

/// The silences by the name of their worker.
#[derive(Debug, Clone, Default)]
pub struct PastSilences {
    lost: BTreeMap<String, Stamp>,
    ended: BTreeMap<String, Vec<PastSilence>>,
}

impl PastSilences {
    /// Learns from the next event of the cluster.
    pub fn learn(&mut self, event: &ClusterEvent) {
        let worker = &event.what.subject;
        if event.what.kind == Kind::WorkerLost {
            self.lost.insert(worker.clone(), event.at);
        } else if event.what.kind == Kind::WorkerReturned
            && let Some(lost) = self.lost.remove(worker)
        {
            self.ended.entry(worker.clone()).or_default().push(PastSilence { lost, returned: event.at.tick });
        }
    }

    pub fn of(&self, worker: &str) -> &[PastSilence] {
        self.ended.get(worker).map(Vec::as_slice).unwrap_or_default()
    }
}
