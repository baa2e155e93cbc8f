//! Fetches the list of current faults.

use crate::Client;
use crate::failure::Failure;
use crate::output::time;
use crate::pages::{self, Trust};
use muster_calls::cluster::ListFaults;
use muster_documents::ClusterDoc;
use muster_documents::faults::{ClusterFaultDoc, ClusterFaultsDoc, FaultKind, WorkerFaults};
use muster_model::compat::version::understood_by;

/// The first cluster version whose members have the list.
const LISTED_FROM: u32 = 5;

/// What is wrong now. `cluster` is the status that a member has just sent.
///
/// # Errors
/// As for [`Client::ask_trusting`].
pub async fn fetch(
    client: &mut Client,
    cluster: &ClusterDoc,
    trust: Trust,
) -> Result<ClusterFaultsDoc, Failure> {
    // An older member denies an unknown call to most users, and would audit each try.
    if understood_by(&cluster.version).0 >= LISTED_FROM {
        match client.ask_trusting(ListFaults {}, trust).await {
            // During an upgrade, another member can answer.
            Err(failure) if failure.code == "UNSUPPORTED" || failure.code == "FORBIDDEN" => {}
            answer => return answer.map(|(_, faults)| faults),
        }
    }
    from_documents(client, cluster, trust).await
}

/// A member of 0.4.0 has no list, so the client applies the same rules to its documents.
async fn from_documents(
    client: &mut Client,
    cluster: &ClusterDoc,
    trust: Trust,
) -> Result<ClusterFaultsDoc, Failure> {
    let workers = pages::brief_workers(client, trust).await?.workers;
    let mut of_workers = WorkerFaults::default();
    of_workers.include(&workers, time::now_ms());
    let mut all = cluster.faults();
    all.extend(of_workers.finish());
    for &job in &cluster.stalled_jobs {
        all.push(ClusterFaultDoc::of_job(FaultKind::Stall, job, "is stalled"));
    }
    Ok(ClusterFaultsDoc::of(all))
}
