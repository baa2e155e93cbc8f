//! `muster worker accept ID…`: ends the warning about missing GPUs.

use super::selection::SelectedWorkers;
use muster_calls::workers::AcceptGpus;
use muster_client::Client;
use muster_client::failure::{DONE, Done, UNREACHABLE};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use serde_json::json;

/// Accepts workers that have fewer GPUs on purpose, which ends their warning.
///
/// The worker warns again if it loses another GPU.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster worker accept w1")]
pub struct Args {
    #[command(flatten)]
    workers: SelectedWorkers,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A worker does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let mut faults = Vec::new();
        for id in self.workers.resolve(&mut client).await? {
            let missing = match client.ask(AcceptGpus { id: id.clone() }).await {
                Ok((_, reply)) => reply.changed,
                Err(failure) if failure.exit == UNREACHABLE => return Err(failure),
                Err(failure) => {
                    faults.push(failure);
                    continue;
                }
            };
            if self.output.is_json() {
                output::data(&json!({"worker": id, "accepted": missing}).to_string())?;
            }
            output::talk(&match missing {
                0 => format!("{id} has all of its GPUs; nothing changed"),
                1 => format!("{id} is accepted without 1 GPU"),
                _ => format!("{id} is accepted without {missing} GPUs"),
            });
        }
        muster_client::failure::all(faults)?;
        Ok(DONE)
    }
}
