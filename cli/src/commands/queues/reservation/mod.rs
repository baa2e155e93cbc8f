//! Verbs for reservations.

pub mod create;
pub mod delete;
pub mod list;
pub mod show;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Reserves workers for maintenance or for a queue, and shows all reservations.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster reservation list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Create(Box<create::Args>),
    List(list::Args),
    Show(show::Args),
    Delete(delete::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Create(args) => args.run(global).await,
            Verb::List(args) => args.run(global).await,
            Verb::Show(args) => args.run(global).await,
            Verb::Delete(args) => args.run(global).await,
        }
    }
}
