//! One gang on idle workers: the time until all ranks have their start instruction, and from a cancel until
//! the job has ended.

use super::fleet::{Fleet, until};
use super::tasks::HOLD;
use super::{LIMIT, REST};
use crate::client::{self, Api};
use crate::report::{Recorder, say};
use anyhow::{Context, Result, bail};
use muster_proto::api::{Mutation, WatchRequest};
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Starts a gang, lets it run for the time of a lease, and cancels it.
///
/// # Errors
/// The gang is rejected, or does not start or end.
pub async fn measure(fleet: &Fleet, api: &mut Api, ranks: u32, record: &mut Recorder) -> Result<()> {
    let task = json!({"run": HOLD, "workers": ranks, "lease": "10s", "resources": fleet.slot()});
    let file = json!({"name": "gang", "tasks": {"t": task}});
    let (harm, unheard, began) = (fleet.tally.harm(), fleet.tally.unheard.load(Relaxed), Instant::now());
    let job = client::submit(api, &file.to_string(), false).await?.job;
    until("the start of all ranks", LIMIT, || (fleet.holds() >= u64::from(ranks)).then_some(()))
        .await
        .with_context(|| {
            format!("{} ranks run, and {} were lost", fleet.holds(), fleet.tally.harm() - harm)
        })?;
    let start = began.elapsed().as_secs_f64();
    record.figure("gang_start", start, "s");
    tokio::time::sleep(REST).await;
    let began = Instant::now();
    tokio::time::timeout(LIMIT, cancel(api, job)).await.context("the gang has not ended")??;
    until("the end of all ranks", LIMIT, || (fleet.holds() == 0).then_some(())).await?;
    let (end, unheard) = (began.elapsed().as_secs_f64(), fleet.tally.unheard.load(Relaxed) - unheard);
    record.figure("gang_end", end, "s");
    record.figure("gang_losses", (fleet.tally.harm() - harm) as f64, "ranks");
    say(&format!("gang of {ranks}: start {start:.2} s, end {end:.2} s, {unheard} sessions timed out"));
    Ok(())
}

/// Cancels the job and waits for its end.
async fn cancel(api: &mut Api, job: u64) -> Result<()> {
    let cancel =
        Mutation { target: job.to_string(), request_id: client::request_id(), ..Mutation::default() };
    api.cancel(cancel).await.context("cannot cancel")?;
    let mut events = api.watch(WatchRequest { job }).await.context("cannot watch")?.into_inner();
    while let Some(event) = events.message().await.context("the watch was interrupted")? {
        if event.terminal {
            return Ok(());
        }
    }
    bail!("the watch of job {job} ended before the job did")
}
