//! The APIs for users, workers, members and KEDA. `service` contains the use cases on core types.
//! `grpc`, `rest`, `keda`, `worker` and `member` are adapters.
//!
//! Architecture invariant: only the adapters use wire types.

mod archived;
pub mod audit;
mod availability;
pub mod backup;
pub mod change;
pub mod cluster;
mod cluster_secret;
mod connected;
pub mod devices;
mod drain;
pub mod drill;
pub mod estimates;
pub mod events;
pub mod explain;
mod explain_at;
mod failed_resume;
mod gpu_use;
pub mod grpc;
pub mod guard;
pub mod heartbeats;
mod identities;
mod job_change;
pub mod keda;
mod kept_reservations;
mod lease_ends;
pub mod logs;
pub mod member;
pub mod membership;
pub mod name_conflict;
mod new_cluster;
mod open_settings;
pub mod outputs;
mod plan;
mod queue_checks;
mod queues;
pub mod requests;
mod reservations;
pub mod rest;
mod restart;
mod revoked;
pub(crate) mod scrape;
pub mod secrets;
mod secure;
pub mod service;
mod shim_ends;
pub mod signals;
pub mod stale;
pub mod store;
pub mod submit;
pub mod telemetry;
mod unmet;
mod unreachable;
pub mod usage;
pub mod users;
pub mod versions;
pub mod views;
mod visible;
mod workdir;
pub mod worker;
mod worker_credentials;
mod worker_faults;

pub use service::Service;
