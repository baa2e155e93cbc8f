//! `muster drill lose-worker WORKER`: members ignore the worker until its leases have expired.

use super::Common;
use super::fault::{Fault, LOSE_WORKER, LOSS_MS};
use super::perform::perform;
use muster_client::failure::Done;
use muster_client::global::Global;

/// Disconnects a worker until it is lost.
///
/// This takes as long as the longest lease of its tasks. Its shim stops the tasks by itself, and
/// they run again on other workers. Afterwards the worker may reconnect.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster drill lose-worker w1")]
pub struct Args {
    /// Name of the worker.
    #[arg(value_name = "WORKER")]
    worker: String,
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// The worker is not ready, the cluster is not marked as staging, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let fault =
            Fault::Silence { worker: self.worker, for_ms: LOSS_MS, loss_ms: LOSS_MS, drill: LOSE_WORKER };
        perform(fault, self.common, global).await
    }
}
