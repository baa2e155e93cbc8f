//! `muster cluster remove ID`: removes a member, dead or alive.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, context, user};
use muster_proto::api::RemoveMemberRequest;
use serde_json::json;

/// Removes a member from the cluster, dead or alive.
///
/// The member stops, and its data directory cannot be used again. If it is the leader, another
/// member becomes leader first. Rejected if the remaining members would have no reachable majority.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster cluster remove 2")]
pub struct Args {
    /// Member ID, as in `muster cluster status`.
    #[arg(value_name = "ID")]
    id: u64,
    /// Remove it even if the cluster could then not survive the failure of another member. A
    /// reachable majority is still required.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The member does not exist, the others would have no majority, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = RemoveMemberRequest { member: self.id, force: self.force, user: user() };
        let done = Client::new(global)?.change(async |api| api.remove_member(request.clone()).await).await?;
        if !done.address.is_empty() {
            context::drop_address(global, &done.address)?;
        }
        if self.output.is_json() {
            output::data(
                &json!({"member": done.member, "removed_now": done.removed_now, "address": done.address})
                    .to_string(),
            )?;
        }
        output::talk(&if done.removed_now {
            format!("removed member {}", done.member)
        } else {
            format!("member {} was already removed", done.member)
        });
        if !done.warning.is_empty() {
            output::talk(&format!("warning: {}", done.warning));
        }
        Ok(DONE)
    }
}
