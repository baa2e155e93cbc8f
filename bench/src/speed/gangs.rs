//! `muster bench gangs`: time that the scheduler needs to find the workers of one gang, in this
//! process, on one core.
//!
//! A rack has 16 workers, a block 8 racks and a zone 4 blocks. Half of the workers, selected at
//! random, are full. One gang at a time waits, in every size. It prefers one rack, then one block,
//! then one zone, or it requires one of them. The benchmark checks the result: the gang must be
//! placed if and only if enough workers with free resources are in the required domain.
//!
//! Then a large gang without a topology is planned with and without these levels as the tree of the fabric.

use crate::report::{Recorder, median, say};
use anyhow::{Result, bail, ensure};
use muster_job_file::{Format, load};
use muster_model::command::{Command, Placement, Request};
use muster_model::fabric::{FabricTree, HostPath};
use muster_model::ids::{IndexRef, TaskNo, WorkerId};
use muster_model::jobs::gang::RANKS_MAX;
use muster_model::jobs::placement::Seat;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_scheduler::{Policy, View, plan};
use muster_state::{Entry, State};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

const RACK: u32 = 16;
const BLOCK: u32 = 8 * RACK;
const ZONE: u32 = 4 * BLOCK;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench gangs --workers 10000")]
pub struct GangsArgs {
    /// Number of workers in the cluster.
    #[arg(long, value_name = "N", default_value_t = 2_048, value_parser = clap::value_parser!(u32).range(16..=100_000))]
    workers: u32,
    /// Repetitions for each size; the result is the median.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    runs: u32,
    /// Number of workers for the comparison with and without a tree. The gang takes a quarter, up to 4,096.
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(256..=100_000))]
    tree_workers: u32,
}

pub fn run(args: GangsArgs, seed: u64, record: &mut Recorder) -> Result<()> {
    let (mut placed, mut refused) = (0, 0);
    for size in [2, 4, 8, 16, 32, 64, 128] {
        for (name, topology, domain) in [
            ("prefer", "{prefer: [rack, block, zone]}", None),
            (
                "require",
                if size <= RACK / 2 { "{require: rack}" } else { "{require: block, prefer: rack}" },
                Some(if size <= RACK / 2 { RACK } else { BLOCK }),
            ),
        ] {
            let mut took = Vec::new();
            for run in 0..args.runs {
                let mut bench = Bench::new(args.workers, 0.5, seed + u64::from(run))?;
                let fits = bench.fits(size, domain);
                let (micros, is_placed) = bench.plan(size, topology)?;
                ensure!(
                    fits == is_placed,
                    "a gang of {size} that {topology}: fits {fits}, placed {is_placed}"
                );
                if is_placed {
                    took.push(micros);
                    placed += 1;
                } else {
                    refused += 1;
                }
            }
            if !took.is_empty() {
                record.figure(format!("{name}_{size}"), median(&took), "us");
                say(&format!(
                    "{name} {size}: {:.0} us, {} of {} placed",
                    median(&took),
                    took.len(),
                    args.runs
                ));
            }
        }
    }
    record.note(format!(
        "{} workers, half of them full; median of {} runs; {placed} gangs were placed, and {refused} had no \
         suitable set of workers",
        args.workers, args.runs
    ));
    compare_with_tree(&args, seed, record)
}

fn compare_with_tree(args: &GangsArgs, seed: u64, record: &mut Recorder) -> Result<()> {
    let size = RANKS_MAX.min(args.tree_workers / 4);
    let host = |n: u32| HostPath {
        host: format!("w{n}"),
        path: [ZONE, BLOCK, RACK].map(|size| format!("s{}", n / size)).to_vec(),
    };
    let tree = Arc::new(FabricTree::from_hosts((0..args.tree_workers).map(host))?);
    for (name, free_share) in [("fragmented", 0.5), ("empty", 1.0)] {
        let mut bench = Bench::new(args.tree_workers, free_share, seed)?;
        bench.submit(&format!("name: gang\ntasks: {{t: {{run: x, workers: {size}}}}}\n"))?;
        let without = bench.median_plan(None, args.runs)?;
        let with = bench.median_plan(Some(Arc::clone(&tree)), args.runs)?;
        say(&format!(
            "{size} of {} workers, {name}: {with:.0} us with a tree, {without:.0} us without",
            args.tree_workers
        ));
        record.figure(format!("tree_{name}"), with, "us");
        record.figure(format!("tree_{name}_ratio"), with / without, "ratio");
    }
    Ok(())
}

struct Bench {
    state: State,
    index: u64,
    /// Workers with free resources, counted from 0.
    free: BTreeSet<u32>,
}

impl Bench {
    fn new(workers: u32, free_share: f64, seed: u64) -> Result<Self> {
        let mut bench = Self { state: State::new(), index: 0, free: BTreeSet::new() };
        for n in 0..workers {
            let label = |name: &str, size: u32| (name.to_owned(), format!("{name}{}", n / size));
            let spec = WorkerSpec {
                name: format!("w{n}"),
                cpu_milli: 1_000,
                labels: BTreeMap::from([label("rack", RACK), label("block", BLOCK), label("zone", ZONE)]),
                ..WorkerSpec::default()
            };
            let incarnation = Incarnation("bench".to_owned());
            bench.apply(&Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        }
        let mut chance = StdRng::seed_from_u64(seed);
        bench.free = (0..workers).filter(|_| chance.random_bool(free_share)).collect();
        let full: Vec<u32> = (0..workers).filter(|n| !bench.free.contains(n)).collect();
        if full.is_empty() {
            return Ok(bench);
        }
        let job =
            bench.submit(&format!("name: full\ntasks: {{t: {{run: x, array: 0-{}}}}}\n", full.len() - 1))?;
        let placements = (0..).zip(&full).map(|(index, n)| {
            let seat = Seat { worker: WorkerId(u64::from(*n) + 1), devices: Vec::new() };
            Placement::single(IndexRef::new(job, TaskNo(0), index), seat)
        });
        match bench.apply(&Command::ApplyPlan { placements: placements.collect() }) {
            Reply::Placed { refused: 0, .. } => Ok(bench),
            other => bail!("the tasks that fill the machines were not placed: {other:?}"),
        }
    }

    fn apply(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let stamp = Stamp { wall: Wall(0), tick: Tick(self.index) };
        self.state.apply(Entry { index: self.index, stamp, command }).reply
    }

    fn submit(&mut self, job: &str) -> Result<muster_model::ids::JobId> {
        let spec = load(job.as_bytes(), Format::Yaml, "bench", &[] as &[&str])
            .map_err(|error| anyhow::anyhow!("{error}"))?
            .1
            .spec;
        let request = Request { id: format!("r{}", self.index), user: "bench".to_owned() };
        match self.apply(&Command::Submit {
            request,
            spec: SpecBytes::encode(&spec),
            parts: 0,
            forecast_micro_usd: None,
        }) {
            Reply::Submitted { job, .. } => Ok(job),
            other => bail!("the job was rejected: {other:?}"),
        }
    }

    /// Whether one domain of this size has enough workers with free resources.
    fn fits(&self, size: u32, domain: Option<u32>) -> bool {
        let mut counts: BTreeMap<u32, u32> = BTreeMap::new();
        self.free.iter().for_each(|n| *counts.entry(domain.map_or(0, |d| n / d)).or_default() += 1);
        counts.values().any(|count| *count >= size)
    }

    fn view(&self, tree: Option<Arc<FabricTree>>) -> View {
        let mut delta = self.state.full_delta();
        delta.fabric = tree;
        let mut view = View::default();
        view.learn(delta);
        self.state.workers().for_each(|worker| view.set_connected(worker.id, true));
        view
    }

    /// Duration of a plan for the waiting gang, in microseconds. The first plan also indexes the workers, and
    /// does not count.
    fn median_plan(&self, tree: Option<Arc<FabricTree>>, runs: u32) -> Result<f64> {
        let mut view = self.view(tree);
        let mut took = Vec::new();
        for _ in 0..=runs {
            let started = Instant::now();
            let plan = plan(&mut view, Tick(self.index), &Policy::default());
            took.push(started.elapsed().as_secs_f64() * 1e6);
            ensure!(plan.placements.len() == 1, "the large gang was not placed");
        }
        Ok(median(&took[1..]))
    }

    /// Duration of a plan for only this gang, in microseconds, and whether it places the gang.
    fn plan(&mut self, size: u32, topology: &str) -> Result<(f64, bool)> {
        self.submit(&format!(
            "name: gang\ntasks: {{t: {{run: x, workers: {size}, topology: {topology}}}}}\n"
        ))?;
        let mut view = self.view(None);
        let started = Instant::now();
        let plan = plan(&mut view, Tick(self.index), &Policy::default());
        let took = started.elapsed().as_secs_f64() * 1e6;
        let is_placed = plan.placements.len() == 1;
        if is_placed {
            let reply = self.apply(&Command::ApplyPlan { placements: plan.placements });
            ensure!(matches!(reply, Reply::Placed { refused: 0, .. }), "the plan was rejected: {reply:?}");
        }
        Ok((took, is_placed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gang_is_placed_if_and_only_if_it_fits() {
        let mut recorder = Recorder::new();
        run(GangsArgs { workers: 256, runs: 3, tree_workers: 256 }, 1, &mut recorder).expect("runs");
    }
}
