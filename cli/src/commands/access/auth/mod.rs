//! Verbs for the rights of the caller.

pub mod can_i;

/// Shows what your token allows.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster auth can-i worker drain")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    CanI(can_i::Args),
}
