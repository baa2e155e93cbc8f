//! Takes snapshots: the files of a folder as they were at one instant. Everything here blocks. Out of scope: which
//! instant is worth it, which [`muster_grading`] decides.
//!
//! The program is not touched: its files get no link, lease or lock. A copy counts if the files were the same
//! before and after it. Only if a file never rests for that long are its writers paused ([`pause`]). Where
//! the times of files are too coarse to show that, their content does ([`young`]).

pub(crate) mod busy;
pub(crate) mod changes;
mod descriptors;
mod gate;
pub(crate) mod held;
mod pass;
pub(crate) mod pause;
mod removal;
pub(crate) mod scan;
#[cfg(test)]
mod snapshot_test;
pub(crate) mod spool;
pub(crate) mod versions;
pub(crate) mod writers;
pub(crate) mod young;

pub(crate) use gate::{Claim, PauseGate, PauseTerms, Paused};
