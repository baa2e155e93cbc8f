//! Verbs for tokens.

pub mod create;
mod join;
pub mod list;
pub mod revoke;

/// Manages the tokens of users, programs and new machines.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster token create --user ann --role submitter --token-file ann-token\n  muster token create --role worker --token-file join-token\n  muster token list"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Create(create::Args),
    List(list::Args),
    Revoke(revoke::Args),
}
