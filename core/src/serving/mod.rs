//! The decisions about services: how many replicas the load needs, which of them start and stop, how a
//! rollout goes on, and which replicas get requests. Out of scope: applying the steps (`state`), placement
//! (`scheduler`), and when the leader decides (`leader/services.rs`).

pub mod load;
pub mod routes;
pub mod table;
pub mod verdict;
