//! Verbs for secrets.

pub mod delete;
pub mod list;
pub(crate) mod namespace;
mod prompt;
pub mod rotate_key;
pub mod set;

/// Stores tokens and passwords, encrypted, and gives them to the tasks that name them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster secret set HF_TOKEN <hf-token")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Set(set::Args),
    List(list::Args),
    Delete(delete::Args),
    RotateKey(rotate_key::Args),
}
