//! `muster bench autoscale`: cost and waiting time of a stream of tasks if the core's `decide`
//! scales the pools, compared with other rules. Arrivals, spot availability and prices are recorded
//! ones.
//!
//! Code map: `stream` arrivals · `market` machines and prices · `world` the replay · `outcome`
//! measurements · `muster`, `kubernetes`, `target`, `fixed` the rules · `contest` settings, and
//! cost at equal waiting time · `document` table and JSON. Only the core runs, without a cluster or
//! network.

mod contest;
mod document;
mod fixed;
mod kubernetes;
mod market;
mod muster;
mod outcome;
pub mod stream;
mod target;
mod world;
#[cfg(test)]
mod world_test;

use crate::seeds::seeds;
use anyhow::Result;
use contest::{Plan, Traces, contest, load};
use document::Document;
use muster_bench::{Options, say};
use std::path::PathBuf;
pub use stream::Part;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench autoscale --traces ~/traces --seeds 1-5 --output json")]
pub struct AutoscaleArgs {
    /// Directory with `alibaba-gpu-v2023/` (github.com/alibaba/clusterdata,
    /// `cluster-trace-gpu-v2023`) and `spot-aws/` (github.com/skypilot-org/spot-traces).
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
    /// First and last seed. Each seed selects other sections of the traces.
    #[arg(long, value_name = "FIRST-LAST", default_value = "1-5")]
    seeds: String,
    /// Days of arrivals in each run.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=14))]
    days: u64,
    /// Part of the traces to replay.
    #[arg(long, value_enum, default_value = "reported")]
    part: Part,
}

/// Runs the benchmark and returns the text for stdout.
///
/// # Errors
/// A file is missing or invalid, or the seeds are invalid.
pub fn run(args: &AutoscaleArgs, options: &Options) -> Result<String> {
    let plan = Plan { part: args.part, days: args.days, seeds: seeds(&args.seeds)? };
    let traces = Traces::read(&args.traces, plan.part)?;
    let curves = contest(&traces, &plan, |name, spot, point| {
        let market = if spot { "spot first" } else { "on demand" };
        let figures = &point.figures;
        say(&format!(
            "{market}: {name}, {}: {:.0} USD, {:.0} s",
            point.setting, figures.usd, figures.mean_wait_s
        ));
    });
    let document = Document::new(&plan, load(&traces, &plan), curves);
    options.output.render(&document, Document::table)
}
