//! Benchmarks of throughput and latency.

pub(crate) mod apply;
pub(crate) mod attach;
pub(crate) mod container;
pub(crate) mod dag;
pub(crate) mod dashboard;
pub(crate) mod dispatch;
pub(crate) mod estimate;
pub(crate) mod explain;
pub(crate) mod gangs;
pub(crate) mod latency;
pub(crate) mod plan;
pub(crate) mod queue;
pub(crate) mod raft;
mod sandboxed;
pub(crate) mod submit;
