//! The records of jobs as the store has them: JSON Lines, with one line for each job and month.
//!
//! Code map: `record` one line · [`files`] their names and contents · [`report`] sums by job ·
//! [`measured`] what workers have sampled.
//!
//! All work for each line is in this crate and is not generic, so that it is optimised in every profile.
//! Out of scope: the calls of the store, and when a record is written.

pub mod files;
pub mod measured;
mod record;
#[cfg(test)]
mod records_test;
pub mod report;

pub use record::{JobRecord, QueueCost};
