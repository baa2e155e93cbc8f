//! `muster bench dispatch`: an array of tasks that run `/bin/true` on one worker, compared with the
//! bare loop. With `--members`, a second cluster runs the same array in turns with the first.

use super::sandboxed;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::report::{Recorder, median, say};
use crate::{bare, client, jobs, procfs};
use anyhow::{Context, Result, bail};

#[derive(Debug, Clone, Copy, clap::Args)]
#[command(after_help = "Example:\n  muster bench dispatch --tasks 10000 --slots 64")]
pub struct DispatchArgs {
    /// Indices of the array, each of which runs /bin/true.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    tasks: u32,
    /// Cores that the worker offers, which is the number of concurrent tasks.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    slots: u32,
    /// Repetitions; the result is the median.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Also measure a cluster with this many members, and compare its leader with a single member.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    members: u8,
    /// Use mutual TLS, with certificates from a CA that is created for this run.
    #[arg(long)]
    tls: bool,
}

pub async fn run(args: DispatchArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    without_isolation(args, env, record).await?;
    if env.target.is_none()
        && let Some(cluster) = sandboxed::start(env, args.slots, args.tls, record).await?
    {
        sandboxed::dispatch(&cluster, args.tasks, args.runs, record).await?;
    }
    Ok(())
}

/// An existing cluster keeps the isolation that it has.
async fn without_isolation(args: DispatchArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let own = match &env.target {
        Some(_) if args.tls => bail!("--tls is for a temporary cluster; leave --context and --address out"),
        Some(_) if args.members > 1 => {
            bail!("--members is for a temporary cluster; leave --context and --address out")
        }
        Some(_) => None,
        None => Some(Cluster::with_worker(&env.dir, args.slots, env.options.keep, args.tls).await?),
    };
    let target = own.as_ref().map(Cluster::target).or(env.target.as_ref()).cloned().unwrap_or_default();
    let mut api = client::connect(&target).await?;
    // The first task of a worker starts its shim, which is not part of the measurement.
    let warm_up = jobs::array(args.slots.min(64));
    client::run_job(&mut api, &warm_up).await?;
    let mut group = None;
    if args.members > 1 {
        let (members, keep) = (usize::from(args.members), env.options.keep);
        let cluster = Cluster::with_members(&env.dir, members, args.slots, keep, args.tls).await?;
        on_leader(group.insert(cluster), &warm_up).await?;
    }
    let job = jobs::array(args.tasks);
    let count = f64::from(args.tasks);
    let (mut rates, mut bare_rates, mut shares, mut cpus, mut bare_cpus) =
        (vec![], vec![], vec![], vec![], vec![]);
    let (mut cpu_ratios, mut leaders) = (vec![], vec![]);
    let (mut group_rates, mut group_leaders, mut leader_ratios) = (vec![], vec![], vec![]);
    for round in 1..=args.runs {
        let bare =
            tokio::task::spawn_blocking(move || bare::spawn_and_wait("/bin/true", args.tasks, bare::THREADS))
                .await??;
        let before = own.as_ref().map(cpu_ms).transpose()?;
        let seconds = client::run_job(&mut api, &job).await?;
        let after = own.as_ref().map(cpu_ms).transpose()?;
        rates.push(count / seconds);
        bare_rates.push(count / bare.seconds);
        shares.push(bare.seconds / seconds);
        bare_cpus.push(bare.cpu_ms / count);
        if let (Some(before), Some(after)) = (before, after) {
            let (all, leader) = (after.0 - before.0, after.1 - before.1);
            cpus.push(all / count);
            cpu_ratios.extend(ratio(all, bare.cpu_ms));
            leaders.push(leader / count);
            if let Some(group) = &mut group {
                let (seconds, of_group) = on_leader(group, &job).await?;
                group_rates.push(count / seconds);
                group_leaders.push(of_group / count);
                leader_ratios.extend(ratio(of_group, leader));
            }
        }
        say(&format!("run {round}: {:.0} tasks/s, bare {:.0}/s", count / seconds, count / bare.seconds));
    }
    record.figure("tasks", median(&rates), "tasks/s");
    record.figure("bare_loop", median(&bare_rates), "spawns/s");
    record.figure("share_of_bare_loop", median(&shares), "ratio");
    for (name, values, unit) in [
        ("cpu_per_task", cpus, "ms"),
        ("bare_cpu_per_task", bare_cpus, "ms"),
        ("cpu_of_bare_loop", cpu_ratios, "ratio"),
        ("leader_cpu_per_task", leaders, "ms"),
        ("members_tasks", group_rates, "tasks/s"),
        ("members_leader_cpu_per_task", group_leaders, "ms"),
        ("members_leader_cpu_ratio", leader_ratios, "ratio"),
    ] {
        if !values.is_empty() {
            record.figure(name, median(&values), unit);
        }
    }
    if group.is_some() {
        record.note(format!("members_*: {} members; all other figures: one member", args.members));
    }
    if args.tls {
        record.note("mutual TLS");
    }
    record.note(format!("cgroup backend: {}", client::isolation(&mut api).await?));
    record
        .note(format!("{} tasks, {} slots, median of {} runs, fsync on", args.tasks, args.slots, args.runs));
    Ok(())
}

/// CPU time of all processes of a cluster with one member, and of that member, ms.
fn cpu_ms(cluster: &Cluster) -> Result<(f64, f64)> {
    Ok((cluster.cpu_ms()?, member_cpu_ms(cluster, 1)?))
}

fn member_cpu_ms(cluster: &Cluster, number: usize) -> Result<f64> {
    procfs::cpu_ms(cluster.member_pids()[number - 1])?.context("a member has ended")
}

/// Runs a job through the leader. Returns its seconds, and the CPU time of the leader in ms.
async fn on_leader(cluster: &mut Cluster, job: &str) -> Result<(f64, f64)> {
    let leader = cluster.leader().await?;
    let mut api = client::connect_to(cluster.target(), &cluster.target().addresses[leader - 1]).await?;
    let before = member_cpu_ms(cluster, leader)?;
    let seconds = client::run_job(&mut api, job).await?;
    let used = member_cpu_ms(cluster, leader)? - before;
    if cluster.leader().await? != leader {
        bail!("the leader changed during the measurement");
    }
    Ok((seconds, used))
}

/// `None` if the run was shorter than a tick of the clock for CPU time.
fn ratio(ms: f64, other_ms: f64) -> Option<f64> {
    (other_ms > 0.0).then(|| ms / other_ms)
}
