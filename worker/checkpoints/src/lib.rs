//! Checkpoints on the worker: commits over the task socket, watched directories, uploads,
//! downloads, and removal of old objects.
//!
//! ```text
//! task ── socket ──► savers ──► saver ──► listing ──► upload (files, then manifest) ──► agent ──► log
//!                                 ▲ watch                                                          │
//!                                 └──────────── collect ◄──────────── verdict ◄────────────────────┘
//! next attempt: fetch (manifest by the log's digest, files by the manifest's) ──► $MUSTER_RESUME_FROM
//! ```
//!
//! Out of scope: which checkpoints are valid and which are kept (`core` decides, based on the log);
//! when a task is asked to save or to stop (`muster_agent`).

mod collect;
pub mod committed;
pub mod deadline;
pub mod done;
mod download;
mod error;
mod fetch;
pub mod folder;
#[cfg(test)]
mod golden;
mod known;
mod lag;
mod listing;
pub mod local;
mod manifest;
mod merge;
mod patience;
mod peers;
pub mod protocol;
mod resume_all;
mod resuming;
mod rhythm;
mod saver;
mod savers;
mod sent;
pub mod socket;
mod upload;
mod watch;
pub mod writing;

#[cfg(test)]
mod checkpoint_test;
#[cfg(test)]
mod gang_test;
#[cfg(test)]
mod stopped_test;
#[cfg(test)]
mod watch_test;

pub use done::newest_done;
pub use error::CommitError;
pub use resume_all::DIRECTORY as RESUME_ALL;
pub use resuming::Resuming;
pub use saver::{Saver, Tell, Whose};
pub use savers::Savers;
pub use watch::links::is_own as is_own_directory;
pub use watch::reason::GraceOver;
pub use watch::remembered::FILE as SAVES;
