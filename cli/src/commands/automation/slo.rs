//! `muster slo list`, `set` and `delete`.

use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user, view};
use muster_documents::SlosDoc;
use muster_job_file::{FreshnessFile, SloFile};
use muster_model::values::duration::Millis;
use muster_proto::api::{ListRequest, SetSloRequest};

/// Shows how jobs and queues meet their service levels, and sets those of queues.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster slo list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    List(List),
    Set(Box<Set>),
    Delete(Delete),
}

/// Lists the objectives. BURN is the used part of the allowed misses or age.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster slo list")]
struct List {
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of a change.
#[derive(Debug, clap::Args)]
struct Change {
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Replaces the objectives of a queue. A job has its objectives in `slo:` of its file.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster slo set --queue research --queue-wait 10m --target 95%")]
struct Set {
    /// The queue. The jobs of the queues below it count too.
    #[arg(long, value_name = "QUEUE")]
    queue: String,
    /// Longest time from the submission of a job to its start.
    #[arg(long, value_name = "TIME")]
    queue_wait: Option<Millis>,
    /// Longest time from the start of a job to its end.
    #[arg(long, value_name = "TIME")]
    duration: Option<Millis>,
    /// Part of the jobs that have to meet these times. Default: 100%.
    #[arg(long, value_name = "PERCENT")]
    target: Option<String>,
    /// Part of the jobs that have to succeed, such as 95%.
    #[arg(long, value_name = "PERCENT")]
    success_rate: Option<String>,
    /// Greatest age of the newest version of a collection, as in models/digits=26h.
    #[arg(long, value_name = "COLLECTION=TIME", value_parser = freshness)]
    freshness: Option<FreshnessFile>,
    /// How long a job counts. Default: 7d.
    #[arg(long, value_name = "TIME")]
    window: Option<Millis>,
    #[command(flatten)]
    change: Change,
}

/// Deletes the service level of a queue or a job.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster slo delete --job nightly")]
struct Delete {
    /// The queue.
    #[arg(long, value_name = "QUEUE", required_unless_present = "job", conflicts_with_all = ["job", "namespace"])]
    queue: Option<String>,
    /// Name of the job.
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// Namespace of the job. Default: default.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    change: Change,
}

fn freshness(text: &str) -> Result<FreshnessFile, String> {
    let (collection, within) =
        text.split_once('=').ok_or("write COLLECTION=TIME, as in models/digits=26h")?;
    let within = Millis::parse(within).map_err(|error| error.to_string())?;
    Ok(FreshnessFile { collection: collection.to_owned(), within })
}

impl Args {
    /// # Errors
    /// The objectives are invalid, the caller lacks a role, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (change, request) = match self.verb {
            Verb::List(List { output }) => {
                return view::print(
                    global,
                    output,
                    async |api| api.notifications.list_slos(ListRequest {}).await,
                    table,
                )
                .await;
            }
            Verb::Set(set) => {
                let Set { queue, queue_wait, duration, target, success_rate, freshness, window, change } =
                    *set;
                let file = SloFile { queue_wait, duration, target, success_rate, freshness, window };
                let slo = Some(serde_json::json!(file).to_string());
                (change, SetSloRequest { queue, slo, ..SetSloRequest::default() })
            }
            Verb::Delete(Delete { queue, job, namespace, change }) => {
                let (queue, namespace) = (queue.unwrap_or_default(), namespace.unwrap_or_default());
                (change, SetSloRequest { queue, job, namespace, ..SetSloRequest::default() })
            }
        };
        let request =
            SetSloRequest { request_id: request_id(change.request_id.as_deref()), user: user(), ..request };
        let mut client = Client::new(global)?;
        let json = client.change(async |api| api.notifications.set_slo(request.clone()).await).await?.json;
        if change.output.is_json() {
            output::document(&json)?;
        }
        let done = if request.slo.is_some() { "set" } else { "deleted" };
        output::talk(&format!("{}: the service level is {done}", request.job.unwrap_or(request.queue)));
        Ok(DONE)
    }
}

fn table(doc: &SlosDoc) -> String {
    let mut table = Table::new(&["FOR", "=NAMESPACE", "~OBJECTIVE", "*STATE", ">BURN", "~DETAIL"]);
    for one in &doc.objectives {
        table.row([
            format!("{} {}", one.scope, one.name),
            one.namespace.clone(),
            one.goal.clone(),
            one.state.clone(),
            one.burn.map_or_else(|| "-".to_owned(), |burn| format!("{:.0}%", burn * 100.0)),
            one.detail.clone(),
        ]);
    }
    table.render()
}
