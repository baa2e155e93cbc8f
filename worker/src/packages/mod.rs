//! The environments of tasks with `packages`. The agent never runs a resolver: a shim runs `build.sh` like a
//! task, with its user, sandbox and container, while the attempt is still being prepared.
//!
//! Code map: `shim` the processes of builds · `client` the package `muster` of all tasks. `run::packages` has
//! the steps, and `muster_packages` the contents and results of builds.

pub mod client;
pub mod shim;

use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::cause_kind::Unstarted;
use muster_packages::{changes, content};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OnceCell;

/// By workdir and file.
type Contents = HashMap<(BlobId, String), Arc<OnceCell<content::Content>>>;

/// What the builds of a worker share.
#[derive(Debug, Default)]
pub struct Packages {
    pub shim: shim::Shim,
    pub changes: Arc<changes::Changes>,
    pub contents: Mutex<Contents>,
    /// Recent failures by job and cache entry. The attempts that waited for a build do not repeat it.
    pub failures: Mutex<HashMap<(u64, BlobId), FailedBuild>>,
    /// The directory with the Python package `muster`.
    pub client: Option<String>,
}

#[derive(Clone, Debug)]
pub struct FailedBuild {
    pub at: Instant,
    /// The number of its attempt.
    pub attempt: u32,
    /// It ran ahead of an attempt.
    pub is_ahead: bool,
    pub why: Unstarted,
}

impl Packages {
    /// `worker`: the directory of the worker.
    pub fn new(worker: &Path) -> Self {
        let client = client::write(worker).inspect_err(|error| {
            tracing::warn!(%error, "cannot write the Python package of tasks; they cannot import muster.task");
        });
        Self { client: client.ok(), ..Self::default() }
    }
}
