//! `muster drill xid GPU`: the worker reports that the GPU's driver logged an XID.

use super::Common;
use super::fault::Fault;
use super::perform::perform;
use muster_client::failure::Done;
use muster_client::global::Global;

/// Makes a worker report an XID error for a GPU.
///
/// The GPU is quarantined if the XID policy requires it. Then it is returned to service.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster drill xid GPU-6c1f --code 79")]
pub struct Args {
    /// UUID of the GPU, a unique beginning of it, or `WORKER:NUMBER`.
    #[arg(value_name = "GPU")]
    uuid: String,
    /// XID; 79 means that the GPU has fallen off the bus.
    #[arg(long, value_name = "N", default_value_t = 79)]
    code: u32,
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// The GPU does not exist or is quarantined, the cluster is not marked as staging, or no
    /// coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        perform(Fault::Xid { uuid: self.uuid, code: self.code }, self.common, global).await
    }
}
