//! `muster bench gavel`: mean completion time of the single-GPU jobs of Gavel (OSDI'20) on 36 V100,
//! 36 P100 and 36 K80, in a queue with the order `least_attained`. The scheduler knows the speed of
//! each job on each model, but no run time.

use super::cluster::Cluster;
use super::table::read;
use super::workload::{Job, Record, Setup, sliced_queue, worker};
use anyhow::{Context, Result, ensure};
use muster_bench::Recorder;
use muster_model::queues::queue_order::QueueOrder;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The models, and their columns in the table of throughputs.
const MODELS: [(&str, &str); 3] =
    [("V100", "v100_steps_per_s"), ("P100", "p100_steps_per_s"), ("K80", "k80_steps_per_s")];
/// The length of a round in the paper, ms.
const SLICE_MS: u64 = 360_000;
/// Time that each restart costs in the second figure, ms.
const MOVE_MS: u64 = 30_000;
/// The jobs that the paper measures.
const MEASURED: Range<usize> = 4_000..5_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench gavel --traces ~/traces --rate 5.6")]
pub struct GavelArgs {
    /// Directory that holds `gavel/`, the job streams of github.com/stanford-futuredata/gavel.
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
    /// Jobs per hour, 1 to 6.
    #[arg(long, value_name = "N", default_value_t = 5.2)]
    rate: f64,
    /// Seed of the job stream. The published figures are for 0.
    #[arg(long, value_name = "N", default_value_t = 0)]
    stream: u32,
}

/// # Errors
/// The trace is missing or invalid, or the rate is out of range.
pub fn run(args: &GavelArgs, record: &mut Recorder) -> Result<()> {
    let rate = args.rate;
    ensure!((1.0..=6.0).contains(&rate), "the rate is {rate} jobs per hour; allowed are 1 to 6");
    let jobs = jobs(&args.traces, args.stream, rate)?;
    for (suffix, restart_ms) in [("", 0), ("_with_restarts", MOVE_MS)] {
        let records = replay(jobs.clone(), MEASURED, restart_ms)?;
        record.figure(format!("completion_at_{rate}{suffix}"), mean_hours(&records), "h");
        let stops: u32 = records.iter().map(|job| job.preemptions).sum();
        let lost_ms: u64 = records.iter().map(|job| job.lost_gpu_ms).sum();
        record.note(format!(
            "with {} s for each restart: {:.1} stops for each job, {lost_ms} ms of work lost",
            restart_ms / 1_000,
            f64::from(stops) / records.len() as f64
        ));
    }
    Ok(())
}

fn mean_hours(records: &[Record]) -> f64 {
    records.iter().filter_map(|job| job.completion_ms).sum::<u64>() as f64 / records.len() as f64 / 3.6e6
}

fn jobs(dir: &Path, stream: u32, rate: f64) -> Result<Vec<Job>> {
    // Speeds by type of job, as parts of that of a V100.
    let mut types: BTreeMap<String, BTreeMap<String, f64>> = BTreeMap::new();
    for row in read(dir, "gavel", "throughputs-isolated.csv")? {
        if row.text("scale_factor")? != "1" {
            continue;
        }
        let speeds = types.entry(row.text("job_type")?.to_owned()).or_default();
        for (model, column) in MODELS {
            speeds.insert(model.to_owned(), row.number(column)? / row.number(MODELS[0].1)?);
        }
    }
    let mut jobs = Vec::new();
    for row in read(dir, "gavel", &format!("continuous-single-seed{stream}.csv"))? {
        let name = row.text("job_type")?;
        let speeds = types.get(name).with_context(|| format!("`{name}` has no throughputs"))?;
        let arrival_ms = (row.number("unit_arrival")? * 3.6e6 / rate) as u64;
        let mut job = Job::saving(arrival_ms, 1, (row.number("v100_duration_s")? * 1e3) as u64, SLICE_MS);
        job.common.process.gpu_speeds =
            speeds.iter().map(|(model, speed)| (model.clone(), (speed * 1_000.0).round() as u64)).collect();
        job.speeds.clone_from(speeds);
        jobs.push(job);
    }
    Ok(jobs)
}

/// The records of the measured jobs. Others keep arriving until these have ended.
fn replay(jobs: Vec<Job>, measured: Range<usize>, restart_ms: u64) -> Result<Vec<Record>> {
    ensure!(jobs.len() >= measured.end, "the stream has {} jobs; {} are needed", jobs.len(), measured.end);
    let of_model = |model: &'static str| (0..9).map(move |n| worker(&format!("{model}-{n}"), model, 4));
    let workers = MODELS.into_iter().flat_map(|(model, _)| of_model(model)).collect();
    let queues = sliced_queue(QueueOrder::LeastAttained, SLICE_MS);
    let mut cluster = Cluster::new(Setup { workers, queues, restart_ms, ..Setup::default() }, jobs)?;
    let is_done = |all: &[Record]| all[measured.clone()].iter().rev().all(|job| job.completion_ms.is_some());
    cluster.run_until(|_, all| is_done(all))?;
    ensure!(is_done(&cluster.records), "some jobs never ended");
    Ok(cluster.records[measured].to_vec())
}

#[cfg(test)]
mod tests {
    use super::super::table::for_test;
    use super::*;

    #[test]
    fn gavel_jobs_move_to_faster_models_without_losing_work() {
        let Some(dir) = for_test("gavel") else { return };
        let mut jobs = jobs(&dir, 0, 600.0).expect("the trace");
        jobs.retain(|job| job.work_ms < 7_200_000);
        jobs.truncate(150);
        let least = jobs.iter().map(|job| job.work_ms).sum::<u64>() as f64 / 150.0 / 3.6e6;

        let records = replay(jobs, 0..150, 0).expect("a replay");

        assert!(records.iter().any(|job| job.preemptions > 0));
        assert!(records.iter().all(|job| job.lost_gpu_ms == 0));
        assert!((least * 0.8..least * 5.0).contains(&mean_hours(&records)));
    }
}
