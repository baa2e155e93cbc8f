//! The worker: an agent that executes the leader's instructions, and a shim that is the parent
//! process of the tasks.
//!
//! [`run()`] is the daemon. The rules are in `muster_agent`. This crate contains the session, the
//! disk, the store and the processes.

pub mod artifacts;
pub mod ballast;
pub mod batch;
pub mod blobs;
pub mod certificate;
pub mod cgroup;
pub mod checkpoint;
pub mod clock;
pub mod cloud;
pub mod config;
pub mod container;
pub mod contract;
pub mod data_dir;
pub mod environ;
mod file_id;
#[cfg(test)]
mod golden;
pub mod gpu;
pub mod guest;
pub mod isolation;
pub mod join;
pub mod journal;
mod last_boot;
mod logs;
mod logs_upload;
pub mod machine;
mod metrics;
pub mod notice;
mod outage;
pub mod own_job;
mod peer;
pub mod pulse;
pub mod removal;
mod replica;
mod run;
mod running_stderr;
pub mod score;
pub mod secrets;
pub mod session;
pub mod shim;
#[cfg(test)]
mod skip;
pub mod srun;
mod stored_log;
mod supervising;
mod telemetry;
mod tunnels;
mod usage;

pub use config::{ConfigError, WorkerConfig};
pub use run::{Shutdown, WorkerError, run};
