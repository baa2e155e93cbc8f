//! Verbs for the audit log.

pub mod export;
mod exported;
mod filter;
pub mod list;
pub mod verify;

/// Shows and verifies the audit log: which user changed what, and which calls were denied.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster audit list --user ann --since 2d\n  muster audit verify")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    List(list::Args),
    Verify(verify::Args),
    Export(export::Args),
}
