//! The files of the results that travel with a save: `$MUSTER_OUTPUT_DIR`, the declared outputs that a program writes
//! where it starts, and the changed files of `--here`. All paths are relative to the directory of the attempt.
//!
//! ```text
//! places ─► listing ─► moment ─► capture (select, holding) ─► snapshot ─► upload ─► collect
//! next attempt: recovery (manifest, else list) ─► restore (merge, download) ─► placing ─► debts, checked at the end
//! ```
//!
//! Out of scope: when they are captured and stored, and what becomes of an unfinished file (`muster_saving`).

mod capture;
mod collect;
mod debts;
mod holding;
mod listing;
mod manifest;
mod moment;
mod places;
mod placing;
mod records;
mod recovery;
mod restore;
#[cfg(test)]
mod results_test;
mod snapshot;
mod upload;
mod verdict;

pub(crate) use capture::{Captured, ResultsCapturer};
pub use places::ResultPlaces;
pub use placing::{FetchedResults, Owner};
pub use restore::Recipient;
pub(crate) use snapshot::ResultsSnapshot;
pub(crate) use upload::{ResultsUploader, store_list};
pub use verdict::lost_results;
