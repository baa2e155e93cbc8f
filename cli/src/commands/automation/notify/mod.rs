//! Verbs for notifications.

mod deliveries;
mod subscriptions;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Sends the events of a queue's or a user's jobs to webhooks, Slack, e-mail or programs.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster notify set mine --email ann@example.org --events failed")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Set(Box<subscriptions::Set>),
    List(subscriptions::List),
    Delete(subscriptions::Delete),
    Deliveries(deliveries::List),
    Retry(deliveries::Retry),
    Secret(deliveries::Secret),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::Set(args) => args.run(global).await,
            Verb::List(args) => args.run(global).await,
            Verb::Delete(args) => args.run(global).await,
            Verb::Deliveries(args) => args.run(global).await,
            Verb::Retry(args) => args.run(global).await,
            Verb::Secret(args) => args.run(global).await,
        }
    }
}
