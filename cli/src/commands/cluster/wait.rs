//! `muster cluster wait`: waits until the cluster is in a state, for scripts that start or restart
//! it.

use super::complete::{applied, missing, until};
use crate::commands::workers::{list, selection};
use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_documents::{ClusterDoc, WorkerDoc};
use muster_model::values::duration::Millis;
use serde_json::json;

/// Waits until the cluster has the given state.
///
/// Use --healthy before the next member is restarted. Lost workers and full disks do not count;
/// `muster cluster check` reports them.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster cluster wait --healthy\n  muster cluster wait --members 3 --workers 8 --timeout 10m"
)]
pub struct Args {
    /// All members answer, vote, and have applied the log of the leader.
    #[arg(long)]
    healthy: bool,
    /// At least this many members answer and vote.
    #[arg(long, value_name = "N")]
    members: Option<usize>,
    /// At least this many workers are ready.
    #[arg(long, value_name = "N")]
    workers: Option<usize>,
    /// Time limit.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    timeout: Millis,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The time is over, or no coordinator is configured.
    pub async fn run(self, global: &Global) -> Done {
        if !self.healthy && self.members.is_none() && self.workers.is_none() {
            return Err(Failure::usage("`muster cluster wait` needs a state to wait for")
                .hint("add --healthy, --members N or --workers N"));
        }
        let mut client = Client::new(global)?;
        // The log grows while members catch up, so its first known end counts.
        let (mut end, mut ready) = (0, None);
        let cluster = until(&mut client, self.timeout, async |client, cluster| {
            let mut all = Vec::new();
            if self.healthy {
                end = if end == 0 { applied(cluster) } else { end };
                all.extend(missing(cluster, end));
            }
            all.extend(self.members.and_then(|wanted| too_few("members vote", votes(cluster), wanted)));
            if let Some(wanted) = self.workers.filter(|_| all.is_empty()) {
                let workers = selection::current(client).await?;
                let count = workers.iter().filter(|worker| is_ready(worker)).count();
                all.extend(too_few("workers are ready and send heartbeats", count, wanted));
                ready = Some(count);
            }
            Ok(all)
        })
        .await?;
        if self.output.is_json() {
            output::data(&json!({"members": votes(&cluster), "workers": ready}).to_string())?;
        }
        let workers = ready.map(|count| format!(", {} ready", plural(count as u64, "worker")));
        let members = plural(votes(&cluster) as u64, "member");
        output::talk(&format!("{members} in service{}", workers.unwrap_or_default()));
        Ok(DONE)
    }
}

/// Number of members that answer and vote.
fn votes(cluster: &ClusterDoc) -> usize {
    cluster.members.iter().filter(|member| matches!(member.role.as_str(), "leader" | "follower")).count()
}

/// A worker keeps its state for some seconds after its end, also through a restart of the members. So the leader
/// must have heard it.
fn is_ready(worker: &WorkerDoc) -> bool {
    worker.heartbeat_seconds.is_some() && list::shown_state(worker) == "ready"
}

/// For example `2 of 3 members vote`. `None` if there are enough.
fn too_few(what: &str, count: usize, wanted: usize) -> Option<String> {
    (count < wanted).then(|| format!("{count} of {wanted} {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_wait_names_the_missing_members() {
        assert_eq!(too_few("members vote", 2, 3).as_deref(), Some("2 of 3 members vote"));
        assert_eq!(too_few("members vote", 3, 3), None);
    }

    #[test]
    fn cluster_wait_counts_only_workers_that_the_leader_hears() {
        let counts = |heartbeat_seconds| {
            let worker = WorkerDoc { state: "ready".into(), heartbeat_seconds, ..WorkerDoc::default() };
            is_ready(&worker)
        };
        assert!(counts(Some(0.5)) && !counts(None) && !counts(Some(9.0)));
    }
}
