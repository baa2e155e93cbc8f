//! Errors of backups. Each one names the file and, where possible, the byte.

use crate::store::StoreError;
use muster_raft::{MembershipError, ProposeError, StartError};
use muster_security::SecretError;
use muster_storage::StorageError;
use std::io;
use std::path::PathBuf;

/// Why a backup cannot be read or restored. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("cannot use {path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("{path} is not a backup of Muster")]
    NotABackup { path: PathBuf },
    #[error("{path} has backup format {found}; this binary supports formats up to {known}")]
    NewerFormat { path: PathBuf, found: u32, known: u32 },
    #[error("{path} is damaged at byte {at}: {reason}")]
    Damaged { path: PathBuf, at: u64, reason: &'static str },
    #[error("{path} is incomplete: it ends at byte {at}, and the rest is missing")]
    Cut { path: PathBuf, at: u64 },
    #[error("{path} has extra data after the end of the backup, at byte {at}")]
    Trailing { path: PathBuf, at: u64 },
    #[error("cannot unpack {path}: {reason}")]
    Unpack { path: PathBuf, reason: String },
    #[error("the recovery key does not open {path}, which was made at {created}")]
    RecoveryKey { path: PathBuf, created: String },
    #[error("{0} has no backup that this recovery key opens and that verifies")]
    NoneInStore(String),
    #[error("{0} is not empty")]
    NotEmpty(PathBuf),
    #[error(
        "{0} is a mount point; a restore creates a directory beside it and cannot move that into its place"
    )]
    MountPoint(PathBuf),
    #[error("{0} exists and was not left by an interrupted restore")]
    InTheWay(PathBuf),
    #[error("{0} exists: another check of this backup runs, or one was interrupted")]
    BeingChecked(PathBuf),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("the new cluster does not accept a log entry: {0}")]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl BackupError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Io { .. } => {
                "check that the file and the directory exist, belong to you, and that the disk has space"
            }
            Self::NotABackup { .. } => "use a file that `muster cluster backup` wrote, or --from-store",
            Self::NewerFormat { .. } => "use a `muster` at least as new as the one that wrote it",
            Self::Damaged { .. } | Self::Cut { .. } | Self::Trailing { .. } | Self::Unpack { .. } => {
                "use another copy of the file, or an earlier backup; nothing was restored from this one"
            }
            Self::RecoveryKey { .. } => {
                "use the recovery key that the cluster had at that time; without one, the new cluster gets another \
                 CA, and the secrets of tasks are lost"
            }
            Self::NoneInStore(_) => {
                "check the URL and its mount, and use the recovery key that the cluster had at that time"
            }
            Self::NotEmpty(_) => "a restore creates a new cluster; use a directory that does not exist yet",
            Self::MountPoint(_) => "use a directory inside it that does not exist yet",
            Self::InTheWay(_) => "move it away, or choose another --data-dir",
            Self::BeingChecked(_) => "wait for that check; if none runs, remove the directory",
            Self::Storage(error) | Self::Start(StartError::Storage(error)) => error.hint(),
            Self::Store(error) => error.hint(),
            Self::Secret(_) => "check that this user can write the directory, and that the disk has space",
            Self::Start(_) | Self::Membership(_) | Self::Propose(_) => {
                "nothing was restored; correct the cause, then repeat the restore"
            }
        }
    }

    /// Whether the disk of this machine failed, for example because it is full, and not the backup.
    #[must_use]
    pub fn is_local(&self) -> bool {
        match self {
            Self::Io { error, .. } => error.kind() != io::ErrorKind::InvalidData,
            Self::Storage(StorageError::NoLocks { .. }) => true,
            Self::Storage(error @ (StorageError::Io { .. } | StorageError::Open { .. })) => {
                !error.is_damage()
            }
            _ => false,
        }
    }

    pub(super) fn io(path: &std::path::Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self::Io { path: path.clone(), error }
    }
}
