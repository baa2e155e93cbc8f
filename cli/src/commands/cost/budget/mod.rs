//! Verbs for budgets.

pub mod set;
pub mod show;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Sets and shows budgets: limits on what a queue or job may cost.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster budget show\n  muster budget set queue:research --usd 500 --on-exceed hold"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Set(set::Args),
    Show(show::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Set(args) => args.run(global).await,
            Verb::Show(args) => args.run(global).await,
        }
    }
}
