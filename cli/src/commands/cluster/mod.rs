//! Verbs for the members of the cluster.

pub mod add;
#[cfg(feature = "server")]
pub mod backup;
pub mod check;
mod complete;
#[cfg(feature = "server")]
pub mod init;
mod key_copy;
#[cfg(feature = "server")]
mod partial;
mod releases;
pub mod remove;
pub mod restart;
pub mod restart_order;
#[cfg(feature = "server")]
pub mod restore;
#[cfg(feature = "server")]
mod restore_source;
#[cfg(feature = "server")]
mod restored_context;
#[cfg(feature = "server")]
mod restored_credentials;
#[cfg(feature = "server")]
mod rotation;
pub mod secure;
pub mod status;
pub mod transfer_leader;
pub mod wait;

#[cfg(not(feature = "server"))]
use crate::client_only::{backup, init, restore};
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::runtime::block_on;

/// Manages the members of the cluster, which replicate its state with Raft.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster cluster status")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Init(init::Args),
    Status(status::Args),
    Check(check::Args),
    Wait(wait::Args),
    Add(add::Args),
    Remove(remove::Args),
    TransferLeader(transfer_leader::Args),
    Restart(restart::Args),
    RestartOrder(restart_order::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Secure(secure::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Init(args) => args.run(global),
            Verb::Status(args) => block_on(args.run(global)),
            Verb::Check(args) => block_on(args.run(global)),
            Verb::Wait(args) => block_on(args.run(global)),
            Verb::Add(args) => block_on(args.run(global)),
            Verb::Remove(args) => block_on(args.run(global)),
            Verb::TransferLeader(args) => block_on(args.run(global)),
            Verb::Restart(args) => block_on(args.run(global)),
            Verb::RestartOrder(args) => block_on(args.run(global)),
            Verb::Backup(args) => block_on(args.run(global)),
            Verb::Restore(args) => args.run(global),
            Verb::Secure(args) => block_on(args.run(global)),
        }
    }
}
