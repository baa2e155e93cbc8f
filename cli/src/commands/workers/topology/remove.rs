//! `muster topology remove`: leaves the cluster without a tree.

use muster_calls::workers::RemoveTopology;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};

/// Removes the tree. No running task moves.
///
/// Tasks that require a level of the tree, or need it for their segments, wait for the next import.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster topology remove")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The caller is no operator, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (json, reply) = Client::new(global)?.ask(RemoveTopology {}).await?;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(if reply.changed == 0 {
            "the cluster has no tree; nothing changed"
        } else {
            "the tree is removed"
        });
        Ok(DONE)
    }
}
