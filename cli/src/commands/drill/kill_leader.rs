//! `muster drill kill-leader`: the leader crashes.

use super::Common;
use super::fault::Fault;
use super::perform::perform;
use muster_client::failure::Done;
use muster_client::global::Global;

/// Crashes the process of the leader.
///
/// It restarts by itself after 3 s. Meanwhile the other members elect a new leader.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster drill kill-leader")]
pub struct Args {
    #[command(flatten)]
    common: Common,
}

impl Args {
    /// # Errors
    /// There is no leader, too few members answer, the cluster is not marked as staging, or no
    /// coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        perform(Fault::LeaderDeath { member: 0, alone: false }, self.common, global).await
    }
}
