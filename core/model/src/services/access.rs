//! How Muster's own programs get through to a service that needs a key: gateways and Prometheus to the closed
//! port of a replica, and tasks through a gateway. The keys of other clients are in `route`.

use crate::jobs::job_spec::{JobSpec, TaskCommon};
use crate::workers::worker::WorkerSpec;
use muster_format::Stored;

/// Length of a pass, which the packet filter compares in one step.
pub const PASS_BYTES: usize = 16;
/// The query parameter in which Prometheus sends the [`metrics_ticket`].
pub const TICKET_PARAMETER: &str = "muster_ticket";
/// The variable of a task with the key of its job.
pub const KEY_VARIABLE: &str = "MUSTER_SERVICE_KEY";
/// The variable of such a task with the certificates of the cluster's CA, PEM.
pub const AUTHORITY_VARIABLE: &str = "MUSTER_SERVICE_CA";
/// The name of all keys of jobs, in the ledger and for replicas. No key of a user can have it.
pub const JOB_KEY_NAME: &str = "(jobs)";
/// The label of a job of `muster score` with the name of its service.
pub const SCORES_LABEL: &str = "scores";
/// The label of a worker whose `isolation.replica_clients` admits every address.
pub const OPEN_PORTS_LABEL: &str = "muster_open_ports";

/// The ways to the closed port of one attempt of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct PortAccess {
    /// The secret with which a gateway announces each connection.
    pub pass: String,
    /// Where the worker passes on the requests of Prometheus, as `host:port`. `None` if it has no free port.
    pub metrics: Option<String>,
}

/// What opens the metrics of the replica with this pass, and nothing else.
#[must_use]
pub fn metrics_ticket(pass: &str) -> blake3::Hash {
    blake3::derive_key("muster 2027-01 metrics of a replica v1", pass.as_bytes()).into()
}

impl WorkerSpec {
    /// Whether it closes the ports of replicas that need a key.
    #[must_use]
    pub fn closes_ports(&self) -> bool {
        self.task_isolation().0 != "none" && !self.labels.contains_key(OPEN_PORTS_LABEL)
    }

    /// Whether it leaves them open, and no operator has chosen that.
    #[must_use]
    pub fn fails_to_close_ports(&self) -> bool {
        self.lacks_isolation() && !self.labels.contains_key(OPEN_PORTS_LABEL)
    }
}

impl JobSpec {
    /// The services that the tasks of the job may call with its key: those that it deploys or scores.
    pub fn called_services(&self) -> impl Iterator<Item = &str> {
        let deployed = self.commons.iter().filter_map(TaskCommon::service).map(|it| it.name.as_str());
        deployed.chain(self.labels.get(SCORES_LABEL).map(String::as_str))
    }
}
