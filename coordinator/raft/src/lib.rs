//! The replicated log: openraft on RocksDB and gRPC, behind a facade ([`node::Node`]) without
//! openraft types.
//!
//! - [`machine`] is the interface of the replicated state machine. [`types`] is openraft's type
//!   configuration, generic over the runtime.
//! - [`log_store`], [`log_format`] and [`sync`]: the log, its hash chain, and one sync for all
//!   waiting writes.
//! - [`comparison`]: finds and repairs a member whose state differs.
//! - [`state_machine`], `applier`: rows and the last applied log ID in one write. Snapshots are copies of
//!   `state/`.
//! - [`elections`], [`heartbeats`]: the election timeout, and the interval of heartbeats.
//! - [`long_work`]: neither of them waits for the state.
//! - `commits`: followers learn of a commit with the next entries.
//! - [`purge`]: how much of the log is kept for members that catch up.
//! - `layout`: how openraft's types are stored and sent.
//! - [`network`], [`service`], `send_snapshot`, [`snapshot`]: gRPC between members.
//!
//! Out of scope: the meaning of commands (muster-state), authorization (the service only checks the
//! cluster's secret), and forwarding. Architecture invariant: no other crate uses `openraft`.

/// The target of openraft's log lines, for log filters. While a member is down, the replication of
/// the others logs a warning for every attempt, tens of megabytes within minutes.
pub const LOG_TARGET: &str = "openraft";

pub mod adopt;
mod applier;
pub mod bench;
mod closable;
mod commits;
pub mod comparison;
pub mod elections;
#[cfg(test)]
mod golden;
pub mod heartbeats;
mod layout;
pub mod log_format;
pub mod log_store;
pub mod long_work;
pub mod machine;
pub mod network;
pub mod node;
pub mod open;
pub mod purge;
mod secret;
mod send_snapshot;
pub mod service;
pub mod snapshot;
pub mod state_machine;
pub mod sync;
#[cfg(test)]
mod tests;
pub mod types;

pub use adopt::adopt;
pub use comparison::Verdict;
pub use machine::{Applied, ChangedRows, Machine, RestoreError, Rows};
pub use node::{
    Config, Copy, Member, MembershipError, Node, Peer, ProposeError, ReadError, Role, StartError, Status,
    Transfer, Unstarted,
};
pub use secret::PeerSecret;
pub use state_machine::check_copy;
