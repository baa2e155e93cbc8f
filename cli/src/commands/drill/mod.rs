//! `muster drill`: causes real faults in a live cluster and grades the recovery.
//!
//! Code map: one file for each verb · `fault` causes and undoes faults · `baseline` the state
//! before the fault, and observations since · `outcome` what happened to an affected attempt ·
//! `probe` submissions during the drill · `report` measurements and targets · `perform` the steps
//! in order · `resume` whether a job has resumed · `training` the drills with a faulty rank.

mod baseline;
mod cut;
mod fault;
mod hang_rank;
mod kill_leader;
mod kill_rank;
mod lose_worker;
mod outcome;
mod perform;
mod probe;
mod report;
mod resume;
mod spot;
mod training;
mod xid;

use muster_client::output::OutputArgs;
use muster_model::values::duration::Millis;

/// Tests the recovery of a live cluster with a deliberate fault.
///
/// A drill causes the fault, grades the recovery and undoes the fault. It is rejected without --yes
/// unless the members are configured with `cluster.staging = true`, as in `muster dev`. The output
/// has one row for each measurement, with its target. The exit code is 0 if all targets are met,
/// else 1. Ctrl-C undoes the fault and ends the drill.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster drill spot w1 --in 30s\n  muster drill kill-leader --yes\n  muster drill lose-worker w1\n  muster drill xid GPU-6c1f --code 79\n  muster drill cut w1 --for 4s\n  muster drill hang-rank"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

verbs! {
    Spot(spot::Args),
    KillLeader(kill_leader::Args),
    LoseWorker(lose_worker::Args),
    Xid(xid::Args),
    Cut(cut::Args),
    HangRank(hang_rank::Args),
    KillRank(kill_rank::Args),
}

/// Options of all drills.
#[derive(Debug, Clone, clap::Args)]
struct Common {
    /// Run the drill even if the cluster is not marked as staging.
    #[arg(long)]
    yes: bool,
    /// Maximum time to wait until the affected tasks run again.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    within: Millis,
    #[command(flatten)]
    output: OutputArgs,
}
