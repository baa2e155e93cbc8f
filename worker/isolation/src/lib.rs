//! Separates the tasks of a worker from the machine, from the worker and from each other.
//!
//! | level | effect |
//! |---|---|
//! | `none` | tasks run as the user of the worker |
//! | `user` | each job has its own Unix user without any capability |
//! | `sandbox` | in addition, each attempt has its own view of files, devices and processes |
//!
//! The agent decides on the level when it starts ([`choice`]), and for each attempt on its user and
//! its files ([`Isolator`]). It sends the result to the shim ([`Isolation`]). The shim creates the
//! [`Sandbox`]. Its [`ParentThread`] creates the processes of the attempt, which enter it between clone and
//! exec ([`Entry`]).
//!
//! [`cgroup`] limits memory, CPUs, processes and devices. A [`guest`] is a further process in an attempt.
//! A [`ClosedPort`] admits only gateways to a replica.
//! Out of scope: the choice of GPUs.

#[cfg(target_os = "linux")]
mod account;
#[cfg(target_os = "linux")]
pub mod cgroup;
#[cfg(target_os = "linux")]
pub mod choice;
#[cfg(target_os = "linux")]
mod config;
#[cfg(target_os = "linux")]
pub mod default;
#[cfg(target_os = "linux")]
pub mod disk;
#[cfg(target_os = "linux")]
mod enter;
#[cfg(target_os = "linux")]
mod files;
#[cfg(target_os = "linux")]
mod filter;
#[cfg(target_os = "linux")]
mod firewall;
#[cfg(target_os = "linux")]
mod first;
pub mod guest;
#[cfg(target_os = "linux")]
mod isolator;
#[cfg(target_os = "linux")]
mod order;
#[cfg(target_os = "linux")]
mod parent_thread;
#[cfg(target_os = "linux")]
mod perform;
#[cfg(target_os = "linux")]
mod readable;
#[cfg(target_os = "linux")]
mod rights;
#[cfg(target_os = "linux")]
mod ruleset;
#[cfg(target_os = "linux")]
mod sandbox;
#[cfg(target_os = "linux")]
mod steps;
#[cfg(target_os = "linux")]
pub mod tmux;

#[cfg(target_os = "linux")]
pub use account::{Account, AccountError};
#[cfg(target_os = "linux")]
pub use choice::{Choice, Wish, choose};
#[cfg(target_os = "linux")]
pub use config::{IsolationConfig, IsolationError, Level};
#[cfg(target_os = "linux")]
pub use enter::Entry;
#[cfg(target_os = "linux")]
pub use files::{ROOM, admit, give, is_given, is_sandboxed};
#[cfg(target_os = "linux")]
pub use firewall::ClosedPort;
#[cfg(target_os = "linux")]
pub use first::Adopted;
#[cfg(target_os = "linux")]
pub use isolator::{Isolator, Task};
#[cfg(target_os = "linux")]
pub use order::{Isolation, Room};
#[cfg(target_os = "linux")]
pub use parent_thread::ParentThread;
#[cfg(target_os = "linux")]
pub use readable::PRIVATE;
#[cfg(target_os = "linux")]
pub use rights::{with_rights, with_rights_of};
#[cfg(target_os = "linux")]
pub use sandbox::{Blueprint, Sandbox, SandboxError, Setup, trial};
#[cfg(target_os = "linux")]
pub use steps::{is_mounted_device, special_devices};

/// Other systems have only clients, and so no isolated tasks.
#[cfg(not(target_os = "linux"))]
pub fn with_rights_of<T>(_: &std::path::Path, work: impl FnOnce() -> T) -> T {
    work()
}
