//! Verbs for tokens.

pub mod create;
mod join;
pub mod list;
pub mod revoke;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Manages the tokens of users, programs and new machines.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster token create --user ann --role submitter --token-file ann-token\n  muster token create --role worker --token-file join-token\n  muster token list"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Create(create::Args),
    List(list::Args),
    Revoke(revoke::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Create(args) => args.run(global).await,
            Verb::List(args) => args.run(global).await,
            Verb::Revoke(args) => args.run(global).await,
        }
    }
}
