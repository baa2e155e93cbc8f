//! Verbs for pools.

pub mod list;
pub mod show;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Shows the pools of the cluster.
///
/// A pool is a group of identical workers with a minimum and a maximum size.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster pool list\n  muster pool show h100-spot")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    List(list::Args),
    Show(show::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::List(args) => args.run(global).await,
            Verb::Show(args) => args.run(global).await,
        }
    }
}
