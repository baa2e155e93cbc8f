//! muster-metrics: what members and workers share to serve `/metrics`.
//!
//! Code map: `text` both text formats · `histogram` durations by bucket · `process` CPU, memory and
//! open files of this process · `grid` families of very many objects.
//!
//! Out of scope: the metrics themselves. `muster_api::cluster::scrape` has those of members,
//! `worker/src/metrics` those of workers, and `store/src/calls.rs` those of the object store.

mod grid;
mod histogram;
#[cfg(target_os = "linux")]
mod process;
pub mod text;

pub use grid::Grid;
pub use histogram::{Histogram, LONG, SHORT, Snapshot};
#[cfg(target_os = "linux")]
pub use process::write_process;
pub use text::{Exposition, Format, Kind};
