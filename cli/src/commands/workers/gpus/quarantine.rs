//! `muster gpus quarantine UUID`: takes a device out of service.

use super::device_args::DeviceArgs;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::{Client, output};

/// Quarantines a GPU: no new task gets it.
///
/// Tasks that use it are evicted and queued again at once.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster gpus quarantine GPU-6c1f --reason 'slow since Monday'")]
pub struct Args {
    #[command(flatten)]
    device: DeviceArgs,
}

impl Args {
    /// # Errors
    /// The GPU does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = self.device.request("quarantined by an operator");
        let reply =
            Client::new(global)?.change(async |api| api.quarantine_device(request.clone()).await).await?;
        self.device.print(reply.indices)?;
        let evicted = plural(reply.indices, "attempt");
        output::talk(&format!("{} is out of service; {evicted} evicted", self.device.uuid));
        Ok(DONE)
    }
}
