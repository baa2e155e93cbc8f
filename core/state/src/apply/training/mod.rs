//! Verdicts about trainings, and what follows from them.

mod arrivals;
mod best;
pub(super) mod checkpoint_removal;
mod copies;
mod evictions;
pub(super) mod grades;
mod growth;
mod moves;
mod pace;
mod partial_outputs;
mod results;
mod risk;
mod setback;
pub(crate) mod stall;
