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
//! [`Sandbox`], and the process of the attempt enters it between clone and exec ([`Entry`]).
//!
//! [`cgroup`] limits memory, CPUs, processes and devices. A [`guest`] is a further process in an attempt.
//! Out of scope: the choice of GPUs.

mod account;
pub mod cgroup;
pub mod choice;
mod config;
pub mod default;
pub mod disk;
mod enter;
mod files;
mod filter;
mod first;
pub mod guest;
mod isolator;
mod order;
mod perform;
mod readable;
mod rights;
mod ruleset;
mod sandbox;
mod steps;

pub use account::{Account, AccountError};
pub use choice::{Choice, Wish, choose};
pub use config::{IsolationConfig, IsolationError, Level};
pub use enter::Entry;
pub use files::{ROOM, give, is_sandboxed};
pub use first::Adopted;
pub use isolator::{Isolator, Task};
pub use order::{Isolation, Room};
pub use rights::with_rights_of;
pub use sandbox::{Sandbox, SandboxError, trial};
pub use steps::special_devices;
