//! Calls about workers, their devices, and pools.

use crate::entry::{Changed, Name};
use crate::queues::DryRun;
use crate::rule::{ADMINISTER, OPERATE, SEE_MACHINES};
use muster_documents::{
    DeviceDoc, EventDoc, GpuHistoryDoc, PoolDoc, PoolsDoc, TopologyDoc, TopologyImportDoc, WorkerDoc,
    WorkerSamplesDoc,
};
use serde_json::json;

pub const WORKER: Name =
    ("ID or name of the worker", || json!({ "type": "string", "minLength": 1, "examples": ["7", "w1"] }));
const DEVICE: Name = (
    "UUID of the device, or a unique prefix of it",
    || json!({ "type": "string", "minLength": 1, "examples": ["GPU-2f1c"] }),
);
const POOL: Name = ("Name of the pool", || json!({ "type": "string", "minLength": 1 }));

calls! {
    "workers" {
        /// A worker with its devices and leases.
        GetWorker(id: WORKER) -> WorkerDoc, "The worker",
            read "GET /v1/workers/{id}" SEE_MACHINES ["worker show"] ["Api/GetWorker"] .live();
        /// Samples of a worker in the last 30 minutes.
        /// A worker that is not connected has none.
        GetWorkerSamples(id: WORKER) -> WorkerSamplesDoc, "The samples",
            read "GET /v1/workers/{id}/samples" SEE_MACHINES [] ["Usage/OfWorker"];
        /// What happened to a worker and its GPUs, oldest first.
        /// A removed worker is found by its name. The cluster keeps its last 10,000 events.
        GetWorkerHistory(id: WORKER) -> WorkerHistory, "The events",
            read "GET /v1/workers/{id}/history" SEE_MACHINES ["worker history"] [];
        /// Test drained or idle workers.
        /// `burn_in` of each worker has the result.
        TestWorkers body(TestedWorkers) -> Changed, "The test is requested",
            change "POST /v1/burn-ins" OPERATE ["worker test"] [] .refuses(&[404]);
        /// Accept a worker that has fewer GPUs on purpose.
        /// `changed` is the number of GPUs that were missing.
        AcceptGpus(id: WORKER) -> Changed, "The warning has ended",
            change "POST /v1/workers/{id}/accept" OPERATE ["worker accept"] [];
        /// Remove a drained or lost worker.
        RemoveWorker(id: WORKER) query(WorkerRemoval) -> Changed, "The worker is removed",
            change "DELETE /v1/workers/{id}" OPERATE ["worker remove"] ["Api/RemoveWorker"];
        /// Revoke the credentials of a worker.
        RevokeWorker(id: WORKER) -> Changed, "The credentials are revoked",
            change "POST /v1/workers/{id}/revoke" ADMINISTER ["worker revoke"] ["Api/RevokeWorker"];
        /// Used, free and broken GPUs in each hour of the last week.
        GetGpuHistory -> GpuHistoryDoc, "The hours",
            read "GET /v1/gpu-history" SEE_MACHINES [] [] .live();
        /// A device with its history.
        GetDevice(uuid: DEVICE) -> DeviceDoc, "The device",
            read "GET /v1/devices/{uuid}" SEE_MACHINES ["gpus show"] ["Api/GetDevice"] .live();
        /// Take a device out of service.
        QuarantineDevice(uuid: DEVICE) body(DeviceReason) -> Changed, "The device is out of service",
            change "POST /v1/devices/{uuid}/quarantine" OPERATE ["gpus quarantine"] ["Api/QuarantineDevice"];
        /// Return a device to service.
        ReturnDevice(uuid: DEVICE) body(DeviceReason) -> Changed, "The device is in service",
            change "POST /v1/devices/{uuid}/return" OPERATE ["gpus return"] ["Api/ReturnDevice"];
        /// The tree of the fabric, with the GPUs of each domain.
        GetTopology -> TopologyDoc, "The tree",
            read "GET /v1/topology" SEE_MACHINES ["topology show"] [];
        /// Replace the tree of the fabric.
        /// No running task moves.
        ImportTopology query(DryRun) body(TopologyImport) -> TopologyImportDoc, "The new tree",
            change "POST /v1/topology" OPERATE ["topology import"] [] .up_to(16 << 20);
        /// Remove the tree of the fabric.
        RemoveTopology -> Changed, "The cluster has no tree",
            change "DELETE /v1/topology" OPERATE ["topology remove"] [];
    }
    "scaling" {
        /// Pools by name.
        /// Includes configured pools and pools that only workers name. `signal` is missing while the leader
        /// has not computed it.
        ListPools -> PoolsDoc, "The pools",
            read "GET /v1/pools" SEE_MACHINES ["pool list"] ["Api/ListPools"];
        /// A pool.
        GetPool(name: POOL) -> PoolDoc, "The pool",
            read "GET /v1/pools/{name}" SEE_MACHINES ["pool show"] ["Api/GetPool"];
        /// End the pauses of a pool after failed orders.
        /// The pool then orders what waiting tasks need. `changed` is 0 if it had no failed order.
        RetryPool(name: POOL) -> Changed, "The pool has no pause",
            change "POST /v1/pools/{name}/retry" OPERATE ["pool retry"] [];
    }
}

inputs! {
    /// The query of a removal.
    pub struct WorkerRemoval {
        /// Confirms that the machine of a lost worker is off, so that its tasks start elsewhere at once.
        pub lost: Option<bool>,
    }

    /// The workers of a burn-in.
    pub struct TestedWorkers {
        /// IDs or names.
        pub workers: Vec<String>,
    }

    /// A tree of the fabric.
    pub struct TopologyImport {
        /// The lowest switches or blocks, with neighbours next to each other.
        pub leaves: Vec<TopologyLeaf>,
        /// Whether they are Slurm's blocks, which changes `SLURM_TOPOLOGY_ADDR`.
        pub blocks: Option<bool>,
        /// Whether the widest switches have no link to each other, so that no gang may span two of them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub separate_trees: Option<bool>,
    }

    /// A lowest switch or block.
    pub struct TopologyLeaf {
        /// The switches above it, the widest first, and then its own name.
        pub path: Vec<String>,
        /// Names of workers or of their machines, without ranges.
        pub hosts: Vec<String>,
    }

    /// Why the state of a device changes.
    pub struct DeviceReason {
        pub reason: Option<String>,
    }
}

/// What happened to a worker.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct WorkerHistory {
    /// Its name.
    pub worker: String,
    pub events: Vec<EventDoc>,
}
