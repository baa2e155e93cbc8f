//! Verbs for reservations.

pub mod create;
pub mod delete;
pub mod list;
pub mod show;

/// Reserves workers for maintenance or for a queue, and shows all reservations.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster reservation list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Create(Box<create::Args>),
    List(list::Args),
    Show(show::Args),
    Delete(delete::Args),
}
