//! Benchmarks of the order of waiting work, in virtual time.
//!
//! Code map: `workload` workers, queues, jobs and their results · `cluster` runs them with the
//! state and the scheduler of the core.

pub mod cluster;
pub mod workload;
