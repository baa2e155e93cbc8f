//! `muster drill spot WORKER`: the worker gets a preemption notice, but its machine stays.

use super::Common;
use super::fault::Fault;
use super::perform::perform;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_model::values::duration::Millis;

/// Sends a preemption notice to a worker.
///
/// Its tasks are evicted and run again on other workers. Then the notice is withdrawn.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster drill spot w1 --in 30s")]
pub struct Args {
    /// Name of the worker.
    #[arg(value_name = "WORKER")]
    worker: String,
    /// Time from the notice until the announced preemption.
    #[arg(long = "in", value_name = "DURATION", default_value = "30s")]
    notice: Millis,
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// The worker is not ready, the cluster is not marked as staging, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let Millis(in_ms) = self.notice;
        perform(Fault::Notice { worker: self.worker, in_ms }, self.common, global).await
    }
}
