//! `muster release ID…`: ends a hold.

use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::jobs::job_name::resolve_for_change;
use muster_client::jobs::mutate::{MutateArgs, Verb, mutate, target};
use muster_client::{Client, output};
use muster_documents::ExplainDoc;
use muster_proto::api::GetRequest;
use std::collections::BTreeMap;

/// Up to this number of jobs, a hold of the whole job is reported.
const JOBS_MAX: usize = 10;

/// Releases held jobs, tasks or indices, so that they can start.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster release 42")]
pub struct Args {
    #[command(flatten)]
    mutate: MutateArgs,
}

impl Args {
    /// # Errors
    /// As for [`mutate`].
    pub async fn run(mut self, global: &Global) -> Done {
        // The code below needs the numbers of the jobs.
        resolve_for_change(global, &mut self.mutate.ids, Verb::Release).await?;
        let parts: BTreeMap<u64, String> = self
            .mutate
            .ids
            .iter()
            .filter_map(|id| {
                target(id).ok().filter(|name| name.task.is_some()).map(|name| (name.job, id.clone()))
            })
            .collect();
        let done = mutate(self.mutate, global, Verb::Release).await?;
        if parts.is_empty() || parts.len() > JOBS_MAX {
            return Ok(done);
        }
        let mut client = Client::new(global)?;
        for (job, id) in parts {
            let ask = GetRequest { id };
            let found = client.document::<ExplainDoc>(async |api| api.explain(ask.clone()).await).await;
            // A part of a job waits as long as the whole job is on hold.
            let release = format!("muster release {job}");
            if found.is_ok_and(|(_, doc)| doc.smallest_change.as_deref() == Some(release.as_str())) {
                output::talk(&format!("hint: the whole job is on hold; `{release}` releases it"));
            }
        }
        Ok(done)
    }
}
