//! `muster quota`: the quotas of all queues in one table, and short forms of `muster queue set`.

use super::show::amount;
use super::{effect, unknown};
use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, parse, request_id, view};
use muster_documents::{QueueChangeDoc, QueueDoc, QueuesDoc};
use muster_proto::api::{ListRequest, SetQueueRequest};

/// Shows and changes the quotas of queues.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster quota list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Lists the quotas of all queues, with what they use.
    ///
    /// MAX is the quota and what the queue may borrow. LENDS is the part that others may use meanwhile.
    #[command(after_help = "Example:\n  muster quota list")]
    List {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Sets quotas of a queue, and creates it if it does not exist.
    #[command(after_help = "Example:\n  muster quota set research gpus=8 --borrow gpus=4")]
    Set {
        #[command(flatten)]
        change: Change,
        /// What the queue can always get back from others, as in `gpus=8`, `H100=4` or `memory=1TiB`.
        #[arg(value_name = "AMOUNT", value_delimiter = ',', required_unless_present_any = ["borrow", "lend"])]
        amounts: Vec<String>,
        /// Resources that it may use in addition while others do not. Default: no limit.
        #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
        borrow: Vec<String>,
        /// Part of the quota that others may use while the queue does not. Default: all of it.
        #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
        lend: Vec<String>,
    },
    /// Removes quotas of a queue, with their limits for borrowing and lending.
    #[command(after_help = "Example:\n  muster quota delete research gpus")]
    Delete {
        #[command(flatten)]
        change: Change,
        /// `cpus`, `memory`, `gpus` or a GPU model.
        #[arg(value_name = "RESOURCE", value_delimiter = ',', required = true)]
        resources: Vec<String>,
    },
}

/// Arguments of a change.
#[derive(Debug, clap::Args)]
struct Change {
    /// Name of the queue.
    #[arg(value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Only show the effect on running tasks.
    #[arg(long)]
    dry_run: bool,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// An amount is invalid or below what runs, the caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let none = SetQueueRequest::default();
        match self.verb {
            Verb::List { output } => {
                let text = |doc: &QueuesDoc| table(&doc.queues);
                view::print(global, output, async |api| api.list_queues(ListRequest {}).await, text).await
            }
            Verb::Set { change, amounts, borrow, lend } => {
                change.send(global, SetQueueRequest { quota: amounts, borrow, lend, ..none }).await
            }
            Verb::Delete { change, resources } => {
                if let Some((resource, _)) = resources.iter().find_map(|text| text.split_once('=')) {
                    let queue = &change.queue;
                    let hint = format!(
                        "`muster quota delete {queue} {resource}` removes the whole quota; `muster quota set` \
                         changes it"
                    );
                    return Err(
                        Failure::usage("a quota is deleted by its resource, without an amount").hint(hint)
                    );
                }
                let quota = resources.iter().map(|resource| format!("{resource}=none")).collect();
                change.send(global, SetQueueRequest { quota, ..none }).await
            }
        }
    }
}

impl Change {
    async fn send(self, global: &Global, amounts: SetQueueRequest) -> Done {
        let request_id = request_id(self.request_id.as_deref());
        let request = SetQueueRequest { request_id, queue: self.queue, dry_run: self.dry_run, ..amounts };
        let mut client = Client::new(global)?;
        let warning = unknown::warning(&mut client, Some(request.queue.as_str())).await?;
        let json = client.change(async |api| api.queues.set(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(&effect(&parse::<QueueChangeDoc>(&json)?, "its quotas are changed"));
        if let Some(warning) = warning {
            output::talk(&warning);
        }
        Ok(DONE)
    }
}

fn table(queues: &[QueueDoc]) -> String {
    let mut table = Table::new(&["QUEUE", "RESOURCE", ">USED", ">QUOTA", ">MAX", ">LENDS", ">EACH USER"]);
    for queue in queues {
        for limit in &queue.limits {
            let amounts = [Some(limit.in_use), Some(limit.quota), limit.max, limit.lend, limit.user_max];
            let amounts =
                amounts.map(|value| value.map_or_else(|| "-".to_owned(), |value| amount(limit, value)));
            table.row([queue.name.clone(), limit.resource.clone()].into_iter().chain(amounts));
        }
    }
    table.render()
}
