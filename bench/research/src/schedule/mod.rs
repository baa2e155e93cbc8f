//! Benchmarks of the order of waiting work, in virtual time.
//!
//! Code map: `workload` workers, queues, jobs and their results · `cluster` runs them with the
//! state and the scheduler of the core · `gavel` and `shockwave` published traces with time slices,
//! read by `table` · `share` weights and quotas of queues · `backlog` the length of a cycle.

pub mod backlog;
pub mod cluster;
#[cfg(test)]
mod fabric_test;
pub mod gavel;
pub mod share;
pub mod shockwave;
mod table;
pub mod workload;
