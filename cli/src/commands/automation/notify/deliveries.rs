//! `muster notify deliveries`, `retry` and `secret`.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, zone};
use muster_client::{Client, request_id, user, view};
use muster_documents::{DeliveriesDoc, WebhookSecretDoc};
use muster_proto::api::{ListRequest, RetryDeliveriesRequest, WebhookSecretRequest};

/// Lists the notifications that wait for their receiver or were given up, with the reason.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster notify deliveries")]
pub struct List {
    #[command(flatten)]
    output: OutputArgs,
}

impl List {
    pub(super) async fn run(self, global: &Global) -> Done {
        view::print(
            global,
            self.output,
            async |api| api.notifications.list_deliveries(ListRequest {}).await,
            table,
        )
        .await
    }
}

fn table(doc: &DeliveriesDoc) -> String {
    let mut table = Table::new(&[">ID", "STATE", "EVENT", ">JOB", "RECEIVER", "QUEUED", ">TRIES", "~ERROR"]);
    for one in &doc.deliveries {
        table.row([
            one.id.to_string(),
            one.state.clone(),
            one.event.clone(),
            one.job.map_or_else(|| "-".to_owned(), |job| job.to_string()),
            one.receiver.clone(),
            zone::stamp(&one.queued),
            one.tries.to_string(),
            one.error.clone().unwrap_or_default(),
        ]);
    }
    let listed = doc.deliveries.iter().filter(|one| one.state == "waiting").count() as u64;
    if doc.waiting > listed {
        output::talk(&format!("{} deliveries wait; the oldest {listed} are listed", doc.waiting));
    }
    table.render()
}

/// Sends notifications again that were given up.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster notify retry")]
pub struct Retry {
    /// IDs of deliveries. Default: all failed ones.
    #[arg(value_name = "ID")]
    ids: Vec<u64>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Retry {
    pub(super) async fn run(self, global: &Global) -> Done {
        let request_id = request_id(self.request_id.as_deref());
        let request = RetryDeliveriesRequest { request_id, user: user(), ids: self.ids };
        let mut client = Client::new(global)?;
        let json =
            client.change(async |api| api.notifications.retry_deliveries(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        let answer: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
        output::talk(&format!("deliveries that are queued again: {}", answer["changed"]));
        Ok(DONE)
    }
}

/// Prints the secret with which receivers verify the webhooks of a namespace.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster notify secret --namespace vision")]
pub struct Secret {
    /// Namespace of the jobs.
    #[arg(long, value_name = "NAME", default_value = "default")]
    namespace: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Secret {
    pub(super) async fn run(self, global: &Global) -> Done {
        let request = WebhookSecretRequest { namespace: self.namespace };
        view::print(
            global,
            self.output,
            async |api| api.notifications.get_webhook_secret(request.clone()).await,
            |doc: &WebhookSecretDoc| doc.secret.clone(),
        )
        .await
    }
}
