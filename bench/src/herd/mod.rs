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
//! · `gang` one large gang · `hosts` its hosts · `gpus` devices and measurements · `views` lists and pages.

mod failover;
mod fleet;
mod gang;
mod gpus;
mod hosts;
mod lane;
mod load;
mod loss;
mod tally;
mod tasks;
mod views;
mod worker;

use crate::client::{self, Api};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median, percentile, say};
use crate::{jobs, procfs};
use anyhow::{Context, Result, ensure};
use fleet::{BIG_SLOTS, Fleet, until};
use load::Load;
use muster_model::jobs::gang::RANKS_MAX;
use muster_proto::channel::STREAMS_MAX;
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

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster bench herd\n  muster bench herd --workers 1000 --failovers 3 --small 0\n  muster bench herd --tls"
)]
pub struct HerdArgs {
    /// Number of workers, each with its own session.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    workers: u32,
    /// Number of times that the leader is killed and restarted.
    #[arg(long, value_name = "N", default_value_t = 20)]
    failovers: u32,
    /// Size of the small fleet with which the loss of workers is compared; 0 for none.
    #[arg(long, value_name = "N", default_value_t = 10)]
    small: u32,
    /// Number of measured worker losses for each fleet; 0 for none.
    #[arg(long, value_name = "N", default_value_t = 200)]
    samples: u32,
    /// Number of connections to each member that sessions share; 0 gives each session its own, as
    /// in production.
    #[arg(long, value_name = "N", default_value_t = 0)]
    connections: u32,
    /// Number of workers of a gang whose start and end are measured; 0 for none.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(RANKS_MAX)))]
    gang: u32,
    /// Number of GPUs of each worker. With GPUs, workers also report measurements and progress.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=16))]
    gpus: u16,
    /// Use mutual TLS, with certificates from a CA that is created for this run.
    #[arg(long)]
    tls: bool,
}

pub async fn run(args: HerdArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let count = args.workers as usize;
    let samples = args.samples as usize;
    ensure!(args.gang <= args.workers, "--gang {} exceeds {count} workers\nhint: raise --workers", args.gang);
    if args.connections == 0 {
        raise_files(u64::from(args.workers) + FILES)?;
    } else {
        let alive = MEMBERS as u32 - args.failovers.min(1);
        let needed = args.workers.div_ceil(alive * STREAMS_MAX);
        ensure!(
            args.connections >= needed,
            "--connections {} cannot carry {count} sessions to {alive} members\nhint: use at least {needed}",
            args.connections
        );
    }
    // 1. Start three members.
    let certify = |dir: &std::path::Path| args.tls.then(|| crate::tls::certify(dir)).transpose();
    let mut cluster = Cluster::start_with(&env.dir, MEMBERS, env.options.keep, certify).await?;
    let mut api = cluster.connect().await?;
    let mut fleet =
        Fleet::new(cluster.target(), &cluster.join_token_file(), args.connections as usize, args.gpus)?;
    let empty = resident(&cluster)?;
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
    // 4. Measure the cluster at rest, and a gang.
    rest(&cluster, &fleet, &empty, record).await?;
    if args.gang > 0 {
        gang::measure(&fleet, &mut api, args.gang, record).await?;
    }
    // 5. Let most workers run a task. The free ones take submissions and the tasks of lost workers.
    let lost = LOST_MAX.min(count / 4);
    let busy = count - 2 * lost;
    let held = hold(&fleet, &mut api, busy).await?;
    record.figure("placed", held.as_secs_f64(), "s");
    views::measure(&cluster, record).await?;
    let load = Load::start(cluster.target(), jobs::single(), PACE)?;
    // The reports of the started tasks are still being processed.
    tokio::time::sleep(SETTLE).await;
    let (before, from) = (cpu(&cluster)?, Instant::now());
    tokio::time::sleep(REST).await;
    let cores = cores_since(&cluster, &before, from)?;
    record.figure("busy_member_cpu_max", most(&cores), "cores");
    record.figure("busy_members_cpu", cores.iter().sum::<f64>(), "cores");
    record.figure("busy_member_memory_max", most(&resident(&cluster)?), "MiB");
    let calm = load.samples().into_iter().filter(|sample| sample.began >= from);
    let calm: Vec<f64> = calm.map(|sample| sample.took.as_secs_f64() * 1e3).collect();
    percentiles(record, "submit_calm", &sorted(calm), "ms");
    let timed_out = fleet.tally.unheard.load(Relaxed);
    record.figure("sessions_timed_out", (timed_out - at_start) as f64, "sessions");
    // 6. Kill members.
    if args.failovers > 0 {
        let (took, follower_lost) = failover::follower(&mut cluster, &fleet).await?;
        record.figure("follower_renewed", took, "s");
        let cost = failover::leaders(&mut cluster, &fleet, &load, args.failovers).await?;
        percentiles(record, "failover", &sorted(cost.gaps), "s");
        let renewed = sorted(cost.renewed);
        record.figure("renewed_p50", percentile(&renewed, 50), "s");
        record.figure("renewed_max", renewed.last().copied().unwrap_or(0.0), "s");
        percentiles(record, "submit_failover", &sorted(cost.submits), "ms");
        record.figure("false_losses", (cost.false_losses + follower_lost) as f64, "attempts and workers");
        record.figure("submits_failed", load.failed() as f64, "calls");
        let in_failovers = fleet.tally.unheard.load(Relaxed) - timed_out;
        record.figure("failover_sessions_timed_out", in_failovers as f64, "sessions");
        record.note(format!(
            "{} failovers; sessions that workers closed without an answer: {}",
            args.failovers,
            fleet.tally.unheard.load(Relaxed)
        ));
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
    notes(&args, busy, lost, record);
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
    let leader = failover::leader(cluster.target()).await?;
    let (before, renewals, began) = (cpu(cluster)?, fleet.tally.renewals.load(Relaxed), Instant::now());
    tokio::time::sleep(REST).await;
    let seconds = began.elapsed().as_secs_f64();
    let cores = cores_since(cluster, &before, began)?;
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
    record.figure("member_memory_max", most(&memory), "MiB");
    let above = memory.iter().zip(empty).map(|(memory, empty)| memory - empty).sum::<f64>();
    record.figure("memory_per_worker", above * 1024.0 / fleet.workers.len() as f64, "KiB");
    record.figure("heartbeats", (fleet.tally.renewals.load(Relaxed) - renewals) as f64 / seconds, "1/s");
    Ok(())
}

/// CPU time of each member, ms.
fn cpu(cluster: &Cluster) -> Result<Vec<f64>> {
    cluster.member_pids().into_iter().map(|pid| Ok(procfs::cpu_ms(pid)?.unwrap_or(0.0))).collect()
}

/// The cores that each member has used since its CPU time was `before`.
fn cores_since(cluster: &Cluster, before: &[f64], since: Instant) -> Result<Vec<f64>> {
    let ms = since.elapsed().as_secs_f64() * 1e3;
    Ok(cpu(cluster)?.iter().zip(before).map(|(after, before)| (after - before) / ms).collect())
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
    let connections = match args.connections {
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
