//! Time from the loss of workers until their tasks run elsewhere. The machines of many workers
//! disappear at the same time, each with its own task. No connection is closed, so the cluster
//! notices only by the expired leases. The time ends with the start of the next attempt on another
//! worker.

use super::fleet::{Fleet, until};
use super::tasks::HOLD;
use super::worker::Mode;
use crate::client::{self, Api};
use crate::report::say;
use anyhow::{Context, Result, ensure};
use muster_model::ids::JobId;
use muster_proto::api::Mutation;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Time limit for every state, far above all targets.
const LIMIT: Duration = Duration::from_secs(60);

/// An array whose indices occupy their slots.
#[must_use]
pub fn holding(fleet: &Fleet, count: usize) -> String {
    let range = format!("0-{}", count.saturating_sub(1));
    let task = json!({"run": HOLD, "array": range, "lease": fleet.lease, "resources": fleet.slot()});
    json!({"name": "hold", "tasks": {"t": task}}).to_string()
}

/// Loses `lost` workers in each round until there are `samples` results. Returns seconds, sorted.
///
/// # Errors
/// A task is not started again.
pub async fn measure(fleet: &Fleet, api: &mut Api, samples: usize, lost: usize) -> Result<Vec<f64>> {
    let mut seconds = Vec::new();
    while seconds.len() < samples {
        let round = round(fleet, api, lost).await?;
        say(&format!(
            "{} workers of {} lost: tasks started elsewhere after {:.1} to {:.1} s",
            lost,
            fleet.workers.len(),
            round.iter().copied().fold(f64::MAX, f64::min),
            round.iter().copied().fold(0.0, f64::max)
        ));
        seconds.extend(round);
    }
    seconds.sort_by(f64::total_cmp);
    Ok(seconds)
}

async fn round(fleet: &Fleet, api: &mut Api, lost: usize) -> Result<Vec<f64>> {
    // 1. Let each of the workers run its own task.
    let before = fleet.holds();
    let job = client::submit(api, &holding(fleet, lost), false).await?.job;
    let id = JobId(job);
    let first = until("every task running", LIMIT, || {
        let launches = fleet.tally.launches(id);
        (launches.len() == lost).then_some(launches)
    })
    .await?;
    let victims: BTreeSet<usize> = first.iter().map(|(launch, _)| launch.worker).collect();
    ensure!(victims.len() == lost, "{lost} tasks run on {} workers", victims.len());
    let victims: Vec<usize> = victims.into_iter().collect();
    // 2. Remove their machines.
    let gone = Instant::now();
    fleet.set(&victims, Mode::Gone);
    let next = until("every task started elsewhere", LIMIT + Duration::from_millis(fleet.lease.0), || {
        let mut launches = fleet.tally.launches(id);
        launches.retain(|(launch, _)| launch.number > 1);
        (launches.len() >= lost).then_some(launches)
    })
    .await?;
    ensure!(
        next.iter().all(|(launch, _)| !victims.contains(&launch.worker)),
        "a task was started again on the lost worker"
    );
    let seconds = next.iter().map(|(_, at)| at.duration_since(gone).as_secs_f64()).collect();
    // 3. Restore the fleet: cancel the job, and let the machines return under new names.
    let cancel =
        Mutation { target: job.to_string(), request_id: client::request_id(), ..Mutation::default() };
    api.cancel(cancel).await.context("cannot cancel")?;
    until("every task ended", LIMIT, || (fleet.holds() <= before).then_some(())).await?;
    let back = fleet.tally.micros();
    fleet.set(&victims, Mode::Run);
    let is_victim = |number: usize| victims.binary_search(&number).is_ok();
    fleet
        .until_all("the reconnection of the worker", LIMIT, |worker| {
            !is_victim(worker.number) || worker.is_back(back)
        })
        .await?;
    Ok(seconds)
}
