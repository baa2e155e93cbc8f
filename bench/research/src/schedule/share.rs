//! `muster bench share`: the shares of three busy queues with the weights 1, 2 and 4, and the time
//! until a queue has its quota back.

use super::cluster::Cluster;
use super::workload::{Job, Setup, worker};
use crate::chance::Chance;
use anyhow::{Context, Result};
use muster_bench::Recorder;
use muster_model::jobs::job_spec::StopSpec;
use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueSetting};
use std::time::Instant;

const WEIGHTS: [u32; 3] = [1, 2, 4];
/// Workers of 8 GPUs.
const WORKERS: u64 = 14;
const HOUR_MS: u64 = 3_600_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench share --hours 48")]
pub struct ShareArgs {
    /// Hours of virtual time.
    #[arg(long, value_name = "N", default_value_t = 48, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    hours: u64,
}

/// # Errors
/// The queue does not get its quota back.
pub fn run(args: &ShareArgs, seed: u64, record: &mut Recorder) -> Result<()> {
    let (shares, gpu_use) = shares(args.hours, seed)?;
    for (weight, share) in WEIGHTS.into_iter().zip(&shares) {
        record.figure(format!("share_of_weight_{weight}"), share * 100.0, "%");
    }
    record.figure("share_error", error(&shares) * 100.0, "%");
    record.note(format!("attempts that have ended used {:.1} % of the GPU time", gpu_use * 100.0));
    let (wait_ms, decided_ms) = reclaim()?;
    record.figure("reclaim", wait_ms as f64 / 1e3, "s");
    record.figure("reclaim_decisions", decided_ms, "ms");
    Ok(())
}

fn setup(queues: Vec<(String, Vec<QueueSetting>)>) -> Setup {
    let workers = (0..WORKERS).map(|number| worker(&format!("w{number}"), "A100", 8)).collect();
    Setup { workers, queues, stop_ms: StopSpec::default().grace_ms, ..Setup::default() }
}

/// The largest deviation of a share from that of its weight, as a part of the latter.
fn error(shares: &[f64]) -> f64 {
    let all = f64::from(WEIGHTS.iter().sum::<u32>());
    let errors = WEIGHTS.into_iter().zip(shares).map(|(weight, share)| share * all / f64::from(weight) - 1.0);
    errors.map(f64::abs).fold(0.0, f64::max)
}

/// The part of the used GPU time of each queue, and the use of the GPUs. Each queue alone has work
/// for the whole time, in jobs of 10 to 50 minutes.
fn shares(hours: u64, seed: u64) -> Result<(Vec<f64>, f64)> {
    let mut chance = Chance(seed);
    let name = |weight: u32| format!("weight-{weight}");
    let mut jobs = Vec::new();
    for _ in 0..WORKERS * 8 * hours * 2 {
        for weight in WEIGHTS {
            let work_ms = 600_000 + chance.below(2_400_000) as u64;
            jobs.push(Job { queue: name(weight), ..Job::new(0, 1, work_ms) });
        }
    }
    let queues = WEIGHTS.map(|weight| (name(weight), vec![QueueSetting::Weight(weight)]));
    let mut cluster = Cluster::new(setup(queues.to_vec()), jobs)?;
    cluster.run_until(|now, _| now >= hours * HOUR_MS)?;
    let mut held = [0.0; WEIGHTS.len()];
    for (number, job) in cluster.records.iter().enumerate() {
        held[number % WEIGHTS.len()] += job.held_gpu_ms as f64;
    }
    let all: f64 = held.iter().sum();
    Ok((held.iter().map(|own| own / all).collect(), cluster.gpu_use()))
}

/// A job of 8 GPUs within the quota of its queue, while others use all GPUs and need their whole
/// grace period to stop. Returns its wait in virtual time, and the real time of all steps, ms.
fn reclaim() -> Result<(u64, f64)> {
    let queues = vec![
        (ALL_QUEUES.to_owned(), vec![QueueSetting::Preemption(Some(true))]),
        ("owner".to_owned(), vec![QueueSetting::Nominal(Counted::Gpus, Some(8_000))]),
    ];
    let mut jobs = vec![Job { queue: "owner".to_owned(), ..Job::new(HOUR_MS, 8, HOUR_MS) }];
    jobs.extend((0..WORKERS * 16).map(|_| Job::new(0, 1, 100 * HOUR_MS)));
    let mut cluster = Cluster::new(setup(queues), jobs)?;
    cluster.run_until(|_, all| all[1].wait_ms.is_some())?;
    let started = Instant::now();
    cluster.run_until(|_, all| all[0].wait_ms.is_some())?;
    let wait_ms = cluster.records[0].wait_ms.context("the queue did not get its quota back")?;
    Ok((wait_ms, started.elapsed().as_secs_f64() * 1e3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_of_busy_queues_follows_their_weights() {
        let (shares, _) = shares(8, 1).expect("a run");
        assert!(error(&shares) < 0.1, "{shares:?}");
    }

    #[test]
    fn share_is_reclaimed_within_the_grace_period() {
        assert_eq!(reclaim().expect("a run").0, StopSpec::default().grace_ms);
    }
}
