//! The leader's rules: it keeps the leases of workers, plans, tells workers what to do, and scales pools. It
//! only proposes and instructs; the replicated state changes through the log alone.
//!
//! Architecture invariant: instructions come from comparing the state with a worker's last report, never from
//! remembered messages.

mod attempts;
mod autoscale;
pub mod burn_in;
#[cfg(test)]
mod cache_test;
#[cfg(test)]
mod checkpoint_test;
mod checkpoints;
mod conditions;
mod delta;
mod drains;
mod fast_failures;
#[cfg(test)]
mod fast_failures_test;
#[cfg(test)]
mod gang_test;
mod gpu;
mod heartbeats;
mod io;
#[cfg(test)]
mod leader_test;
#[cfg(test)]
mod lease_test;
mod leases;
mod lookups;
mod missing_attempts;
mod preemption;
#[cfg(test)]
mod preemption_test;
mod proposals;
mod reconcile;
pub mod repair;
mod replacements;
mod reports;
pub mod rerun;
mod servers;
mod services;
pub mod serving;
mod sessions;
mod silences;
#[cfg(test)]
mod spot_test;
mod start_instruction;
mod step;
#[cfg(test)]
mod timeout_test;
mod timeouts;
mod timers;
mod training;

pub use io::{GpuUse, Input, Output, PoolUse, SessionId, Signals};
pub use step::Leader;
pub use timers::KEEP_JOBS_MS;
