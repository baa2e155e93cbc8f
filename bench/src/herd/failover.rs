//! Members die while the simulated workers run: the leader several times, and a follower with its
//! share of the sessions. No lease may end because of that.

use super::args::{HerdArgs, Part};
use super::fleet::{Fleet, until};
use super::load::Load;
use super::members::{Members, leadership, patiently};
use super::{LIMIT, percentiles, sorted};
use crate::client::{self, Api, Target};
use crate::report::{Recorder, percentile, say};
use anyhow::{Context, Result};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Minimum time after a failover in which submissions are measured. It includes the reconnects.
const AFTER: Duration = Duration::from_secs(3);

/// Effects of the failovers.
#[derive(Debug, Default)]
pub struct Cost {
    /// Time from SIGKILL of the leader to the next acknowledged write, s.
    pub gaps: Vec<f64>,
    /// Time from that write until the new leader has renewed every lease, s.
    pub renewed: Vec<f64>,
    /// Duration of submissions that started between that write and the last renewal, or within
    /// three seconds after the write, ms.
    pub submits: Vec<f64>,
    /// Number of attempts that ended or were repeated, and of workers that became `lost`.
    pub false_losses: u64,
}

/// Kills a follower, and then the leaders.
///
/// # Errors
/// The cluster does not recover.
pub async fn measure(
    members: &mut Members,
    fleet: &Fleet,
    load: &Load,
    args: &HerdArgs,
    record: &mut Recorder,
) -> Result<()> {
    let tally = &fleet.tally;
    let unheard = tally.unheard.load(Relaxed);
    let tasks_lost = tally.tasks_lost();
    let term = leadership(&fleet.target).await?.term;
    let mut follower_lost = 0;
    if args.has(Part::Follower) {
        let (took, lost) = follower(members, fleet).await?;
        record.figure("follower_renewed", took, "s");
        follower_lost = lost;
    }
    let cost = leaders(members, fleet, load, args.failovers).await?;
    if args.spread {
        let began = Instant::now();
        until("sessions spread over the members", LIMIT, || fleet.is_spread().then_some(())).await?;
        record.figure("sessions_spread", began.elapsed().as_secs_f64(), "s");
    }
    percentiles(record, "failover", &sorted(cost.gaps), "s");
    let renewed = sorted(cost.renewed);
    record.figure("renewed_p50", percentile(&renewed, 50), "s");
    record.figure("renewed_max", renewed.last().copied().unwrap_or(0.0), "s");
    percentiles(record, "submit_failover", &sorted(cost.submits), "ms");
    record.figure("false_losses", (cost.false_losses + follower_lost) as f64, "attempts and workers");
    record.figure("tasks_lost", (tally.tasks_lost() - tasks_lost) as f64, "attempts");
    record.figure("submits_failed", load.failed() as f64, "calls");
    record.figure("failover_sessions_timed_out", (tally.unheard.load(Relaxed) - unheard) as f64, "sessions");
    let elections = leadership(&fleet.target).await?.term.saturating_sub(term);
    record.figure("failover_elections", elections as f64, "terms");
    record.note(format!(
        "{} failovers; sessions that workers closed without an answer: {}",
        args.failovers,
        tally.unheard.load(Relaxed)
    ));
    Ok(())
}

/// Kills a member, by its number from 1.
fn kill(members: &mut Members, fleet: &Fleet, number: usize) -> Result<()> {
    let killed_at = &fleet.tally.killed_at[number - 1];
    // Its sessions break before the kill returns.
    killed_at.store(u64::MAX, Relaxed);
    members.cluster.kill_member(number)?;
    killed_at.store(fleet.tally.micros(), Relaxed);
    Ok(())
}

/// Kills and restarts the leader `times` times.
///
/// # Errors
/// The cluster does not recover.
async fn leaders(members: &mut Members, fleet: &Fleet, load: &Load, times: u32) -> Result<Cost> {
    let mut cost = Cost::default();
    for round in 1..=times {
        let (harm, before) = (fleet.tally.harm(), present(&fleet.target).await?);
        let leader = leadership(&fleet.target).await?.leader;
        let term = fleet.workers.iter().map(|worker| worker.term.load(Relaxed)).max().unwrap_or(0);
        let spread = fleet.spread();
        // 1. Kill the leader.
        let killed = Instant::now();
        kill(members, fleet, leader)?;
        let ready = until("an acknowledged write", LIMIT, || load.acknowledged_since(killed)).await?;
        // 2. Wait until the next leader has renewed every lease.
        fleet
            .until_all("a renewal by the new leader", LIMIT, |worker| worker.term.load(Relaxed) > term)
            .await?;
        let last = fleet.workers.iter().map(|worker| worker.term_at.load(Relaxed)).max().unwrap_or(0);
        let renewed = Duration::from_micros(last.saturating_sub(fleet.tally.micros_at(ready)));
        let until = ready + AFTER.max(renewed);
        tokio::time::sleep_until(until.into()).await;
        // 3. Restart the member and count the losses.
        members.restart(leader).await?;
        let lost =
            before.saturating_sub(present(&fleet.target).await?) + fleet.tally.harm().saturating_sub(harm);
        let during = load.samples().into_iter().filter(|s| (ready..until).contains(&s.began));
        cost.submits.extend(during.map(|sample| sample.took.as_secs_f64() * 1e3));
        cost.gaps.push((ready - killed).as_secs_f64());
        cost.renewed.push(renewed.as_secs_f64());
        cost.false_losses += lost;
        say(&format!(
            "failover {round}: sessions {spread}, member {leader} killed: next write after {:.2} s, all renewed {:.2} s later, {lost} lost",
            (ready - killed).as_secs_f64(),
            renewed.as_secs_f64()
        ));
    }
    Ok(cost)
}

/// Kills the follower with the most sessions. Returns the time until all of them are renewed
/// through another member, in seconds, and the number of false losses.
///
/// # Errors
/// The sessions are not opened again.
async fn follower(members: &mut Members, fleet: &Fleet) -> Result<(f64, u64)> {
    let (harm, before) = (fleet.tally.harm(), present(&fleet.target).await?);
    let leader = leadership(&fleet.target).await?.leader - 1;
    let sessions =
        |member: usize| fleet.workers.iter().filter(move |w| w.member.load(Relaxed) == member as u64);
    let others = (0..fleet.target.addresses.len()).filter(|member| *member != leader);
    let follower = others.max_by_key(|member| sessions(*member).count()).context("no follower")?;
    let theirs: Vec<usize> = sessions(follower).map(|worker| worker.number).collect();
    let killed = fleet.tally.micros();
    kill(members, fleet, follower + 1)?;
    let is_theirs = |number: usize| theirs.binary_search(&number).is_ok();
    let took = fleet
        .until_all("its session at another member", LIMIT, |w| !is_theirs(w.number) || w.is_back(killed))
        .await?;
    members.restart(follower + 1).await?;
    let lost = before.saturating_sub(present(&fleet.target).await?) + fleet.tally.harm().saturating_sub(harm);
    say(&format!(
        "member {} killed, a follower with {} sessions: all renewed elsewhere after {:.2} s, {lost} lost",
        follower + 1,
        theirs.len(),
        took.as_secs_f64()
    ));
    Ok((took.as_secs_f64(), lost))
}

/// Number of workers that are not `lost` now.
async fn present(target: &Target) -> Result<u64> {
    patiently(target, async |mut api: Api| client::present_workers(&mut api).await).await
}
