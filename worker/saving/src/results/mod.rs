//! The results that travel with a save. Out of scope: which paths are results, and how they are copied.

mod lane;
#[cfg(test)]
mod lane_test;
mod selection;
#[cfg(test)]
mod selection_test;

pub use lane::Captured;
pub(crate) use lane::Results;
pub use selection::{CaptureOrder, Debt, History, ResultFile, Treatment, Writer, is_written_whole, select};
