//! Verbs for notifications.

mod deliveries;
mod subscriptions;

/// Sends the events of a queue's or a user's jobs to webhooks, Slack, e-mail or programs.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster notify set mine --email ann@example.org --events failed")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Set(Box<subscriptions::Set>),
    List(subscriptions::List),
    Delete(subscriptions::Delete),
    Deliveries(deliveries::List),
    Retry(deliveries::Retry),
    Secret(deliveries::Secret),
}
