//! Backups: the whole replicated state as of one log index in one file, and a new cluster from such
//! a file.
//!
//! - [`format`]: the file format, in which a chain of checksums covers every byte
//! - [`StateCopy`]: the bytes of a new backup
//! - [`daily`]: the leader's backups in the store; `sealed` encrypts them, `stored` has the calls of the store, and
//!   [`fetch()`] takes one for a restore
//! - [`key_copy`]: whether the recovery key exists outside the members
//! - `later`: what the store got after the backup
//! - `read`: verification and unpacking
//! - [`recording()`]: the work that a backup records, for a replay
//! - `recovery`: whether a recovery key opens a backup
//! - [`restore()`]: creation of a data directory
//! - `credentials`, `revocations`, `sharing`: what a restore revokes
//!
//! Neither the file nor a restore includes the object store (blobs, artifacts, logs), the cluster's
//! secret, or tokens, which depend on the secret.

#[cfg(test)]
mod backup_test;
mod credentials;
pub mod daily;
mod error;
mod fetch;
mod format;
pub mod key_copy;
mod later;
mod later_jobs;
mod later_marks;
mod later_records;
mod later_results;
mod read;
pub mod recording;
mod recovery;
pub mod restore;
mod revocations;
mod sealed;
mod sharing;
mod stored;
#[cfg(test)]
mod stored_test;
mod stream;

pub use credentials::{Credentials, TokenPolicy};
pub use error::BackupError;
pub use fetch::{Fetched, fetch};
pub use format::{FORMAT, Head, write};
pub use later::Later;
pub use read::{Verified, verify};
pub use recording::recording;
pub use restore::{Restore, Restored, check_rows, restore};
pub use revocations::Revocations;
pub use sealed::Unusable;
pub use sharing::Withdrawn;
pub use stream::{Chunks, StateCopy};
