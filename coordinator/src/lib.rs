//! muster-coordinator: one member of the cluster. It is the asynchronous shell around
//! `muster_core`: it handles network and disk, and the core makes all decisions.
//!
//! Code map:
//!
//! - `server`: starts a member in a fixed order
//! - [`raft`], [`storage`]: the replicated log on disk
//! - [`core_machine`]: connects the core's state to the log
//! - [`proposer`], [`forward`]: proposals, on this member and on the leader
//! - [`leader::election`], [`leader::thread`]: the leader's term and thread
//! - [`leader::telemetry`], [`metrics`], [`traces`]: measurements, counters and traces of jobs
//! - [`membership`]: removed and unreachable members, missing majorities
//! - [`sessions`]: connections of workers and their route to the leader
//! - [`autoscale`]: pools and their providers
//! - [`api`], [`security`], [`limits`]: calls from outside, their authentication and limits
//! - `web`: the pages of the dashboard
//! - [`secret_source`]: a program of the operator that reads secrets, as from Vault
//! - [`watch`], [`history`], [`store`]: events, ended attempts and the object store
//! - [`backup`]: backups and new clusters from them
//! - [`drills`]: injected faults
//! - [`restart`]: requests to restart the process
//! - [`constructors`]: starts RocksDB and mimalloc in the processes that use them

pub mod api;
mod audit;
pub mod autoscale;
pub mod backup;
mod cache_retention;
mod checkpoint_gc;
pub mod config;
pub mod constructors;
pub mod core_machine;
mod disk_handover;
pub mod drills;
pub mod error;
mod error_status;
pub mod forward;
pub mod gateway_table;
#[cfg(test)]
mod golden;
pub mod history;
pub mod leader;
pub mod learnt;
pub mod limits;
pub mod membership;
#[cfg(test)]
mod memory_rows;
pub mod metrics;
pub mod notify;
pub mod peers;
pub mod proposer;
mod pruned_logs;
pub mod raft;
pub mod restart;
pub mod secret_source;
pub mod security;
mod server;
pub mod sessions;
pub mod storage;
pub mod store;
mod store_events;
mod store_marker;
mod store_outage;
mod store_patience;
mod store_references;
mod store_retention;
pub mod traces;
mod unrenewed;
pub mod util;
pub mod watch;
mod web;

pub use config::{ConfigError, CoordinatorConfig, StoreConfig};
pub use server::{Running, StartError, run, start};
