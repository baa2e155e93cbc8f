//! Clocks, threads and archives.

pub mod abort_on_panic;
pub mod background;
pub mod clock;
