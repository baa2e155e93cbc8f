//! `muster cluster restart-order`: the members in the order in which they are restarted.

use super::status;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_documents::{ClusterDoc, MemberDoc};
use muster_model::sort::Order;
use serde_json::{Value, json};

/// Prints the addresses of the members in the order in which to restart them.
///
/// Those that do not answer come first, because the cluster needs them before another one stops.
/// The leader is last, so that the leadership moves only once. Run `muster cluster wait --healthy`
/// after each one.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  for member in $(muster cluster restart-order); do\n    ssh ${member%:*} systemctl restart muster-coordinator && muster cluster wait --healthy || break\n  done"
)]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (_, cluster) = status::ask(&mut Client::new(global)?).await?;
        let order = order(&cluster);
        if self.output.is_json() {
            let members: Vec<Value> = order
                .iter()
                .map(|member| json!({"id": member.id, "address": member.address, "role": member.role}))
                .collect();
            output::data(&json!({ "members": members }).to_string())?;
        } else {
            let addresses: Vec<&str> = order.iter().map(|member| member.address.as_str()).collect();
            output::data(&addresses.join("\n"))?;
        }
        Ok(DONE)
    }
}

/// The members, the first to restart first.
#[must_use]
pub fn order(cluster: &ClusterDoc) -> Vec<&MemberDoc> {
    let rank = |member: &MemberDoc| match member.role.as_str() {
        "unreachable" => 0,
        "learner" => 1,
        "leader" => 3,
        _ => 2,
    };
    let mut members: Vec<&MemberDoc> = cluster.members.iter().collect();
    members.order_by_key(|member| (rank(member), member.id));
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_order_ends_with_the_leader() {
        let member = |id, role: &str| MemberDoc { id, role: role.into(), ..MemberDoc::default() };
        let members = vec![
            member(1, "leader"),
            member(3, "follower"),
            member(2, "follower"),
            member(4, "learner"),
            member(5, "unreachable"),
        ];
        let cluster = ClusterDoc { members, ..ClusterDoc::default() };
        let ids: Vec<u64> = order(&cluster).iter().map(|member| member.id).collect();
        assert_eq!(ids, [5, 4, 2, 3, 1]);
    }
}
