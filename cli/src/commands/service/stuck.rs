//! Says why a deployment does not go on, while a command waits for its job.

use super::get;
use crate::args::Global;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{self, visible::visible};
use muster_core::api_types::service::{ServiceDetailsDoc, ServicesDoc};
use muster_proto::api::ListServicesRequest;
use std::time::Duration;

/// Time between two looks. It grows to the second value while the job has no rollout, as most jobs never do.
const LOOK: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));

/// Prints each cause that two looks in a row have found.
///
/// # Errors
/// It ends only if the services cannot be read.
pub async fn tell(global: &Global, job: u64) -> Result<(), Failure> {
    tokio::time::sleep(LOOK.0).await;
    let (mut client, task, mut pause) = (Client::new(global)?, format!("{job}."), LOOK.0);
    let request = ListServicesRequest { job: Some(job), ..ListServicesRequest::default() };
    let (mut seen, mut said): (Vec<String>, Vec<String>) = (Vec::new(), Vec::new());
    loop {
        let (_, all) =
            client.document::<ServicesDoc>(async |api| api.services.list(request.clone()).await).await?;
        let mut found = Vec::new();
        pause = (pause + pause / 2).min(LOOK.1);
        for doc in all.services {
            if doc.rollout.and_then(|rollout| rollout.task).is_some_and(|it| it.starts_with(&task)) {
                pause = LOOK.0;
                found.extend(cause(&get(&mut client, (doc.name, doc.namespace)).await?.1));
            }
        }
        said.retain(|line| found.contains(line));
        for line in &found {
            if seen.contains(line) && !said.contains(line) {
                output::talk(&visible(line));
                said.push(line.clone());
            }
        }
        seen = found;
        tokio::time::sleep(pause).await;
    }
}

/// For each service whose replicas cannot leave these workers, because a replacement has no room: a sentence
/// that says so, and the reason of the scheduler.
///
/// # Errors
/// The services cannot be read.
pub async fn without_room(client: &mut Client, workers: &[String]) -> Result<Vec<(String, String)>, Failure> {
    let request = ListServicesRequest::default();
    let (_, all) =
        client.document::<ServicesDoc>(async |api| api.services.list(request.clone()).await).await?;
    let mut found = Vec::new();
    for doc in all.services.into_iter().filter(|doc| doc.ready > 0) {
        let (_, ServiceDetailsDoc { service, replicas, .. }) = get(client, (doc.name, doc.namespace)).await?;
        let mut leaving = replicas.iter().filter(|it| it.leaving).filter_map(|it| it.worker.as_ref());
        if let Some(worker) = leaving.find(|worker| workers.contains(worker))
            && let Some(waiting) = replicas.iter().find(|it| it.state == "waiting")
        {
            let what =
                format!("service {} stays on {worker}, because a replacement has no room", service.name);
            found.push((what, waiting.detail.clone().unwrap_or_default()));
        }
    }
    Ok(found)
}

/// What the rollout waits for, if that is more than time.
fn cause(details: &ServiceDetailsDoc) -> Option<String> {
    let (name, rollout) = (&details.service.name, details.service.rollout.as_ref()?);
    let mut new = details.replicas.iter().filter(|it| it.revision == rollout.to && !it.leaving);
    let of_replica = new.find_map(|it| {
        let detail = it.detail.as_deref().filter(|detail| !detail.is_empty())?;
        Some(format!("replica {} is {}: {detail}", it.job, it.state))
    });
    let of_canary = || rollout.missing_requests().map(|waits| format!("the {} {waits}", rollout.phase));
    Some(format!("service {name}: {}", of_replica.or_else(of_canary)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_core::api_types::service::{ServiceCanaryDoc, ServiceReplicaDoc, ServiceRolloutDoc};

    #[test]
    fn stuck_deployment_names_its_replica_or_the_missing_requests() {
        let canary = Some(ServiceCanaryDoc { min_requests: 20, ..Default::default() });
        let mut details = ServiceDetailsDoc::default();
        details.service.name = "m".into();
        assert_eq!(cause(&details), None);
        details.service.rollout =
            Some(ServiceRolloutDoc { phase: "canary".into(), canary, ..Default::default() });
        assert_eq!(cause(&details).as_deref(), Some("service m: the canary waits for requests: 0 of 20"));
        let (state, detail) = ("starting".into(), Some("GET /up answered 404".into()));
        details.replicas.push(ServiceReplicaDoc { job: 7, state, detail, ..Default::default() });
        assert_eq!(
            cause(&details).as_deref(),
            Some("service m: replica 7 is starting: GET /up answered 404")
        );
    }
}
