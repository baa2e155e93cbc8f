//! `muster requeue ID`: evicts running attempts, so that they wait again.

use super::one_target::{OneTarget, attempts_of};
use muster_client::Client;
use muster_client::failure::Done;
use muster_client::global::Global;

/// Stops running tasks and queues them again.
///
/// They get their grace period to save, and resume from their newest checkpoint. This does not count as a
/// retry. After `muster hold`, they wait until `muster release`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster requeue 42")]
pub struct Args {
    #[command(flatten)]
    target: OneTarget,
}

impl Args {
    /// # Errors
    /// Nothing of the target runs, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = self.target.request(global).await?;
        let mut client = Client::new(global)?;
        let changed = client.change(async |api| api.requeue(request.clone()).await).await?.indices;
        let text = format!("requeuing {}", attempts_of(changed, &request.target));
        self.target.report(&request.target, changed, &text)
    }
}
