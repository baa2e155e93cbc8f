//! `muster bench faults`: a simulation of the effective time of one training under published faults.
//!
//! Code map: `trace` the faults · `setup` assumptions and policies · `world` one run · `cluster` the core ·
//! `replicas` one run as a group.

mod cluster;
mod replicas;
mod setup;
mod trace;
mod world;

use anyhow::{Result, anyhow};
use muster_bench::Options;
use replicas::{ReplicaArgs, ReplicaSetup};
use serde::Serialize;
use setup::{GPUS, POLICIES, Setup, Times};
use std::fmt::Write;
use std::path::PathBuf;
use trace::{DAY_MS, Trace};

/// The servers of the trainings.
const GANGS: [usize; 2] = [360, 1_200];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster bench faults --traces ~/traces --health 1")]
pub struct FaultsArgs {
    /// The directory `gpu-server-faults` (github.com/stepfun-ai/InfiniteHBD-Trace), or the one above it.
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
    /// Number of the training's servers that the core sees. The run time grows with its square.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(2..))]
    ranks: u32,
    #[command(flatten)]
    times: Times,
    #[command(flatten)]
    group: ReplicaArgs,
}

#[derive(Serialize)]
struct Document {
    days: f64,
    faults: usize,
    assumptions: Vec<String>,
    results: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    gpus: usize,
    /// What faults do: `exit` or `hang`.
    faults: &'static str,
    policy: &'static str,
    restarts: u64,
    effective_pct: f64,
    waiting_pct: f64,
    start_pct: f64,
    stall_pct: f64,
    lost_work_pct: f64,
    saving_pct: f64,
    /// All time that is not effective, divided by that of a plain requeue.
    lost_ratio: f64,
}

/// The results of all policies.
fn compare(args: &FaultsArgs, trace: &Trace, gang: usize, hangs: bool) -> Result<Vec<Row>> {
    let (servers, ranks) = (gang * 10 / 9, args.ranks.min(gang as u32));
    let trace = trace.for_servers(servers);
    let pct = |ms: u64| 100.0 * ms as f64 / trace.length_ms as f64;
    let times = args.times;
    let mut tallies = Vec::new();
    for (policy, name) in POLICIES {
        tallies.push((name, world::replay(Setup { times, policy, hangs, servers, gang, ranks }, &trace)?));
    }
    for (name, pause_ms) in args.group.rows(hangs) {
        let setup = ReplicaSetup { args: args.group, times, hangs, pause_ms, servers, gang };
        tallies.push((name, replicas::replay(setup, &trace)));
    }
    let mut rows = Vec::new();
    let mut plain = None;
    for (name, it) in tallies {
        let rest = trace.length_ms - it.effective;
        rows.push(Row {
            gpus: gang * GPUS,
            faults: if hangs { "hang" } else { "exit" },
            policy: name,
            restarts: it.restarts,
            effective_pct: pct(it.effective),
            waiting_pct: pct(rest - it.start - it.stall - it.lost - it.saving),
            start_pct: pct(it.start),
            stall_pct: pct(it.stall),
            lost_work_pct: pct(it.lost),
            saving_pct: pct(it.saving),
            lost_ratio: rest as f64 / *plain.get_or_insert(rest) as f64,
        });
    }
    Ok(rows)
}

/// Returns the text for stdout.
///
/// # Errors
/// The trace cannot be read, or the core refuses a command.
pub fn run(args: &FaultsArgs, options: &Options) -> Result<String> {
    let trace = &Trace::read(&args.traces)?;
    let mut results = Vec::new();
    for gang in GANGS {
        let both = std::thread::scope(|scope| {
            [false, true]
                .map(|hangs| scope.spawn(move || compare(args, trace, gang, hangs)))
                .map(|run| run.join())
        });
        for rows in both {
            results.extend(rows.map_err(|_| anyhow!("the replay for {} GPUs has panicked", gang * GPUS))??);
        }
    }
    let mut assumptions = vec![
        "each further 400 servers have a copy of the trace, shifted in time".to_owned(),
        format!(
            "the core sees all free and faulty servers, and a gang of at most {} ranks for the rest",
            args.ranks
        ),
    ];
    assumptions.extend(args.times.sentences());
    assumptions.extend(args.group.sentences());
    let document =
        Document { days: trace.length_ms as f64 / DAY_MS, faults: trace.faults.len(), assumptions, results };
    options.output.render(&document, table)
}

fn table(document: &Document) -> String {
    let Document { days, faults, assumptions, results } = document;
    let mut out = format!("A simulation with a trace of {faults} faults in {days} days. Its assumptions:\n");
    let _ = writeln!(out, "- {}", assumptions.join("\n- "));
    for rows in results.chunk_by(|a, b| a.gpus == b.gpus && a.faults == b.faults) {
        let _ = write!(out, "\n{:<22}", format!("{} GPUs, faults {}", rows[0].gpus, rows[0].faults));
        out.push_str(" effective   waiting     start     stall lost work    saving  restarts loss ratio\n");
        for it in rows {
            let _ = write!(out, "{:<22}", it.policy);
            for pct in [
                it.effective_pct,
                it.waiting_pct,
                it.start_pct,
                it.stall_pct,
                it.lost_work_pct,
                it.saving_pct,
            ] {
                let _ = write!(out, "{pct:>8.2} %");
            }
            let _ = writeln!(out, "{:>10}{:>11.2}", it.restarts, it.lost_ratio);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: FaultsArgs,
    }

    /// The first server fails 9 s after a health check.
    const TRACE: &str = r#"[{"node_id": "a", "event_time": 0.5001, "event_type": "fault_start"},
        {"node_id": "a", "event_time": 0.9, "event_type": "fault_end"}]"#;

    fn rows(ranks: &str, hangs: bool) -> Vec<Row> {
        let args = Line::parse_from(["x", "--traces", ".", "--ranks", ranks]).args;
        compare(&args, &Trace::parse(TRACE).unwrap(), 18, hangs).unwrap()
    }

    #[test]
    fn faults_cost_less_with_each_feature() {
        let (exit, hang) = (rows("4", false), rows("4", true));
        assert!(exit[1].waiting_pct < exit[0].waiting_pct);
        assert!(exit[1].restarts == 1 && exit[0].restarts > 1);
        assert!(hang[2].restarts == 1 && hang[2].stall_pct < hang[1].stall_pct / 4.0);
        assert!(hang[3].start_pct < hang[2].start_pct && hang[4].saving_pct < hang[3].saving_pct);
    }

    #[test]
    fn faults_cost_the_lease_of_a_lost_server() {
        let args = Line::parse_from(["x", "--traces", ".", "--ranks", "4", "--lease", "0"]).args;
        let answering = compare(&args, &Trace::parse(TRACE).unwrap(), 18, false).unwrap();
        for (lost, answering) in rows("4", false).iter().zip(&answering).skip(1) {
            assert!(lost.stall_pct > answering.stall_pct, "{}", lost.policy);
        }
    }

    #[test]
    fn faults_cost_the_same_if_the_core_sees_all_ranks() {
        let of = |ranks| serde_json::to_value([rows(ranks, false), rows(ranks, true)]).unwrap();
        assert_eq!(of("4"), of("18"));
    }

    #[test]
    fn faults_of_a_bad_trace_are_refused() {
        for text in [
            "",
            "[]",
            &TRACE.replace("0.9", "-1"),
            &TRACE.replace("0.9", "1e300"),
            &TRACE.replace("_end", ""),
        ] {
            assert!(Trace::parse(text).is_err(), "{text}");
        }
    }
}
