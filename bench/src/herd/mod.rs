//! `muster bench herd`: ten thousand workers with three real members. Measures their load at rest,
//! and the effect of lost members and workers.
//!
//! The workers are simulated in this process and run no programs. Their sessions, reconnects and
//! rules are those of the product (the session of `muster_worker`, and `muster_agent`). Only the
//! shim is simulated, and the tasks that it would kill are counted. Out of scope: a network between
//! the workers and the members.
//!
//! Code map: `fleet` all workers · `lane` their threads · `worker` one of them · `tasks` its tasks
//! · `tally` measurements · `load` submissions at a constant rate · `failover`, `loss` lost members and workers
//! · `gang` one large gang · `hosts` its hosts · `gpus` devices and measurements · `views` lists and pages
//! · `args` options · `connections` those of the workers · `members` the real processes.

mod args;
mod connections;
mod failover;
mod fleet;
mod gang;
mod gpus;
mod hosts;
mod lane;
mod load;
mod loss;
mod members;
mod tally;
mod tasks;
mod views;
mod worker;

pub use args::HerdArgs;

use crate::client::{self, Api};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median, percentile, say};
use crate::{jobs, procfs};
use anyhow::{Context, Result, ensure};
use args::Part;
use fleet::{BIG_SLOTS, Fleet, until};
use load::Load;
use members::{Members, leadership, unplanned_end};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const MEMBERS: usize = 3;
const MIB: f64 = (1 << 20) as f64;
/// Time limit for registrations and placements.
const LIMIT: Duration = Duration::from_secs(300);
/// Duration of the measurement at rest, and of submissions to idle members.
const REST: Duration = Duration::from_secs(10);
/// Pause after the start of many tasks, until their reports are processed.
const SETTLE: Duration = Duration::from_secs(3);
/// Time between two submissions.
const PACE: Duration = Duration::from_millis(20);
/// Maximum number of workers that are lost at the same time.
const LOST_MAX: usize = 250;
/// Number of open files in addition to those of the sessions.
const FILES: u64 = 500;

pub async fn run(args: HerdArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let count = args.workers;
    ensure!(args.gang <= count, "--gang {} exceeds {count} workers\nhint: raise --workers", args.gang);
    if args.connections == 0 {
        raise_files(u64::from(count) + FILES)?;
    }
    let certify = |dir: &std::path::Path| args.tls.then(|| crate::tls::certify(dir)).transpose();
    let mut members = Members::new(Cluster::start_with(&env.dir, MEMBERS, env.options.keep, certify).await?);
    let pids = members.pids();
    let result = tokio::select! {
        result = Box::pin(measure(&args, &mut members, record)) => result,
        error = unplanned_end(pids) => Err(error),
    };
    // The end of a member explains any other error.
    members.cluster.check().context("a member has ended during the benchmark; --keep keeps its whole log")?;
    result
}

async fn measure(args: &HerdArgs, members: &mut Members, record: &mut Recorder) -> Result<()> {
    let count = args.workers as usize;
    let samples = args.samples as usize;
    // 1. Create a fleet of the members' version.
    let cluster = &members.cluster;
    let mut api = cluster.connect().await?;
    let first = client::cluster_status(&mut api).await?;
    let mut fleet = Fleet::new(cluster, args, first.version.clone())?;
    if let Some(idle) = args.idle {
        cluster.run(&["queue", "set", "default", "--idle", &idle.to_string()]).await?;
    }
    let empty = resident(cluster)?;
    // 2. Measure a small fleet, for comparison.
    let mut small = Vec::new();
    if args.small > 0 && samples > 0 {
        grow(&mut fleet, args.small as usize).await?;
        let lost = (args.small as usize - 1).min(BIG_SLOTS as usize);
        ensure!(lost > 0, "--small {} leaves no workers to lose\nhint: use 0, or at least 2", args.small);
        small = loss::measure(&fleet, &mut api, samples, lost).await?;
        percentiles(record, "loss_small", &small, "s");
    }
    // 3. Start all workers at the same time.
    let took = grow(&mut fleet, count).await?;
    record.figure("register", took.as_secs_f64(), "s");
    say(&format!("{count} workers registered in {:.2} s: {} sessions", took.as_secs_f64(), fleet.spread()));
    let at_start = fleet.tally.unheard.load(Relaxed);
    record.figure("register_sessions_timed_out", at_start as f64, "sessions");
    // 4. Measure the cluster at rest, and the gangs.
    if args.has(Part::Rest) {
        rest(cluster, &fleet, &empty, record).await?;
        if args.has(Part::Views) {
            views::measure(cluster, "rest_view", record).await?;
        }
    }
    if args.gang > 0 {
        gang::measure(&fleet, args, record).await?;
    }
    // 5. Let most workers run a task. The free ones take submissions and the tasks of lost workers.
    let lost = LOST_MAX.min(count / 4);
    let busy = if args.needs_tasks() { count - 2 * lost } else { 0 };
    if busy > 0 {
        record.figure("placed", hold(&fleet, &mut api, busy).await?.as_secs_f64(), "s");
        tokio::time::sleep(SETTLE).await;
    }
    if args.has(Part::Views) {
        views::measure(cluster, "view", record).await?;
    }
    let load = Load::start(cluster.target(), jobs::single(), PACE)?;
    if args.has(Part::Busy) {
        under_load(cluster, &load, record).await?;
    }
    record.figure("sessions_timed_out", (fleet.tally.unheard.load(Relaxed) - at_start) as f64, "sessions");
    let term = leadership(cluster.target()).await?.term;
    record.figure("elections", term.saturating_sub(first.term) as f64, "terms");
    // 6. Kill members.
    if args.failovers > 0 {
        failover::measure(members, &fleet, &load, args, record).await?;
    }
    drop(load);
    // 7. Remove workers.
    if samples > 0 {
        let large = loss::measure(&fleet, &mut api, samples, lost).await?;
        percentiles(record, "loss", &large, "s");
        if !small.is_empty() {
            record.figure("loss_ratio", percentile(&large, 99) / percentile(&small, 99), "ratio");
        }
    }
    record.figure("sessions_broken", fleet.tally.broken.load(Relaxed) as f64, "sessions");
    notes(args, busy, lost, record);
    Ok(())
}

/// Adds workers and waits until the lease of each one is renewed.
async fn grow(fleet: &mut Fleet, count: usize) -> Result<Duration> {
    let tokens = fleet.join(count).await?;
    let began = Instant::now();
    fleet.start(tokens);
    fleet.until_all("its first renewal", LIMIT, |worker| worker.renewed_at.load(Relaxed) > 0).await?;
    Ok(began.elapsed())
}

/// Measures the resources of members while nothing happens.
async fn rest(cluster: &Cluster, fleet: &Fleet, empty: &[f64], record: &mut Recorder) -> Result<()> {
    let leader = leadership(cluster.target()).await?.leader;
    let renewals = fleet.tally.renewals.load(Relaxed);
    let began = Instant::now();
    let CpuUse { members: cores, harness } = CpuUse::measure(cluster).await?;
    let seconds = began.elapsed().as_secs_f64();
    let memory = resident(cluster)?;
    for member in 1..=MEMBERS {
        let role = if member == leader { "leader" } else { "follower" };
        say(&format!(
            "member {member} ({role}) at rest: {:.2} cores, {:.0} MiB ({:.0} MiB without workers)",
            cores[member - 1],
            memory[member - 1],
            empty[member - 1]
        ));
    }
    record.figure("leader_cpu", cores[leader - 1], "cores");
    record.figure("members_cpu", cores.iter().sum::<f64>(), "cores");
    record.figure("harness_cpu", harness, "cores");
    record.figure("member_memory_max", most(&memory), "MiB");
    let above = memory.iter().zip(empty).map(|(memory, empty)| memory - empty).sum::<f64>();
    record.figure("memory_per_worker", above * 1024.0 / fleet.workers.len() as f64, "KiB");
    record.figure("heartbeats", (fleet.tally.renewals.load(Relaxed) - renewals) as f64 / seconds, "1/s");
    Ok(())
}

/// Measures the resources of members with tasks and submissions.
async fn under_load(cluster: &Cluster, load: &Load, record: &mut Recorder) -> Result<()> {
    let from = Instant::now();
    let cores = CpuUse::measure(cluster).await?;
    record.figure("busy_member_cpu_max", most(&cores.members), "cores");
    record.figure("busy_members_cpu", cores.members.iter().sum::<f64>(), "cores");
    record.figure("busy_harness_cpu", cores.harness, "cores");
    record.figure("busy_member_memory_max", most(&resident(cluster)?), "MiB");
    let calm = load.samples().into_iter().filter(|sample| sample.began >= from);
    let calm: Vec<f64> = calm.map(|sample| sample.took.as_secs_f64() * 1e3).collect();
    percentiles(record, "submit_calm", &sorted(calm), "ms");
    Ok(())
}

/// The cores that processes use.
struct CpuUse {
    members: Vec<f64>,
    /// This process: the simulated workers and the clients.
    harness: f64,
}

impl CpuUse {
    /// Takes the time of [`REST`].
    async fn measure(cluster: &Cluster) -> Result<Self> {
        let mut pids = cluster.member_pids();
        pids.push(std::process::id());
        let before = cpu_ms(&pids)?;
        let began = Instant::now();
        tokio::time::sleep(REST).await;
        let ms = began.elapsed().as_secs_f64() * 1e3;
        let after = cpu_ms(&pids)?;
        let cores: Vec<f64> =
            after.iter().zip(&before).map(|(after, before)| (after - before) / ms).collect();
        Ok(Self { members: cores[..MEMBERS].to_vec(), harness: cores[MEMBERS] })
    }
}

fn cpu_ms(pids: &[u32]) -> Result<Vec<f64>> {
    pids.iter().map(|pid| procfs::cpu_ms(*pid)?.context("a member has ended")).collect()
}

fn most(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

/// Resident memory of each member, MiB.
fn resident(cluster: &Cluster) -> Result<Vec<f64>> {
    cluster.member_pids().into_iter().map(|pid| Ok(procfs::rss(pid)? as f64 / MIB)).collect()
}

/// Gives `busy` workers a task that occupies its slot.
async fn hold(fleet: &Fleet, api: &mut Api, busy: usize) -> Result<Duration> {
    let began = Instant::now();
    client::submit(api, &loss::holding(fleet, busy), false).await?;
    until("a running task on each busy worker", LIMIT, || (fleet.holds() >= busy as u64).then_some(()))
        .await?;
    say(&format!("{busy} tasks placed and running after {:.2} s", began.elapsed().as_secs_f64()));
    Ok(began.elapsed())
}

fn sorted(mut values: Vec<f64>) -> Vec<f64> {
    values.sort_by(f64::total_cmp);
    values
}

fn percentiles(record: &mut Recorder, name: &str, sorted: &[f64], unit: &'static str) {
    say(&format!(
        "{name}: p50 {:.3} {unit}, p99 {:.3} {unit}, {} samples",
        median(sorted),
        percentile(sorted, 99),
        sorted.len()
    ));
    record.figure(format!("{name}_p50"), median(sorted), unit);
    record.figure(format!("{name}_p99"), percentile(sorted, 99), unit);
}

fn notes(args: &HerdArgs, busy: usize, lost: usize, record: &mut Recorder) {
    let connections = match args.shared_connections() {
        0 => "a connection for each session".to_owned(),
        count => format!("{count} connections to each member, shared by sessions"),
    };
    let tls = if args.tls { "mutual TLS" } else { "no TLS" };
    record.note(format!(
        "{} workers in one process, {busy} with a task while members die; {connections}, {tls}, fsync on",
        args.workers
    ));
    record.note(format!(
        "submit: one every {} ms, without waiting for answers; failover: those that began after the new \
         leader's first write",
        PACE.as_millis()
    ));
    record.note(format!(
        "lease: {}; harness: this process; elections: those before the first kill",
        args.lease
    ));
    record.note("sessions_broken: their connection ended, although their member was not killed");
    if args.has(Part::Views) {
        record.note(if args.tls { "view: not measured with --tls" } else { views::METHOD });
    }
    record.note(format!("the first worker has {BIG_SLOTS} times the resources of the others"));
    if args.samples > 0 {
        record.note(format!(
            "loss: {lost} of {} machines fail at the same time, until the next attempt starts on another worker",
            args.workers
        ));
    }
}

/// Raises the limit of open files. Each session is an open file here and in a member.
fn raise_files(needed: u64) -> Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    ensure!(
        hard >= needed,
        "{needed} open files are needed, at most {hard} are allowed (ulimit -Hn)\nhint: use --connections 4, \
         so that sessions share connections"
    );
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(needed), hard).context("cannot raise the limit of open files")
}
