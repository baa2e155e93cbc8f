//! `muster secret rotate-key`: replaces the key that encrypts the secrets.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_proto::api::RotateSecretsKeyRequest;
use serde_json::json;

/// Replaces the key that encrypts all secrets. Their values stay, and tasks run on.
///
/// If another person may have read a value, set that secret again too.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster secret rotate-key")]
pub struct Args {
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request =
            RotateSecretsKeyRequest { request_id: request_id(self.request_id.as_deref()), user: user() };
        let mut client = Client::new(global)?;
        let reply = client.change(async |api| api.secrets.rotate_key(request.clone()).await).await?;
        if self.output.is_json() {
            output::data(&json!({"secrets": reply.indices}).to_string())?;
        }
        output::talk(&format!("{} encrypted with a new key", plural(reply.indices, "secret")));
        Ok(DONE)
    }
}
