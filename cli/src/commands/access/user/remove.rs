//! `muster user remove NAME`: removes the roles and tokens of a user.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id};
use muster_proto::api::RemoveUserRequest;
use serde_json::json;

/// Removes a user with all roles and tokens. The jobs of the user stay.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster user remove bob")]
pub struct Args {
    /// Name of the user.
    #[arg(value_name = "NAME")]
    name: String,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The user does not exist or is the last admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request =
            RemoveUserRequest { request_id: request_id(self.request_id.as_deref()), user: self.name.clone() };
        let mut client = Client::new(global)?;
        let reply = client.change(async |api| api.access.remove_user(request.clone()).await).await?;
        if self.output.is_json() {
            output::data(&json!({"user": self.name, "removed": reply.indices}).to_string())?;
        }
        output::talk(&format!("user {} is removed, with all roles and tokens", self.name));
        Ok(DONE)
    }
}
