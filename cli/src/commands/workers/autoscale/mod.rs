//! Verbs for autoscaling.

pub mod signals;

/// Shows the scaling targets of the pools.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster autoscale signals --watch")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Signals(signals::Args),
}
