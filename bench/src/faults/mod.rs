//! Benchmarks of the recovery from a fault.

pub(crate) mod evict;
pub(crate) mod failover;
pub(crate) mod readopt;
pub(crate) mod recover;
pub(crate) mod rolling;
