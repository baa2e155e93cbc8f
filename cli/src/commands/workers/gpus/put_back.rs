//! `muster gpus return UUID`: returns a device to service.

use super::device_args::DeviceArgs;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::{Client, output};
use muster_documents::DeviceDoc;
use muster_proto::api::GetRequest;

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
        let mut client = Client::new(global)?;
        let reply = client.change(async |api| api.return_device(request.clone()).await).await?;
        self.device.print(reply.indices)?;
        let ask = GetRequest { id: self.device.uuid.clone() };
        // The change is done, so a failure of this question only costs the remark.
        let found = client.document::<DeviceDoc>(async |api| api.get_device(ask.clone()).await).await;
        let is_gone = found.is_ok_and(|(_, device)| device.index.is_none());
        let state = if is_gone {
            "is not quarantined any more, but no worker has it"
        } else if reply.indices > 0 {
            "is in service again"
        } else {
            "was already in service"
        };
        output::talk(&format!("{} {state}", self.device.uuid));
        Ok(DONE)
    }
}
