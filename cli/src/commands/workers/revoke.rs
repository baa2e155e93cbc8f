//! `muster worker revoke ID`: rejects the credentials of a worker, for example of a stolen machine.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_proto::api::RevokeRequest;
use serde_json::json;

/// Revokes the certificate and the token of a worker, for example of a stolen machine.
///
/// Members end its connections within 5 s, and its tasks start elsewhere when their leases are
/// over. To use the machine again, start it with an empty data directory and a new join token.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster worker revoke w1")]
pub struct Args {
    /// Name or number of the worker.
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The worker does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = RevokeRequest { request_id: request_id(None), target: self.id.clone(), user: user() };
        Client::new(global)?.change(async |api| api.revoke_worker(request.clone()).await).await?;
        if self.output.is_json() {
            output::data(&json!({"worker": self.id}).to_string())?;
        }
        output::talk(&format!("the credentials of worker {} are revoked", self.id));
        Ok(DONE)
    }
}
