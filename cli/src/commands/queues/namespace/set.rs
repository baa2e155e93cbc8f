//! `muster namespace set NAME`: changes settings of a namespace.

use muster_calls::queues::{NamespaceUpdate, UpdateNamespace};
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::OutputArgs;

/// Changes the settings that cover all queues of a namespace.
///
/// `muster budget set namespace:NAME` sets its budget, and `muster queue set QUEUE --namespace NAME` adds a queue.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster namespace set vision --limit gpus=16")]
pub struct Args {
    /// Name of the namespace.
    #[arg(value_name = "NAME")]
    name: String,
    /// What its tasks may use at the same time, as in `gpus=8`; `gpus=none` removes it. Running tasks continue.
    #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',', required_unless_present = "preempt_across")]
    limit: Option<Vec<String>>,
    /// Whether priority preempts out of the namespace and into it. Both namespaces need `on`. Quotas are always
    /// taken back. Default: off.
    #[arg(long, value_name = "ON", value_parser = ["on", "off"])]
    preempt_across: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The call is refused, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let body =
            NamespaceUpdate { limit: self.limit, preempt_across: self.preempt_across.map(|it| it == "on") };
        let (json, doc) = Client::new(global)?.ask(UpdateNamespace { name: self.name, body }).await?;
        self.output.show(&json, || super::table(std::slice::from_ref(&doc)))?;
        Ok(DONE)
    }
}
