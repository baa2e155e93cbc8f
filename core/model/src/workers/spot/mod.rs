//! Spot instances: their availability, the checkpoint interval on them, and the choice between
//! spot, on-demand and waiting for tasks with a deadline.
//!
//! Out of scope: preemption notices, evictions and drains, which belong to the leader and the
//! agent.

mod cadence;
mod history;
mod policy;

pub use cadence::{LEAST_EVERY_MS, effective_every, interval_ms};
pub use history::{History, LOOK_MS};
pub use policy::{Choice, RESTART_MS, Runs, Standing, choose};
