//! Verbs for autoscaling.

pub mod signals;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Shows the scaling targets of the pools.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster autoscale signals --watch")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Signals(signals::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Signals(args) => args.run(global).await,
        }
    }
}
