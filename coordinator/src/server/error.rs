//! Errors that prevent the start of a member, each with the next step.

use crate::config::ConfigError;
use muster_node::store::StoreError;
use muster_node::stored::OldDataError;
use muster_proto::channel::ChannelError;
use muster_raft::MembershipError;
use muster_security::SecretError;
use muster_storage::StorageError;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    OldData(#[from] OldDataError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot listen on {address}: {error}")]
    Listen { address: SocketAddr, error: std::io::Error },
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0} does not contain a member yet")]
    Fresh(PathBuf),
    #[error("cannot use TLS on {0}: the cluster has no CA of its own, and no certificate is configured")]
    NoCertificate(SocketAddr),
    #[error("cannot join: {0}")]
    Join(String),
    /// The cluster rejected the request. `hint` is the next step.
    #[error("cannot join: {reason}")]
    JoinRefused { reason: String, hint: Option<String> },
    #[error("member {member} was removed from cluster {cluster}; its directory {dir} cannot be used again")]
    Removed { dir: PathBuf, member: u64, cluster: String },
    #[error(transparent)]
    Raft(muster_raft::StartError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("cannot read the free disk space of {dir}: {error}")]
    Room { dir: PathBuf, error: std::io::Error },
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    #[error("storage failed, so this member stops: {0}")]
    StorageFailed(String),
    #[error("the listener failed: {0}")]
    Serve(String),
    #[error("{dir} is a copy of {original}, whose member runs and uses the same store")]
    Copied { dir: PathBuf, original: PathBuf },
}

impl StartError {
    /// The next step for the operator.
    #[must_use]
    pub fn hint(&self) -> &str {
        match self {
            Self::OldData(error) => error.hint(),
            Self::Config(error) => error.hint(),
            Self::Channel(error) => error.hint(),
            Self::Storage(error) | Self::Raft(muster_raft::StartError::Storage(error)) => error.hint(),
            Self::Listen { error, .. } if error.kind() == std::io::ErrorKind::AddrNotAvailable => {
                "this machine does not have the address; set --listen to one that it has, or to 0.0.0.0:PORT \
                with --advertise"
            }
            Self::Listen { .. } => "stop the other process on that port, or choose another --listen",
            Self::Secret(SecretError::OtherCluster { .. }) => {
                "use an empty data directory to join another cluster"
            }
            Self::Secret(SecretError::NotAJoinToken(_)) => {
                "use the file `join-token` that the first member wrote"
            }
            Self::Secret(_) => {
                "check that the data directory exists, and that all of it belongs to the user of this daemon (`chown -R`)"
            }
            Self::Store(error) => error.hint(),
            Self::Fresh(_) => {
                "use --bootstrap for the first member of a cluster, and --join with --join-token-file for \
                others"
            }
            Self::NoCertificate(_) => {
                "run `muster cluster secure` while the members listen as before, or set tls.ca, \
                tls.certificate and tls.key"
            }
            Self::Join(_) => {
                "check that a member is running at that address and that the join token is still valid"
            }
            Self::JoinRefused { hint: Some(hint), .. } => hint,
            Self::JoinRefused { hint: None, .. } => "`muster cluster status` lists the members",
            Self::Removed { .. } => {
                "to use this machine again, join as a new member with an empty data directory; `muster \
                cluster add ADDRESS` prints the command"
            }
            Self::StorageFailed(_) => {
                "check the disk, then start the member again; it either works or names the damaged file and \
                the next step"
            }
            Self::Copied { .. } => {
                "to move the member, stop the original; for a test, use `muster cluster restore --hold` with a \
                copy of the store"
            }
            Self::Room { .. } => "check that the data directory exists and is readable",
            Self::Raft(_) | Self::Membership(_) | Self::Thread(_) | Self::Serve(_) => {
                "see the previous log lines"
            }
        }
    }
}

impl From<muster_raft::StartError> for StartError {
    fn from(error: muster_raft::StartError) -> Self {
        match error {
            muster_raft::StartError::Storage(error) => Self::Storage(error),
            error => Self::Raft(error),
        }
    }
}
