//! Connections of workers and their route to the leader.

pub mod certificates;
pub mod delivered;
pub mod forwarder;
pub mod registration;
pub mod registry;
pub mod relay;
mod table;
pub mod tunnels;
mod upkeep;
