//! The results that travel with a save. Out of scope: which paths are results, and how they are copied.

mod selection;

pub use selection::{CaptureOrder, Debt, History, ResultFile, Treatment, Writer, is_written_whole, select};
