//! What a worker finds out about the progress of its attempts. The leader judges it.

pub(crate) mod copies;
pub(crate) mod first_end;
pub(crate) mod peers_file;
pub(crate) mod rank_failure;
pub(crate) mod recorder;
mod sign;
pub(crate) mod step_clock;
mod steps;
mod suspended;
pub mod vitals;
mod waits;
