//! What the ranks of a group learn about each other. It is sent to workers, and never enters the log.

use super::group::{Endpoint, Peer, PeerState};
use crate::jobs::job_spec::JobSpec;
use crate::jobs::limits::ENV_STRING_BYTES;
use muster_format::Stored;

pub const HOSTS_PREFIX: &str = "MUSTER_HOSTS_";
pub const PORT_PREFIX: &str = "MUSTER_PORT_";

/// The part of a start order that only a rank in a group has. Its [`PeerTable`] follows separately.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct GroupOrder {
    /// `MASTER_ADDR` and `MASTER_PORT` of an index that is no gang.
    pub master: Option<Endpoint>,
    /// The ports that no other program may have. The next attempt would get other ones.
    pub free_ports: Vec<u16>,
    /// Only stored orders have it. Workers read `LaunchOrder::has_barrier`.
    pub has_barrier: bool,
}

/// All peers of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct PeerTable {
    pub tasks: Vec<TaskPeers>,
}

#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct TaskPeers {
    pub name: String,
    /// In the order of indices and ranks.
    pub peers: Vec<PeerEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct PeerEntry {
    /// As in `MUSTER_INDEX`. 0 without an array.
    pub index: u32,
    pub rank: u32,
    pub endpoint: Endpoint,
    pub attempt: u32,
    pub state: PeerState,
}

/// The name of a task in its variables.
#[must_use]
pub fn variable_suffix(task: &str) -> String {
    task.to_ascii_uppercase().replace('-', "_")
}

impl PeerTable {
    /// `peers` are in the order of tasks, indices and ranks.
    #[must_use]
    pub fn new(spec: &JobSpec, peers: &[Peer]) -> Self {
        let tasks = peers.chunk_by(|a, b| a.task == b.task).filter_map(|peers| {
            let task = spec.task(peers[0].task)?;
            let entry = |peer: &Peer| PeerEntry {
                index: task.array().and_then(|array| array.index(peer.position)).unwrap_or(0),
                rank: peer.rank,
                endpoint: peer.endpoint.clone(),
                attempt: peer.attempt,
                state: peer.state,
            };
            Some(TaskPeers { name: task.name.to_string(), peers: peers.iter().map(entry).collect() })
        });
        Self { tasks: tasks.collect() }
    }

    /// The hosts and the port of each task.
    #[must_use]
    pub fn variables(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for TaskPeers { name, peers } in &self.tasks {
            let suffix = variable_suffix(name);
            let hosts: Vec<&str> = peers.iter().map(|peer| peer.endpoint.address.as_str()).collect();
            all.push((format!("{HOSTS_PREFIX}{suffix}"), hosts.join(",")));
            all.extend(
                peers.first().map(|it| (format!("{PORT_PREFIX}{suffix}"), it.endpoint.port.to_string())),
            );
        }
        // Linux starts no program with a longer one. Thousands of long host names are only in the file.
        all.retain(|(name, value)| name.len() + 1 + value.len() < ENV_STRING_BYTES);
        all
    }
}
