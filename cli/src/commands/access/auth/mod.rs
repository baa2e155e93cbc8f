//! Verbs for the rights of the caller.

pub mod can_i;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Shows what your token allows.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster auth can-i worker drain")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    CanI(can_i::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::CanI(args) => args.run(global).await,
        }
    }
}
