//! Reasons why a worker does not run.

use crate::config::ConfigError;
use crate::join::JoinError;
use crate::journal::JournalError;
use crate::shim::client::ShimError;
use muster_blobs::BlobError;
use muster_host::ballast;
use muster_proto::channel::ChannelError;
use muster_store::StoreError;
use std::io;
use std::path::PathBuf;

/// Each message names the file or the peer.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot use the data directory {dir}: {source}")]
    DataDir { dir: PathBuf, source: io::Error },
    #[error("cannot read the boot id: {0}")]
    BootId(io::Error),
    #[error("cannot find the file of this program: {0}")]
    OwnProgram(io::Error),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Shim(#[from] ShimError),
    #[error(transparent)]
    Store(StoreError),
    /// The data directory is that of another cluster, for example of the one before a restore.
    #[error("this worker belongs to cluster {ours}, but its store to cluster {theirs}: {marker}")]
    OtherCluster { ours: String, theirs: String, marker: PathBuf },
    #[error("cannot open the checkpoint socket for tasks: {0}")]
    TaskSocket(io::Error),
    #[error("cannot use the file cache: {0}")]
    Cache(#[from] BlobError),
    #[error("this machine does not allow the isolation `{wanted}`: {reason}")]
    Isolation { wanted: muster_isolation::Level, reason: String },
    #[error("no object store is configured")]
    NoStore,
    #[error("cannot serve metrics: {0}")]
    Metrics(#[from] ChannelError),
    /// An operator removed the worker. `reason` is the answer of the cluster.
    #[error("{reason}; its directory {dir} cannot be used again")]
    Removed { dir: PathBuf, reason: String },
}

impl From<StoreError> for WorkerError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Probe { source, .. } if matches!(*source, StoreError::Foreign { .. }) => {
                (*source).into()
            }
            StoreError::Foreign { marker, theirs, ours } => Self::OtherCluster { ours, theirs, marker },
            error => Self::Store(error),
        }
    }
}

impl WorkerError {
    /// The next step for the user. Empty if there is none.
    #[must_use]
    pub fn hint(&self) -> &str {
        match self {
            Self::Config(error) => error.hint(),
            Self::Join(error) => error.hint(),
            Self::DataDir { source, .. } | Self::Journal(JournalError::File { source, .. })
                if ballast::is_no_space(source.kind()) =>
            {
                "free space on the disk of the data directory"
            }
            Self::DataDir { .. } => "choose another directory with --data-dir",
            Self::Metrics(error) => error.hint(),
            Self::Isolation { .. } => "correct the cause, or set worker.isolation to a lower level",
            Self::NoStore => "set `store.url` on the coordinator or here",
            Self::Journal(JournalError::Locked { .. }) => "use a separate data directory for each worker",
            Self::Journal(JournalError::NoLocks { .. }) => {
                "choose a directory with --data-dir whose file system has file locks, such as a local disk"
            }
            Self::TaskSocket(_) => "choose a shorter path with --data-dir",
            Self::Store(error) => error.hint(),
            Self::OtherCluster { .. } => {
                "to join the other cluster, start the worker with an empty data directory and a new join \
                 token: muster worker token --token-file FILE; otherwise correct store.url"
            }
            Self::Cache(error) => error.hint(),
            Self::Removed { .. } => {
                "to use this machine again, delete that directory, and start the worker with a new join \
                 token: muster worker token --token-file FILE; `muster dev` needs no new token"
            }
            Self::OwnProgram(_) => "mount /proc",
            Self::Shim(error) => error.hint(),
            Self::BootId(_) | Self::Journal(_) => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_of_another_cluster_gets_a_new_data_directory() {
        let (marker, theirs, ours) = ("/s/.muster-store".into(), "91ab".to_owned(), "625e".to_owned());
        let source = Box::new(StoreError::Foreign { marker, theirs, ours });
        let error = WorkerError::from(StoreError::Probe { url: "file:///s".to_owned(), source });
        let text = "this worker belongs to cluster 625e, but its store to cluster 91ab: /s/.muster-store";
        assert_eq!(error.to_string(), text);
        assert!(error.hint().contains("an empty data directory and a new join token"), "{}", error.hint());
    }
}
