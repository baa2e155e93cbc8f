//! `muster service logs`: the output of the replicas of a service.

use super::Named;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::logs::follow::{Printer, follow};
use muster_client::services::stuck::get;
use muster_client::{Client, output};
use muster_documents::JobsDoc;
use muster_proto::api::{ListJobsRequest, LogsRequest};

/// Prints the output of the replicas of a service. If none runs, prints that of the last one.
///
/// Each replica is a job, so `muster logs ID` prints the output of a single one.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service logs digits --tail 20\n  muster service logs digits --revision 3 -f"
)]
pub(super) struct Args {
    #[command(flatten)]
    named: Named,
    /// Only the replicas of this revision.
    #[arg(long, value_name = "N")]
    revision: Option<u32>,
    /// Print new output as it is written, until the current replicas end.
    #[arg(long, short)]
    follow: bool,
    /// Only the last N lines of each stream of each replica.
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u64>,
}

impl Args {
    pub(super) async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let details = get(&mut client, self.named.fields()).await?.1;
        let replicas = details.replicas.iter().filter(|it| self.revision.is_none_or(|n| n == it.revision));
        let started = replicas.filter(|it| self.follow || it.worker.is_some());
        let mut jobs: Vec<u64> = started.map(|it| it.job).collect();
        if jobs.is_empty() {
            jobs.push(self.last_replica(&mut client, &details.service.name).await?);
        }
        if !self.follow {
            for job in jobs {
                self.print(global, job).await?;
            }
            return Ok(DONE);
        }
        futures::future::try_join_all(jobs.into_iter().map(|job| self.print(global, job))).await?;
        output::talk("these replicas have ended; repeat the command for those that replace them");
        Ok(DONE)
    }

    async fn print(&self, global: &Global, job: u64) -> Result<(), Failure> {
        output::talk(&format!("replica {job}:"));
        let request =
            LogsRequest { job, follow: self.follow, tail: self.tail, both: true, ..LogsRequest::default() };
        follow(&mut Client::new(global)?, request, &mut Printer::new(false, false)).await.map(drop)
    }

    /// The newest replica that has started.
    async fn last_replica(&self, client: &mut Client, name: &str) -> Result<u64, Failure> {
        let mut labels = vec![format!("service={name}")];
        labels.extend(self.revision.map(|revision| format!("revision={revision}")));
        let request = ListJobsRequest { labels, limit: 100, ..ListJobsRequest::default() };
        let (_, all) = client.document::<JobsDoc>(async |api| api.list_jobs(request.clone()).await).await?;
        all.jobs.iter().find(|job| job.started.is_some()).map(|job| job.id).ok_or_else(|| {
            let of = self.revision.map(|revision| format!("revision {revision} of ")).unwrap_or_default();
            Failure::new("NOT_FOUND", format!("no replica of {of}{name} has started"))
                .hint(format!("`muster service show {name}` shows its revisions, and why replicas wait"))
        })
    }
}
