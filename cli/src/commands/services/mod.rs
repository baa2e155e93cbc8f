//! `muster service`: services, their replicas and rollouts. A job file deploys them.

mod change;
mod endpoints;
mod list;
mod logs;
mod rollout;
pub mod routing;
mod show;

use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_name::service_of;
use muster_client::jobs::job_page::fetch;
use muster_client::output::visible::visible;
use muster_client::services::stuck::get;
use muster_client::{Client, output};
use muster_documents::services::service::{ServiceDoc, ServicesDoc};
use muster_documents::{JobDoc, QueuesDoc};
use muster_proto::api::{JobPageRequest, ListRequest, ListServicesRequest};

/// Shows, scales and rolls back services. A task with `service` in a job file deploys one.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster service list")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    List(list::Args),
    Show(show::Args),
    Scale(change::Scale),
    Rollout(rollout::RollOut),
    Rollback(rollout::RollBack),
    Logs(logs::Args),
    Delete(change::Delete),
    Endpoints(endpoints::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            Verb::List(args) => args.run(global).await,
            Verb::Show(args) => args.run(global).await,
            Verb::Scale(args) => args.run(global).await,
            Verb::Rollout(args) => args.run(global).await,
            Verb::Rollback(args) => args.run(global).await,
            Verb::Logs(args) => args.run(global).await,
            Verb::Delete(args) => args.run(global).await,
            Verb::Endpoints(args) => args.run(global).await,
        }
    }
}

/// The service that a verb is about.
#[derive(Debug, clap::Args)]
struct Named {
    /// Name of the service.
    #[arg(value_name = "NAME")]
    name: String,
    /// Its namespace [default: the only one that has this name].
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

impl Named {
    /// The name and the namespace, as calls have them.
    fn fields(&self) -> (String, String) {
        (self.name.clone(), self.namespace.clone().unwrap_or_default())
    }
}

fn warn(doc: &ServiceDoc) {
    doc.warnings.iter().for_each(|warning| output::talk(&format!("warning: {}", visible(warning))));
}

/// Warns of the ranges of `muster service scale` that a new job ends. `names`: the services that it deploys.
///
/// # Errors
/// The services, the job or the queues cannot be read.
pub async fn warn_of_ranges(client: &mut Client, job: u64, names: &[String]) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let request = ListServicesRequest::default();
    let (_, ServicesDoc { mut services, .. }) =
        client.document::<ServicesDoc>(async |api| api.services.list(request.clone()).await).await?;
    services.retain(|doc| doc.scaled_by_hand && names.contains(&doc.name));
    if services.is_empty() {
        return Ok(());
    }
    // Other namespaces can have services with the same names.
    let asked = JobPageRequest { id: job.to_string(), limit: 1, ..JobPageRequest::default() };
    let queue = fetch(client, &asked).await?.job.queue;
    let (_, all) = client.document::<QueuesDoc>(async |api| api.list_queues(ListRequest {}).await).await?;
    services.retain(|doc| all.queues.iter().any(|it| it.name == queue && it.namespace == doc.namespace));
    for warning in services.iter().filter_map(ServiceDoc::range_warning) {
        output::talk(&format!("warning: {}", visible(&warning)));
    }
    Ok(())
}

/// Tells how to reach the services that a job has deployed. The job has ended, whether this can be read or
/// not.
pub async fn tell_deployed(client: &mut Client, job: u64) {
    let request = ListServicesRequest { job: Some(job), ..ListServicesRequest::default() };
    let listed = client.document::<ServicesDoc>(async |api| api.services.list(request.clone()).await).await;
    for doc in listed.map(|(_, all)| all.services).unwrap_or_default() {
        // The cause of the job's failure was printed before.
        let summary =
            if doc.state == "failing" && doc.revision.is_none() { "no revision runs" } else { &doc.summary };
        output::talk(&format!("service {}: {}", doc.name, visible(summary)));
        if let Some(evidence) = doc.evidence() {
            output::talk(&evidence);
        }
        if let (Some(url), Some(_)) = (doc.urls.first(), doc.revision) {
            let place = if doc.state == "stopped" { "its address is" } else { "it answers at" };
            output::talk(&format!("{place} {url}"));
        }
        if doc.needs_key && doc.revision.is_some() {
            output::talk(&doc.key_advice());
        }
        warn(&doc);
        if let Some(failure) = &doc.last_failure
            && let Ok((_, details)) = get(client, (doc.name.clone(), doc.namespace.clone())).await
            && details.revisions.iter().any(|it| it.job == job && it.revision == failure.revision)
        {
            output::talk(&format!(
                "hint: `{}` prints the output of the replica that has failed",
                failure.logs
            ));
        }
    }
}

/// What follows the cancel of a job, if it is a replica of a service.
#[must_use]
pub fn replacement_note(job: &JobDoc) -> Option<String> {
    let name = service_of(&job.name, &job.labels)?;
    Some(format!(
        "job {} is a replica of service {name}, which replaces it\nhint: `muster service scale {name} N` changes \
         the number of replicas, and `muster service delete {name}` ends the service",
        job.id
    ))
}
