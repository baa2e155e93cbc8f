//! Use cases for trainings.

pub(crate) mod best;
pub(crate) mod copies;
pub(crate) mod doubtful;
mod ranks;
mod stacks;
pub mod steps;
