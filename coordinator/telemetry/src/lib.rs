//! A member's counters, and the traces of jobs.

pub mod metrics;
pub mod traces;
