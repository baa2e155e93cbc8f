//! `muster checkpoint pin` and `unpin`: keep a checkpoint from the rotation, and let it go again.

use muster_calls::jobs::{CheckpointStep, PinCheckpoint, UnpinCheckpoint};
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_model::values::shell::quoted;

/// Keeps a checkpoint until it is unpinned.
///
/// Newer checkpoints take neither its place nor its name, and its job is not removed for its age.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster checkpoint pin 42.train@500\n  muster checkpoint pin last")]
pub struct PinArgs {
    /// JOB.TASK@STEP, JOB.TASK@best, or a name from `checkpoint list`. Without a step, the newest checkpoint.
    /// For an array, that of each index.
    #[arg(value_name = "CHECKPOINT")]
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

/// Ends the pin of a checkpoint, which is removed if it is no longer among the newest.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster checkpoint unpin 42.train@500")]
pub struct UnpinArgs {
    /// JOB.TASK@STEP, JOB.TASK@best, or a name from `checkpoint list`. Without a step, all pinned checkpoints.
    #[arg(value_name = "CHECKPOINT")]
    name: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl PinArgs {
    /// # Errors
    /// The checkpoint is not kept, the caller may not change its job, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let name = super::name::resolve_best(&mut client, &self.name).await?;
        let call = PinCheckpoint { id: name.target(), body: CheckpointStep::of(&name) };
        let (json, reply) = client.ask(call).await?;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(&format!(
            "pinned {} of {}; `muster checkpoint unpin {}` lets it go",
            plural(reply.changed, "checkpoint"),
            name.target(),
            quoted(&name.to_string())
        ));
        Ok(DONE)
    }
}

impl UnpinArgs {
    /// # Errors
    /// No such checkpoint is pinned, the caller may not change its job, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let name = super::name::resolve_best(&mut client, &self.name).await?;
        let call = UnpinCheckpoint { id: name.target(), body: CheckpointStep::of(&name) };
        let (json, reply) = client.ask(call).await?;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(&format!("unpinned {} of {}", plural(reply.changed, "checkpoint"), name.target()));
        Ok(DONE)
    }
}
