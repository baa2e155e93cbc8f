//! `muster drill cut WORKER`: members ignore the worker for a while.

use super::Common;
use super::fault::{Fault, LOSS_MS, SILENCE_MAX_MS};
use super::perform::perform;
use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_model::values::duration::Millis;

/// Disconnects a worker for a while.
///
/// Up to 4.9 s, its leases survive and no task may be lost. From 15 s on, the worker is lost, and
/// its tasks with it if their leases are over.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster drill cut w1 --for 4s")]
pub struct Args {
    /// Name of the worker.
    #[arg(value_name = "WORKER")]
    worker: String,
    /// Duration, at most 2m.
    #[arg(long = "for", value_name = "DURATION", default_value = "4s")]
    length: Millis,
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// The worker is not ready, the cluster is not marked as staging, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let Millis(for_ms) = self.length;
        if !(1..=SILENCE_MAX_MS).contains(&for_ms) {
            return Err(Failure::usage(format!("a cut lasts from 1 ms to {} s", SILENCE_MAX_MS / 1_000)));
        }
        let fault = Fault::Silence { worker: self.worker, for_ms, loss_ms: LOSS_MS, drill: "cut" };
        perform(fault, self.common, global).await
    }
}
