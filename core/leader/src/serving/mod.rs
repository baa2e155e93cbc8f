//! The decisions about services: how many replicas the load needs, which of them start and stop, how a
//! rollout goes on, and which replicas get requests. Out of scope: applying the steps (`state`), placement
//! (`scheduler`), and when the leader decides (`leader/services.rs`).

#[cfg(test)]
mod access_test;
pub mod load;
pub mod open_services;
mod replicas;
mod rollout;
#[cfg(test)]
mod rollout_test;
mod room;
pub mod route_docs;
pub mod routes;
#[cfg(test)]
mod routes_test;
mod scaling;
#[cfg(test)]
mod service_test;
mod situation;
pub mod table;
pub mod verdict;
mod watch;

pub(crate) use rollout::{Judge, decide};
pub(crate) use room::advice;
pub(crate) use scaling::{Autoscaler, Signals};
pub(crate) use situation::{Condition, ReplicaView, Room, Situation};
