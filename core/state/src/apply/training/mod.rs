//! Verdicts about trainings, and what follows from them.

mod copies;
mod evictions;
pub(super) mod grades;
mod pace;
mod partial_outputs;
mod setback;
pub(crate) mod stall;
