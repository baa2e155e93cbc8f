//! The use cases for workers, their devices and their pools.

pub mod burn_in;
pub mod devices;
mod drain;
pub(crate) mod gpu_docs;
pub mod gpu_history;
pub(crate) mod gpu_use;
pub(crate) mod hardware;
pub mod heartbeats;
pub(crate) mod lease_ends;
mod missing_gpus;
pub(crate) mod outline;
pub(crate) mod pass;
pub(crate) mod plain;
pub mod repairs;
mod shim_ends;
pub mod signals;
pub(crate) mod spares;
pub mod telemetry;
pub(crate) mod topology;
pub mod tunnels;
pub mod worker;
pub(crate) mod worker_credentials;
mod worker_faults;
