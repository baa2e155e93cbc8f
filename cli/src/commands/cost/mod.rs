//! Verbs for cost.

pub mod budget;
pub mod month;
pub mod report;
mod unused;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Shows how GPU time and money were spent.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster cost report --by queue")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Report(report::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Report(args) => args.run(global).await,
        }
    }
}
