//! Shared code of the verbs that change one device.

use muster_client::failure::Failure;
use muster_client::output::{self, OutputArgs};
use muster_client::{request_id, user};
use muster_proto::api::DeviceRequest;
use serde_json::json;

/// The device, and the reason for the change.
#[derive(Debug, clap::Args)]
pub struct DeviceArgs {
    /// UUID of the GPU, a unique beginning of it, or `WORKER:NUMBER`.
    #[arg(value_name = "UUID")]
    pub uuid: String,
    /// Reason that is shown with the GPU [default: changed by an operator].
    #[arg(long)]
    reason: Option<String>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl DeviceArgs {
    /// The request. `reason` applies if the command line has none.
    #[must_use]
    pub fn request(&self, reason: &str) -> DeviceRequest {
        DeviceRequest {
            request_id: request_id(self.request_id.as_deref()),
            uuid: self.uuid.clone(),
            reason: self.reason.clone().unwrap_or_else(|| reason.to_owned()),
            user: user(),
        }
    }

    /// Prints the change for programs.
    ///
    /// # Errors
    /// stdout is closed or full.
    pub fn print(&self, indices: u64) -> Result<(), Failure> {
        if self.output.is_json() {
            output::data(&json!({"device": self.uuid, "indices": indices}).to_string())?;
        }
        Ok(())
    }
}
