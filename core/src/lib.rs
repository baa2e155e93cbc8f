//! muster-core: all decisions of Muster, without I/O.
//!
//! The crate is synchronous, total and deterministic. Time, IDs and log positions are inputs.
//!
//! Architecture invariants:
//!
//! - The crate uses no async runtime, network, disk, clock, random numbers or unordered maps. The
//!   manifest and `clippy.toml` enforce this.
//! - [`state::State::apply`] never fails and never panics on any input: an invalid command returns
//!   [`reply::Reply::Rejected`].
//! - Expressions and templates are never evaluated in apply, so a new version of their library
//!   cannot make replicas differ.
//! - All numbers in stored data are integers, never floating-point. Ties are broken by ID.
//!
//! Code map:
//!
//! - `model`: data types
//! - `change_tracking`: containers that record their own changes
//! - `job_file`: conversion of a job file to the model
//! - `contract`: what an output must contain
//! - `dag`: which tasks become ready
//! - `command`, `reply`, `event`: input, answer and events of the state
//! - `state`: the replicated state
//! - `lineage`: what was made from what
//! - `scheduler`: placement of tasks
//! - `leader`: the leader's scheduling cycle, leases, reconciliation and timers
//! - `health`: policy for device faults
//! - `spot`: spot instances and checkpoint intervals
//! - `autoscale`: desired capacity of pools
//! - `serving`: replicas, rollouts and scaling of services, and the table for gateways
//! - `accounting`: the ledger of time and cost
//! - `queues`: use, quotas and fair share of queues
//! - `past`: past states, rebuilt from attempts and events
//! - `rerun`: which tasks a rerun with changes affects
//! - `api_types`: API documents
//! - `version`: cluster versions for rolling upgrades

pub mod accounting;
pub mod api_types;
pub mod autoscale;
pub mod change_tracking;
pub mod command;
pub mod contract;
pub mod dag;
pub mod event;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod golden;
pub mod health;
pub mod job_file;
pub mod leader;
pub mod lineage;
pub mod model;
pub mod past;
pub mod queues;
pub mod reply;
pub mod rerun;
pub mod scheduler;
pub mod serving;
pub mod sort;
pub mod spot;
pub mod state;
pub mod version;
