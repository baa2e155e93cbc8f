//! Verbs for secrets.

pub mod delete;
pub mod list;
pub(crate) mod namespace;
mod prompt;
pub mod rotate_key;
pub mod set;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Stores tokens and passwords, encrypted, and gives them to the tasks that name them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster secret set HF_TOKEN <hf-token")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Set(set::Args),
    List(list::Args),
    Delete(delete::Args),
    RotateKey(rotate_key::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Set(args) => args.run(global).await,
            Verb::List(args) => args.run(global).await,
            Verb::Delete(args) => args.run(global).await,
            Verb::RotateKey(args) => args.run(global).await,
        }
    }
}
