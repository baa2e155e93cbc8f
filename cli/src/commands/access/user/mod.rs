//! Verbs for users.

pub mod list;
pub mod remove;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Manages users. A user exists as soon as `muster token create` or `muster role grant` gives a role.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster user list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    List(list::Args),
    Remove(remove::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::List(args) => args.run(global).await,
            Verb::Remove(args) => args.run(global).await,
        }
    }
}
