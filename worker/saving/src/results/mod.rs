//! The results that travel with a save. Out of scope: which paths are results, and how they are copied.

mod lane;
mod selection;

pub use lane::Captured;
pub(crate) use lane::Results;
pub use selection::{CaptureOrder, Debt, History, ResultFile, Treatment, Writer, is_written_whole, select};
