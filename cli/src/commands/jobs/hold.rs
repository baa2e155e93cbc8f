//! `muster hold ID…`: prevents jobs, tasks or indices from starting.

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::jobs::mutate::{MutateArgs, Verb, mutate};

/// Holds jobs, tasks or indices.
///
/// Held work does not start until `muster release`. Running attempts continue.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster hold 42")]
pub struct Args {
    #[command(flatten)]
    mutate: MutateArgs,
}

impl Args {
    /// # Errors
    /// As for [`mutate`].
    pub async fn run(self, global: &Global) -> Done {
        mutate(self.mutate, global, Verb::Hold).await
    }
}
