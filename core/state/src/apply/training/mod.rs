//! Verdicts about trainings, and what follows from them.

mod copies;
mod evictions;
mod setback;
pub(crate) mod stall;
