//! `muster store prune`: deletes old objects that no job needs.

use super::kinds;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::store_wait;
use muster_client::output::{self, OutputArgs};
use muster_documents::StorePruneDoc;
use muster_model::values::duration::Millis;
use muster_proto::api::PruneStoreRequest;

/// Deletes the logs, workdirs, outputs and checkpoints of old jobs from the object store.
///
/// Only data of jobs that ended before that time is deleted. Checkpoints stay while they are pinned or named, and
/// while `muster ps` lists their job.
/// `store.keep` of the members does the same once a day.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster store prune --older-than 90d --dry-run\n  muster store prune --older-than 90d"
)]
pub struct Args {
    /// Minimum age of what is deleted, as in `90d`; at least 14d.
    #[arg(long, value_name = "AGE")]
    older_than: Millis,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The age is too short, the store cannot be used, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = PruneStoreRequest { older_than_ms: self.older_than.0, dry_run: self.dry_run };
        let mut client = Client::new(global)?;
        let asked = client.document::<StorePruneDoc>(async |api| api.prune_store(request).await);
        let (json, doc) = store_wait::answer(asked).await?;
        if self.output.is_json() {
            output::document(&json)?;
        } else {
            output::talk(if doc.dry_run { "would be deleted:" } else { "deleted:" });
            output::data(&kinds(&doc.kinds))?;
        }

        Ok(DONE)
    }
}
