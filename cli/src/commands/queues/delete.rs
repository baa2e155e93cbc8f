//! `muster queue delete NAME`: removes the settings of a queue.

use super::effect;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, parse, request_id};
use muster_documents::QueueChangeDoc;
use muster_proto::api::DeleteQueueRequest;

/// Deletes a queue with its settings. It must have no unfinished jobs and no queues below it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster queue delete research")]
pub struct Args {
    /// Name of the queue.
    #[arg(value_name = "QUEUE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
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
    /// The queue has no settings or is in use, the caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = DeleteQueueRequest {
            request_id: request_id(self.request_id.as_deref()),
            queue: self.queue.clone(),
            dry_run: self.dry_run,
        };
        let mut client = Client::new(global)?;
        let json = client.change(async |api| api.queues.delete(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        output::talk(&effect(&parse::<QueueChangeDoc>(&json)?, "it is deleted"));
        Ok(DONE)
    }
}
