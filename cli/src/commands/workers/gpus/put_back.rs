//! `muster gpus return UUID`: returns a device to service.

use super::device_args::DeviceArgs;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::{Client, output};

/// Returns a quarantined GPU to service.
///
/// Repair it first, for example with a reset, a reboot or a new part.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster gpus return GPU-6c1f --reason 'replaced the riser'")]
pub struct Args {
    #[command(flatten)]
    device: DeviceArgs,
}

impl Args {
    /// # Errors
    /// The GPU does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = self.device.request("returned by an operator");
        let reply = Client::new(global)?.change(async |api| api.return_device(request.clone()).await).await?;
        self.device.print(reply.indices)?;
        let state = if reply.indices > 0 { "is in service again" } else { "was already in service" };
        output::talk(&format!("{} {state}", self.device.uuid));
        Ok(DONE)
    }
}
