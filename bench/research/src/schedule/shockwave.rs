//! `muster bench shockwave`: the 120 jobs of Shockwave (NSDI'23) on 32 GPUs, in a queue with time
//! slices. Jobs state noisy estimates of their run times, or none.

use super::cluster::Cluster;
use super::table::read;
use super::workload::{Job, Setup, sliced_queue, worker};
use crate::chance::Chance;
use crate::seeds::seeds;
use anyhow::{Context, Result, ensure};
use muster_bench::Recorder;
use muster_model::queues::queue_order::QueueOrder;
use std::path::{Path, PathBuf};

const GPUS: u64 = 32;
/// The length of a round in the paper, and the time that each start costs there, ms.
const SLICE_MS: u64 = 120_000;
const START_MS: u64 = 20_000;
/// Additional time of each restart in the figures `restarts_…`, ms.
const MOVE_MS: u64 = 30_000;
/// Standard deviation of the logarithm of an estimate.
const SIGMA: f64 = 0.6;
/// Names and units of the four results.
const FIGURES: [(&str, &str); 4] =
    [("makespan", "s"), ("completion", "s"), ("worst_fairness", "ratio"), ("unfair", "%")];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench shockwave --traces ~/traces --seeds 0-9")]
pub struct ShockwaveArgs {
    /// Directory that holds `shockwave-120/`, the trace of github.com/uw-mad-dash/shockwave.
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
    /// First and last seed of the noise.
    #[arg(long, value_name = "FIRST-LAST", default_value = "0-9")]
    seeds: String,
}

/// # Errors
/// The trace is missing or invalid.
pub fn run(args: &ShockwaveArgs, record: &mut Recorder) -> Result<()> {
    let (jobs, seeds) = (jobs(&args.traces)?, seeds(&args.seeds)?);
    let noisy: Vec<Vec<Job>> = seeds.iter().map(|seed| estimated(&jobs, SIGMA, *seed)).collect();
    let rows = [
        ("noisy", QueueOrder::LeastRemaining, noisy.clone(), START_MS),
        ("restarts", QueueOrder::LeastRemaining, noisy, START_MS + MOVE_MS),
        ("exact", QueueOrder::LeastRemaining, vec![estimated(&jobs, 0.0, 0)], START_MS),
        ("unknown", QueueOrder::LeastRemaining, vec![jobs.clone()], START_MS),
        ("attained", QueueOrder::LeastAttained, vec![jobs], START_MS),
    ];
    for (row, order, runs, restart_ms) in rows {
        let results: Vec<[f64; 4]> =
            runs.iter().map(|jobs| replay(jobs, order, restart_ms)).collect::<Result<_>>()?;
        for (at, (name, unit)) in FIGURES.into_iter().enumerate() {
            let values = || results.iter().map(|result| result[at]);
            record.figure(format!("{row}_{name}"), values().sum::<f64>() / results.len() as f64, unit);
            if results.len() > 1 {
                let (least, most) = (values().fold(f64::MAX, f64::min), values().fold(0.0, f64::max));
                record.note(format!("{row}_{name}: {least:.2} to {most:.2} over {} seeds", results.len()));
            }
        }
    }
    Ok(())
}

fn jobs(dir: &Path) -> Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for row in read(dir, "shockwave-120", "jobs.csv")? {
        let (arrival_s, run_s) = (row.number("arrival_s")?, row.number("run_time_s")?);
        let gpus = row.number("gpus")? as u32;
        jobs.push(Job::saving((arrival_s * 1e3) as u64, gpus, (run_s * 1e3) as u64, SLICE_MS));
    }
    ensure!(!jobs.is_empty(), "shockwave-120/jobs.csv has no jobs");
    Ok(jobs)
}

/// The jobs with `expected`: their run time, multiplied by lognormal noise.
fn estimated(jobs: &[Job], sigma: f64, seed: u64) -> Vec<Job> {
    const STEPS: usize = 1 << 30;
    let mut chance = Chance(seed);
    let mut uniform = || (chance.below(STEPS) + 1) as f64 / STEPS as f64;
    let mut jobs = jobs.to_vec();
    for job in &mut jobs {
        let normal = (-2.0 * uniform().ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
        let expected_ms = (job.work_ms as f64 * (sigma * normal).exp()) as u64;
        job.common.process.expected_ms = Some(expected_ms);
    }
    jobs
}

/// The values of [`FIGURES`]. The trace has no machines, so all GPUs are on one worker.
fn replay(jobs: &[Job], order: QueueOrder, restart_ms: u64) -> Result<[f64; 4]> {
    let (workers, queues) = (vec![worker("all", "V100", GPUS)], sliced_queue(order, SLICE_MS));
    let setup = Setup { workers, queues, start_ms: START_MS, restart_ms, ..Setup::default() };
    let mut cluster = Cluster::new(setup, jobs.to_vec())?;
    cluster.run_until(|_, all| all.iter().all(|job| job.completion_ms.is_some()))?;
    let count = jobs.len() as f64;
    let (mut total_s, mut worst, mut unfair) = (0.0, 0.0_f64, 0.0);
    for (job, record) in jobs.iter().zip(&cluster.records) {
        let completion_ms = record.completion_ms.context("a job never ended")? as f64;
        // Finish-time fairness: the completion time over that with an equal part of the cluster.
        let fairness = completion_ms / (count / GPUS as f64 * job.work_ms as f64);
        total_s += completion_ms / 1e3;
        worst = worst.max(fairness);
        unfair += if fairness > 1.0 { 100.0 / count } else { 0.0 };
    }
    Ok([cluster.now as f64 / 1e3, total_s / count, worst, unfair])
}

#[cfg(test)]
mod tests {
    use super::super::table::for_test;
    use super::*;

    #[test]
    fn shockwave_jobs_end_sooner_with_estimates_than_by_age() {
        let Some(dir) = for_test("shockwave-120") else { return };
        let jobs = estimated(&jobs(&dir).expect("the trace"), SIGMA, 0);
        let [_, by_age, ..] = replay(&jobs, QueueOrder::Age, START_MS).expect("a replay");
        let [makespan, sliced, ..] = replay(&jobs, QueueOrder::LeastRemaining, START_MS).expect("a replay");
        assert!(sliced < by_age, "{sliced} s, and {by_age} s by age");
        assert!(makespan >= 20_506.0, "{makespan} s is less than the longest job needs");
    }
}
