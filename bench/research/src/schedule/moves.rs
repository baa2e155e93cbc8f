//! `muster bench moves`: the tasks of Alibaba's trace on a nearly full cluster, without moves and
//! with them. The scheduler knows no run time. Out of scope: growth, because the trace has no gangs.

use super::cluster::Cluster;
use super::workload::{Job, Record, SIGUSR1, Saves, Setup, worker};
use crate::autoscale::stream::{Part, Stream, Timed, read};
use crate::chance::Chance;
use anyhow::{Result, ensure};
use muster_bench::{Recorder, say};
use muster_model::queues::queue::QueueSetting;
use muster_model::workers::worker::WorkerSpec;
use std::path::PathBuf;

/// The trace's machine G3, the only one that fits each task.
const GPUS: u64 = 8;
const MEMORY: u64 = 768 << 30;
/// Overlaid streams of each half of the trace. One alone fills only two machines.
const STREAMS: usize = 4;
/// The cluster begins empty, so its use counts after the longest run time, ms.
const WARM_MS: u64 = 12 * 3_600_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench moves --traces ~/traces --save-every 600")]
pub struct MovesArgs {
    /// Directory that holds `alibaba-gpu-v2023/`, a trace of github.com/alibaba/clusterdata.
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
    /// Days of arrivals.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=17))]
    days: u64,
    /// The part of the GPUs that the tasks ask for. It sets the number of machines.
    #[arg(long, value_name = "PERCENT", default_value_t = 96, value_parser = clap::value_parser!(u64).range(10..=100))]
    load: u64,
    #[command(flatten)]
    times: TaskTimes,
}

#[derive(Debug, Clone, Copy, clap::Args)]
struct TaskTimes {
    /// Time between two saves of a task.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(10..=86_400))]
    save_every: u64,
    /// Time for which a moved task holds its old GPUs without working.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(0..=3_600))]
    stop: u64,
    /// Time for which each attempt holds its GPUs before it works.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(0..=3_600))]
    start: u64,
}

/// Whether tasks move, and how a move gets its save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Off,
    Asked,
    Awaited,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Asked => "asked",
            Self::Awaited => "awaited",
        }
    }
}

/// What all modes replay.
struct Load {
    jobs: Vec<Job>,
    machines: u64,
    /// The end of the arrivals.
    ends_ms: u64,
    times: TaskTimes,
}

/// The results of one mode.
#[derive(Debug)]
struct Results {
    /// The mean wait of the tasks that need a whole machine. `None` if there are none.
    large_wait_s: Option<f64>,
    completion_s: f64,
    moves: u32,
    /// Stops, restarts and lost work, in percent of the used GPU time.
    cost: f64,
    /// Percent of the GPUs that were granted while tasks arrived.
    gpu_use: f64,
}

/// # Errors
/// The trace is missing or invalid, or a task never ends.
pub fn run(args: &MovesArgs, seed: u64, record: &mut Recorder) -> Result<()> {
    let load = Load::draw(&read(&args.traces)?, args, seed)?;
    let off = measure(&load, Mode::Off, record)?;
    for mode in [Mode::Asked, Mode::Awaited] {
        let name = mode.name();
        let on = measure(&load, mode, record)?;
        if let Some((with, without)) = on.large_wait_s.zip(off.large_wait_s.filter(|wait| *wait > 0.0)) {
            record.figure(format!("{name}_wait_8_ratio"), with / without, "ratio");
        }
        record.figure(format!("{name}_completion_ratio"), on.completion_s / off.completion_s, "ratio");
        record.figure(format!("{name}_moves"), f64::from(on.moves), "moves");
        record.figure(format!("{name}_cost"), on.cost, "%");
    }
    let TaskTimes { save_every, stop, start } = args.times;
    record.note(format!(
        "{} tasks, {} of them with {GPUS} GPUs, on {} machines; a task saves every {save_every} s, and a move \
         costs {stop} s for the stop and {start} s for the start",
        load.jobs.len(),
        load.jobs.iter().filter(|job| is_large(job)).count(),
        load.machines
    ));
    record.note("off: no moves; asked: tasks also save on a signal; awaited: a move waits for the next save");
    Ok(())
}

/// Replays the load, and records the figures that each mode has.
fn measure(load: &Load, mode: Mode, record: &mut Recorder) -> Result<Results> {
    let name = mode.name();
    let results = load.replay(mode)?;
    say(&format!("{name}: {} moves", results.moves));
    record.figure(format!("{name}_gpu_use"), results.gpu_use, "%");
    if let Some(wait_s) = results.large_wait_s {
        record.figure(format!("{name}_wait_8"), wait_s, "s");
    }
    record.figure(format!("{name}_completion"), results.completion_s, "s");
    Ok(results)
}

fn is_large(job: &Job) -> bool {
    u64::from(job.common.resources.gpu_count()) == GPUS
}

fn mean_s(times_ms: impl Iterator<Item = u64>) -> Option<f64> {
    let all: Vec<u64> = times_ms.collect();
    (!all.is_empty()).then(|| all.iter().sum::<u64>() as f64 / 1e3 / all.len() as f64)
}

impl Load {
    fn draw(timed: &[Timed], args: &MovesArgs, seed: u64) -> Result<Self> {
        let mut chance = Chance(seed);
        let mut jobs = Vec::new();
        let mut gpu_ms: u64 = 0;
        for part in [Part::Tuning, Part::Reported].repeat(STREAMS) {
            let stream = Stream::draw(timed, part, args.days, chance.below(usize::MAX) as u64, |_| true);
            for task in &stream.jobs {
                let mut job = Job::new(task.arrives_s * 1_000, 0, task.runs_s * 1_000);
                job.name = format!("task-{}", jobs.len());
                job.common.resources = stream.asks[task.ask].resources.clone();
                gpu_ms += (task.runs_s + args.times.start) * task.milli;
                jobs.push(job);
            }
        }
        ensure!(!jobs.is_empty(), "no task of the trace arrives in the chosen days; raise --days");
        // Machines are whole, so the arrivals are stretched by the rounding to give the exact load.
        let span_ms = (args.days * DAY_MS) as f64;
        let needed = gpu_ms as f64 * 100.0 / ((args.load * GPUS) as f64 * span_ms);
        let machines = needed.round().max(1.0);
        let stretch = needed / machines;
        for job in &mut jobs {
            job.arrival_ms = (job.arrival_ms as f64 * stretch) as u64;
        }
        Ok(Self { jobs, machines: machines as u64, ends_ms: (span_ms * stretch) as u64, times: args.times })
    }

    fn cluster(&self, mode: Mode) -> Result<Cluster> {
        let machine =
            |number: u64| WorkerSpec { memory: MEMORY, ..worker(&format!("w{number}"), "G3", GPUS) };
        let setup = Setup {
            workers: (0..self.machines).map(machine).collect(),
            queues: vec![("default".to_owned(), vec![QueueSetting::Moves(Some(mode != Mode::Off))])],
            start_ms: self.times.start * 1_000,
            restart_ms: self.times.start * 1_000,
            stop_ms: self.times.stop * 1_000,
            is_start_known: true,
        };
        let mut jobs = self.jobs.clone();
        for job in &mut jobs {
            job.saves = Saves::Every(self.times.save_every * 1_000);
            job.common.checkpoint = Some(Box::default());
            if mode == Mode::Asked {
                job.common.stop.signal = SIGUSR1;
            }
        }
        Cluster::new(setup, jobs)
    }

    fn replay(&self, mode: Mode) -> Result<Results> {
        let mut cluster = self.cluster(mode)?;
        cluster.run_until(|now, _| now >= WARM_MS.min(self.ends_ms / 2))?;
        let warm_ms = cluster.now;
        let warm_gpu_ms = cluster.granted_gpu_ms();
        cluster.run_until(|now, _| now >= self.ends_ms)?;
        let capacity = (cluster.now - warm_ms).max(1) * self.machines * GPUS;
        let gpu_use = (cluster.granted_gpu_ms() - warm_gpu_ms) as f64 * 100.0 / capacity as f64;
        cluster.run_until(|_, _| false)?;

        let records: &[Record] = &cluster.records;
        let open = records.iter().filter(|it| it.completion_ms.is_none()).count();
        ensure!(open == 0, "{open} tasks never end in the mode `{}`", mode.name());
        let large = self.jobs.iter().zip(records).filter(|(job, _)| is_large(job));
        let completion_ms: u64 = records.iter().filter_map(|it| it.completion_ms).sum();
        let spent: u64 = records.iter().map(|it| it.moving_gpu_ms + it.lost_gpu_ms).sum();
        Ok(Results {
            large_wait_s: mean_s(large.filter_map(|(_, it)| it.wait_ms)),
            completion_s: completion_ms as f64 / 1e3 / records.len() as f64,
            moves: records.iter().map(|it| it.moves).sum(),
            cost: spent as f64 * 100.0 / cluster.granted_gpu_ms() as f64,
            gpu_use,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn moves_start_a_large_task_sooner_at_their_stated_cost() {
        // Each machine keeps a task with one GPU. The large task arrives 30 s before their sixth save.
        let jobs = vec![
            Job::new(0, 7, 60_000),
            Job::new(0, 7, 60_000),
            Job::new(0, 1, 10 * HOUR_MS),
            Job::new(0, 1, 10 * HOUR_MS),
            Job::new(HOUR_MS, 8, HOUR_MS),
        ];
        let times = TaskTimes { save_every: 600, stop: 20, start: 30 };
        let load = Load { jobs, machines: 2, ends_ms: HOUR_MS, times };
        let off = load.replay(Mode::Off).expect("a run");
        assert_eq!((off.moves, off.large_wait_s, off.cost), (0, Some(32_430.0), 0.0));
        for mode in [Mode::Asked, Mode::Awaited] {
            let on = load.replay(mode).expect("a run");
            assert!(on.moves == 1 && on.large_wait_s < Some(700.0), "{mode:?}: {on:?}");
            // The tasks hold GPUs for 102,360 s without the move.
            assert!((on.cost - 100.0 * 50.0 / 102_410.0).abs() < 1e-6, "{mode:?}: {on:?}");
        }
    }
}
