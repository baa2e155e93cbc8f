//! Scans the saves that a program makes by itself, and holds their files: the whole folder of `checkpoint.dir`, or the
//! newest save in the checkpoint directory that matches `checkpoint.watch`.
//!
//! ```text
//! scans:        watcher (selection, sharing) ──► grading ──► capture (holding) ──► snapshot
//! for the user: misplaced, reason, risk
//! next attempt: restore ◄── notes (the parts of all ranks as one folder)
//! ```
//!
//! Out of scope: when it is scanned, and which snapshots are committed (`muster_saving`).

mod capture;
pub(crate) mod change_order;
mod copied;
mod elsewhere;
mod filling;
mod glances;
mod holding;
mod metrics;
mod misplaced;
pub(crate) mod notes;
pub(crate) mod place;
mod reason;
pub(crate) mod restore;
mod risk;
mod scans;
mod selection;
mod sharing;
mod spooling;
mod watcher;

pub(crate) use holding::{CommitFacts, SnapshotFiles};
pub use place::{
    ForeignFiles, RECORDS, User, committed_files, foreign_files, own_path_of, path_of, restored_files, stored,
};
pub(crate) use scans::{Scanned, Scanner};
