//! Verbs for the tree of the fabric.

mod import;
mod remove;
mod show;
mod text;

/// Imports and shows the tree of the cluster's switches.
///
/// With a tree, each gang and group gets workers below the fewest switches.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster topology import topology.conf\n  muster topology show")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Import(import::Args),
    Show(show::Args),
    Remove(remove::Args),
}
