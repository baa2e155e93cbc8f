//! Gangs on idle workers, one after the other: the time until all ranks have their start instruction, the same
//! for a resume, and the time from a cancel until the job has ended.

use super::args::{HerdArgs, Part};
use super::fleet::{Fleet, until};
use super::members::{leadership, patiently};
use super::tasks::{Cue, HOLD};
use super::{LIMIT, REST, most};
use crate::client::{self, Api, Target};
use crate::report::{Recorder, say};
use anyhow::{Context, Result, bail};
use muster_proto::api::{Mutation, SubmitPart, WatchRequest};
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The results of all gangs. Times are in seconds.
#[derive(Default)]
struct Results {
    starts: Vec<f64>,
    resumes: Vec<f64>,
    ends: Vec<f64>,
    /// The part of the tally's harm that the resumes cause on purpose.
    planned_harm: u64,
}

/// Measures the gangs. The slowest one counts.
///
/// # Errors
/// A gang is rejected or does not end. Without `--gang-within`, also if it does not start or resume.
pub async fn measure(fleet: &Fleet, args: &HerdArgs, record: &mut Recorder) -> Result<()> {
    let tally = &fleet.tally;
    let harm = tally.harm();
    let mut results = Results::default();
    for _ in 0..args.gangs {
        run(fleet, args, &mut results).await?;
    }
    record.figure("gangs_started", results.starts.len() as f64, "gangs");
    if args.has(Part::Resume) {
        record.figure("gangs_resumed", results.resumes.len() as f64, "gangs");
    }
    if !results.starts.is_empty() {
        record.figure("gang_start", most(&results.starts), "s");
        record.figure("gang_start_bytes", tally.start_bytes.load(Relaxed) as f64, "bytes");
    }
    if !results.resumes.is_empty() {
        record.figure("gang_resume", most(&results.resumes), "s");
        record.figure("gang_resume_bytes", tally.resume_bytes.load(Relaxed) as f64, "bytes");
    }
    record.figure("gang_end", most(&results.ends), "s");
    record.figure("gang_losses", (tally.harm() - harm).saturating_sub(results.planned_harm) as f64, "ranks");
    record.note("gang: the slowest one, and the largest start instruction; resume: from the exit of rank 0");
    Ok(())
}

/// Starts a gang, lets it run for the time of the shortest lease, resumes it, and cancels it.
async fn run(fleet: &Fleet, args: &HerdArgs, results: &mut Results) -> Result<()> {
    let tally = &fleet.tally;
    let ranks = u64::from(args.gang);
    let limit = args.gang_within.map_or(LIMIT, |within| Duration::from_millis(within.0));
    let unheard = tally.unheard.load(Relaxed);
    let term = leadership(&fleet.target).await?.term;
    let began = Instant::now();
    let job = submit(fleet, args).await?;
    let left = limit.saturating_sub(began.elapsed());
    let mut reached = until("the start of all ranks", left, || (fleet.holds() >= ranks).then_some(())).await;
    if reached.is_ok() {
        results.starts.push(began.elapsed().as_secs_f64());
        say(&format!("gang of {ranks}: start {:.2} s", began.elapsed().as_secs_f64()));
        tokio::time::sleep(REST).await;
        if args.has(Part::Resume) {
            reached = resume(fleet, ranks, limit, results).await;
            tally.set_cue(Cue::Run);
        }
    }
    match reached.with_context(|| format!("{} of {ranks} ranks run", fleet.holds())) {
        Err(late) if args.gang_within.is_some() => say(&format!("gang of {ranks}: {late:#}")),
        other => other?,
    }
    let began = Instant::now();
    cancel(&fleet.target, job).await?;
    until("the end of all ranks", LIMIT, || (fleet.holds() == 0).then_some(())).await?;
    let end = began.elapsed().as_secs_f64();
    results.ends.push(end);
    let unheard = tally.unheard.load(Relaxed) - unheard;
    let elections = leadership(&fleet.target).await?.term.saturating_sub(term);
    say(&format!("gang of {ranks}: end {end:.2} s, {unheard} sessions timed out, {elections} elections"));
    Ok(())
}

async fn submit(fleet: &Fleet, args: &HerdArgs) -> Result<u64> {
    let mut task =
        json!({"run": HOLD, "workers": args.gang, "lease": fleet.lease, "resources": fleet.slot()});
    if args.has(Part::Resume) {
        task["checkpoint"] = json!({});
        task["retry"] = json!({"attempts": 2, "backoff": {"initial": "1ms"}});
    }
    let part = SubmitPart {
        request_id: client::request_id(),
        user: "bench".to_owned(),
        job: json!({"name": "gang", "tasks": {"t": task}}).to_string().into(),
        ..SubmitPart::default()
    };
    patiently(&fleet.target, async |mut api: Api| {
        let reply = api.submit(tokio_stream::iter([part.clone()])).await.context("the gang was rejected")?;
        anyhow::Ok(reply.into_inner().job)
    })
    .await
}

/// Each rank commits its part of a checkpoint. Then rank 0 fails, and all ranks start again.
async fn resume(fleet: &Fleet, ranks: u64, limit: Duration, results: &mut Results) -> Result<()> {
    let tally = &fleet.tally;
    tally.committed.store(0, Relaxed);
    tally.set_cue(Cue::Save);
    until("a commit of all ranks", limit, || (tally.committed.load(Relaxed) >= ranks).then_some(())).await?;
    let killed = tally.killed.load(Relaxed);
    tally.resumed.store(0, Relaxed);
    tally.set_cue(Cue::Fail);
    until("the exit of rank 0", limit, || (tally.cue() == Cue::Run).then_some(())).await?;
    let has_resumed = || tally.resumed.load(Relaxed) >= ranks && fleet.holds() >= ranks;
    let reached = until("the resume of all ranks", limit, || has_resumed().then_some(())).await;
    results.planned_harm += tally.resumed.load(Relaxed).min(ranks) + (tally.killed.load(Relaxed) - killed);
    reached?;
    let seconds = tally.micros().saturating_sub(tally.failed_at.load(Relaxed)) as f64 / 1e6;
    results.resumes.push(seconds);
    say(&format!("gang of {ranks}: resume {seconds:.2} s"));
    Ok(())
}

/// Cancels the job and waits for its end.
async fn cancel(target: &Target, job: u64) -> Result<()> {
    let asked = Mutation { target: job.to_string(), request_id: client::request_id(), ..Mutation::default() };
    patiently(target, async |api: Api| try_cancel(api, asked.clone(), job).await).await
}

async fn try_cancel(mut api: Api, asked: Mutation, job: u64) -> Result<()> {
    // A gang that has lost too many attempts has already ended.
    if let Err(status) = api.cancel(asked).await
        && status.code() != tonic::Code::FailedPrecondition
    {
        bail!("cannot cancel: {status}");
    }
    let mut events = api.watch(WatchRequest { job }).await.context("cannot watch")?.into_inner();
    while let Some(event) = events.message().await.context("the watch was interrupted")? {
        if event.terminal {
            return Ok(());
        }
    }
    bail!("the watch of job {job} ended before the job did")
}
