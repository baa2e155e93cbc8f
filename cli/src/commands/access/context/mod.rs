//! Verbs for contexts, which select the cluster.

pub mod create;
pub mod list;
pub mod show;
pub mod switch;
pub mod trust;
pub mod written;

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::runtime::block_on;

/// Manages contexts, which store the addresses and the token of each cluster.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster context use dev")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Create(create::Args),
    List(list::Args),
    #[command(name = "use")]
    Use(switch::Args),
    Show(show::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Create(args) => block_on(args.run(global)),
            Verb::List(args) => args.run(),
            Verb::Use(args) => args.run(),
            Verb::Show(args) => args.run(global),
        }
    }
}
