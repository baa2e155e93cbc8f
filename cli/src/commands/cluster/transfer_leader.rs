//! `muster cluster transfer-leader [ID]`: makes another member leader without waiting for an
//! election timeout.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, user};
use muster_proto::api::TransferLeaderRequest;
use serde_json::json;

/// Makes another member the leader.
///
/// Without an ID, it is the member with the most complete log. A leader that gets SIGTERM transfers
/// its leadership by itself.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster cluster transfer-leader\n  muster cluster transfer-leader 3")]
pub struct Args {
    /// ID of the new leader; without it, any other member.
    #[arg(value_name = "ID")]
    id: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The member does not vote or does not answer, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = TransferLeaderRequest { to: self.id, user: user() };
        let done =
            Client::new(global)?.change(async |api| api.transfer_leader(request.clone()).await).await?;
        if self.output.is_json() {
            output::data(&json!({"from": done.from, "to": done.to, "took_ms": done.took_ms}).to_string())?;
        }
        if done.changed {
            output::talk(&format!(
                "the leader is now member {}; member {} handed over in {} ms",
                done.to, done.from, done.took_ms
            ));
        } else {
            output::talk(&format!("member {} is already the leader", done.to));
        }
        Ok(DONE)
    }
}
