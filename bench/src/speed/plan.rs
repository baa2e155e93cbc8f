//! `muster bench plan`: the scheduler alone, in this process, on one core. Tasks with the requests
//! of the openb trace are planned on workers with 8 GPUs each, in cycles. Each plan is applied
//! before the next cycle, but only planning is timed.

use crate::report::{Recorder, say};
use crate::shapes::{SHAPES, resources};
use anyhow::{Result, bail};
use muster_model::command::{Command, Request};
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskCommon, TaskSpec};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
use muster_scheduler::{Policy, View, plan};
use muster_state::{Delta, Entry, State};
use std::collections::BTreeMap;
use std::time::Instant;

/// Number of tasks in one job.
const JOB: u64 = 100;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench plan --workers 10000 --tasks 100000")]
pub struct PlanArgs {
    /// Number of workers, each with 8 GPUs and 128 CPUs.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    workers: u64,
    /// Number of ready tasks.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(100..=1_000_000))]
    tasks: u64,
}

/// # Errors
/// The state rejects a plan.
pub fn run(args: &PlanArgs, seed: u64, record: &mut Recorder) -> Result<()> {
    let base = measure(args.workers, args.tasks, seed)?;
    say(&format!("{} workers, {} tasks: {:.1} us for each decision", args.workers, args.tasks, base.us));
    let workers = measure(args.workers * 2, args.tasks, seed)?;
    say(&format!("twice the workers: {:.1} us for each decision", workers.us));
    let queue = measure(args.workers, args.tasks * 2, seed)?;
    say(&format!("twice the queue: {:.1} us for each decision", queue.us));
    record.figure("decisions", 1e6 / base.us, "decisions/s");
    record.figure("us_per_decision", base.us, "us");
    record.figure("cycle_p99", base.cycle_p99_ms, "ms");
    record.figure("doubled_workers", workers.us / base.us, "ratio");
    record.figure("doubled_queue", queue.us / base.us, "ratio");
    record.note(format!(
        "{} of {} tasks were placed on {} workers; with twice the queue {} of {}; the first cycle of a new leader took {:.0} ms",
        base.placed,
        args.tasks,
        args.workers,
        queue.placed,
        args.tasks * 2,
        base.first_ms
    ));
    Ok(())
}

/// Results for one size.
struct Measured {
    /// Duration of one placement, microseconds.
    us: f64,
    cycle_p99_ms: f64,
    first_ms: f64,
    placed: usize,
}

/// A state, and the leader's view of it.
struct Cluster {
    state: State,
    view: View,
    index: u64,
}

impl Cluster {
    fn apply(&mut self, command: &Command) -> (Reply, Delta) {
        self.index += 1;
        let stamp = Stamp { wall: Wall(self.index.cast_signed()), tick: Tick(self.index) };
        let applied = self.state.apply(Entry { index: self.index, stamp, command });
        (applied.reply, self.state.delta(&applied.changes))
    }
}

fn measure(workers: u64, tasks: u64, seed: u64) -> Result<Measured> {
    let mut cluster = Cluster { state: State::new(), view: View::default(), index: 0 };
    for number in 0..workers {
        let incarnation = Incarnation("bench".to_owned());
        let register = Command::Register { spec: Box::new(worker(number)), incarnation, held: Vec::new() };
        let (Reply::Registered { .. }, _) = cluster.apply(&register) else { bail!("a worker was rejected") };
    }
    let mut chance = seed;
    for number in 0..tasks.div_ceil(JOB) {
        let request = Request { id: format!("bench-{number}"), user: "bench".to_owned() };
        let spec = SpecBytes::encode(&job(JOB.min(tasks - number * JOB), &mut chance));
        let submit = Command::Submit { request, spec, parts: 0, forecast_micro_usd: None };
        let (Reply::Submitted { .. }, _) = cluster.apply(&submit) else { bail!("a job was rejected") };
    }
    cluster.view.learn(cluster.state.full_delta());
    let ids: Vec<_> = cluster.state.workers().map(|worker| worker.id).collect();
    ids.into_iter().for_each(|id| cluster.view.set_connected(id, true));
    let (mut cycles, mut placed) = (Vec::new(), 0);
    loop {
        let started = Instant::now();
        let plan = plan(&mut cluster.view, Tick(cluster.index), &Policy::default());
        let took = started.elapsed().as_secs_f64();
        if plan.placements.is_empty() {
            break;
        }
        cycles.push(took);
        placed += plan.placements.len();
        cluster.view.take(&plan.placements);
        let (reply, delta) = cluster.apply(&Command::ApplyPlan { placements: plan.placements });
        match reply {
            Reply::Placed { refused: 0, .. } => cluster.view.learn(delta),
            other => bail!("the state rejected the plan: {other:?}"),
        }
    }
    let total: f64 = cycles.iter().sum();
    let first_ms = cycles.first().copied().unwrap_or_default() * 1e3;
    cycles.sort_by(f64::total_cmp);
    let p99 = cycles.get((cycles.len() * 99).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default();
    Ok(Measured { us: total * 1e6 / placed.max(1) as f64, cycle_p99_ms: p99 * 1e3, first_ms, placed })
}

pub(crate) fn worker(number: u64) -> WorkerSpec {
    let name = format!("w{number:06}");
    let device = |n: u32| Device {
        uuid: format!("{name}-{n}"),
        model: "H100-80GB".to_owned(),
        memory: 80 << 30,
        compute_capability: 90,
        simulated: true,
        ..Device::default()
    };
    WorkerSpec {
        cpu_milli: 128_000,
        memory: 1 << 40,
        disk: 1 << 42,
        devices: (0..8).map(device).collect(),
        name,
        ..WorkerSpec::default()
    }
}

/// A job with this number of tasks. The shape of each one is selected at random by its frequency.
fn job(tasks: u64, chance: &mut u64) -> JobSpec {
    let all: u64 = SHAPES.iter().map(|shape| shape.0).sum();
    let mut commons: Vec<TaskCommon> = Vec::new();
    let mut numbers: BTreeMap<usize, u32> = BTreeMap::new();
    let mut drawn = |commons: &mut Vec<TaskCommon>| {
        *chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut left = (*chance >> 33) % all;
        let shape = SHAPES.iter().position(|shape| {
            let found = left < shape.0;
            left = left.saturating_sub(shape.0);
            found
        });
        let shape = shape.unwrap_or(0);
        *numbers.entry(shape).or_insert_with(|| {
            commons.push(TaskCommon { resources: resources(shape), ..TaskCommon::default() });
            commons.len() as u32 - 1
        })
    };
    let task = |(no, common): (u64, u32)| TaskSpec {
        name: format!("t{}", TaskNo(no as u32)).into(),
        run: Run::Exec(["true"].into_iter().collect()),
        needs: Box::default(),
        common,
        extra: None,
    };
    let tasks = (0..tasks).map(|no| (no, drawn(&mut commons))).map(task).collect();
    JobSpec {
        name: "bench".to_owned(),
        queue: "default".to_owned(),
        priority: 50,
        labels: BTreeMap::new(),
        env: BTreeMap::new(),
        workdir: None,
        params: BTreeMap::new(),
        compat_slurm: false,
        budget: None,
        commons,
        tasks,
        ..JobSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_places_all_tasks_that_fit() {
        let measured = measure(40, 200, 1).expect("measured");
        assert_eq!(measured.placed, 200);
        let measured = measure(4, 200, 1).expect("measured");
        assert!((20..120).contains(&measured.placed), "{}", measured.placed);
    }
}
