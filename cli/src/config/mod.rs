//! The settings of the daemons: flags override the environment, which overrides one TOML file.
//!
//! `coordinator`, `worker`, `gateway`, `notice` and `shared` define them, one row each.

pub mod coordinator;
pub mod example;
pub mod faults;
pub mod flags;
pub mod gateway;
pub mod layers;
pub mod log;
mod log_throttle;
pub mod notice;
pub mod ready;
#[cfg(test)]
mod reference;
mod setting;
mod shared;
pub mod worker;
