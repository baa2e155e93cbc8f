//! The agent's side of the shim: sends requests to the shim, prepares a task's directories and
//! environment, and reads its output.
//!
//! This module makes no decisions. The pure agent decides which attempts to start and stop, and the
//! shim reports which have ended.

pub mod environment;
pub mod handle;
mod health;
pub mod launch;
mod link;
pub mod logs;
mod pulse;
pub mod scope;
mod too_old;

pub use environment::{GangEnv, HostEnv, TaskEnv};
pub use handle::{Held, ShimClient, ShimConfig, ShimError, ShimEvent};
pub use health::Health;
pub use launch::{AttemptDirs, Dirs, Run};
pub use too_old::check_shims;

pub use super::protocol::{Exit, ExitStatus, Launch, LaunchFailure, Running, Token};
