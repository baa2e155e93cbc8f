//! `muster worker`: the daemon, and verbs for workers.

mod accept;
pub mod autoscale;
mod burn_in;
pub mod drain;
mod drained;
pub mod gpus;
pub mod hardware;
mod history;
pub mod list;
pub mod notice;
pub mod pool;
pub mod remove;
pub mod revoke;
pub mod selection;
pub mod show;
mod suspects;
pub mod token;
pub mod topology;
pub mod undrain;
mod unstored;

use super::daemon;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::runtime::block_on;

/// Runs a worker (with --config or --data-dir), or manages one.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  muster worker --data-dir w1 --name w1 --join 127.0.0.1:7070 --join-token-file c1/join-token --gpus 8xH100-80GB --label zone=eu1\n  muster worker --print-config > worker.toml\n  muster worker show w1\n  muster worker drain w1 --deadline 10m\n  muster worker notice w1 --in 30s\n  muster worker remove w1"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    daemon: daemon::worker::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Show(show::Args),
    History(history::Args),
    Drain(drain::Args),
    Test(burn_in::Args),
    Notice(notice::Args),
    Undrain(undrain::Args),
    Accept(accept::Args),
    Remove(remove::Args),
    Revoke(revoke::Args),
    Token(token::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub fn run(self, global: &Global) -> Done {
        match self.verb {
            None => self.daemon.run(),
            Some(Verb::Show(args)) => block_on(args.run(global)),
            Some(Verb::History(args)) => block_on(args.run(global)),
            Some(Verb::Drain(args)) => block_on(args.run(global)),
            Some(Verb::Test(args)) => block_on(args.run(global)),
            Some(Verb::Notice(args)) => block_on(args.run(global)),
            Some(Verb::Undrain(args)) => block_on(args.run(global)),
            Some(Verb::Accept(args)) => block_on(args.run(global)),
            Some(Verb::Remove(args)) => block_on(args.run(global)),
            Some(Verb::Revoke(args)) => block_on(args.run(global)),
            Some(Verb::Token(args)) => block_on(args.run(global)),
        }
    }
}
