//! muster-tests: runs a cluster of real processes on the loopback interface, for tests that need a
//! network or a disk.
//!
//! There is one test binary for each kind of test (`tests/cluster`), because linking RocksDB is
//! slow. [`chaos`] is the program `muster-chaos`. Tests never sleep for a fixed time: they wait for
//! a state and fail with the last observed state if it is not reached.

#[allow(clippy::print_stdout, clippy::print_stderr)] // a program's own output
pub mod chaos;
pub mod cluster;
pub mod digests;
pub mod documents;
pub mod http;
pub mod in_containers;
pub mod members;
pub mod ports;
pub mod process;
pub mod scripted_task;
mod site;
pub mod wait;

pub use cluster::{Cluster, voters};
pub use http::{Answer, Http, Unread};
pub use in_containers::in_containers;
pub use members::{Submissions, job_ids};
pub use muster_skip::skip;
pub use ports::free_port;
pub use process::{Cli, Ran, in_checkout};
pub use scripted_task::ScriptedTask;
pub use wait::{freeze, until};

/// The cluster version of the current program.
pub const CLUSTER_VERSION: u64 = muster_model::compat::version::CURRENT.0 as u64;
