//! Verbs for the audit log.

pub mod export;
mod exported;
mod filter;
pub mod list;
pub mod verify;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Shows and verifies the audit log: which user changed what, and which calls were denied.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster audit list --user ann --since 2d\n  muster audit verify")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    List(list::Args),
    Verify(verify::Args),
    Export(export::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::List(args) => args.run(global).await,
            Verb::Verify(args) => args.run(global).await,
            Verb::Export(args) => args.run(global).await,
        }
    }
}
