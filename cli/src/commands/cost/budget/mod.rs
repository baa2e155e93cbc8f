//! Verbs for budgets.

pub mod set;
pub mod show;

/// Sets and shows budgets: limits on what a queue or job may cost.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster budget show\n  muster budget set queue:research --usd 500 --on-exceed hold"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Set(set::Args),
    Show(show::Args),
}
