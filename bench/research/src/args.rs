//! The command line: verbs, the options that they share with `muster bench`, and the dispatcher.

use crate::failure::{Failure, USAGE};
use crate::schedule::{backlog, gavel, moves, share, shockwave};
use crate::{autoscale, decide, faults, replay_args, scale_in, search};
use anyhow::{Result, ensure};
use clap::error::ErrorKind;
use clap::{Args, Parser, Subcommand};
use muster_bench::{Finished, Measurement, Options, research};
use std::ffi::OsString;

/// Benchmarks for research on scheduling and autoscaling. They run published traces and virtual
/// clusters with the code of Muster.
#[derive(Debug, Parser)]
#[command(
    name = "muster-bench",
    version,
    max_term_width = 110,
    after_help = "Example:\n  muster bench decide --output json"
)]
pub struct Line {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    connection: Connection,
}

/// Connection options of `muster`. No verb of this program uses a cluster, so they are rejected
/// with that reason.
#[derive(Debug, Args)]
struct Connection {
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    context: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "ADDR,…", value_delimiter = ',')]
    address: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(about = research::AUTOSCALE)]
    Autoscale(autoscale::AutoscaleArgs),
    #[command(about = research::DECIDE)]
    Decide(decide::DecideArgs),
    #[command(about = research::SCALE_IN)]
    ScaleIn(scale_in::ScaleInArgs),
    #[command(about = research::GAVEL)]
    Gavel(gavel::GavelArgs),
    #[command(about = research::SHOCKWAVE)]
    Shockwave(shockwave::ShockwaveArgs),
    #[command(about = research::MOVES)]
    Moves(moves::MovesArgs),
    #[command(about = research::SHARE)]
    Share(share::ShareArgs),
    #[command(about = research::BACKLOG)]
    Backlog(backlog::BacklogArgs),
    #[command(about = research::REPLAY)]
    Replay(replay_args::ReplayArgs),
    #[command(about = research::FAULTS)]
    Faults(faults::FaultsArgs),
    #[command(about = research::SEARCH)]
    Search(search::SearchArgs),
}

/// Parses the command line. Help and version are printed and end the program with exit code 0.
///
/// # Errors
/// The usage is wrong.
pub fn parse(raw: Vec<OsString>, json: bool) -> Result<Line, Failure> {
    Line::try_parse_from(raw).map_err(|error| {
        let is_help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
        let is_missing = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
        if json && !is_help && !is_missing {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            return Failure::usage(first.trim_start_matches("error: "));
        }
        let _ = error.print();
        Failure::silent(if is_help { 0 } else { USAGE })
    })
}

/// Runs the benchmark.
///
/// # Errors
/// The benchmark fails or does not support an option.
pub fn run(line: Line) -> Result<Finished, Failure> {
    measure(line).map_err(|error| Failure::new("BENCH", format!("{error:#}")))
}

fn measure(Line { verb, options, connection }: Line) -> Result<Finished> {
    ensure!(
        connection.context.is_none() && connection.address.is_empty(),
        "this benchmark does not use a cluster; leave --context and --address out"
    );
    match verb {
        Verb::Replay(args) => Ok(Finished { text: replay_args::run(&args, &options)?, passed: true }),
        Verb::Autoscale(args) => Ok(Finished { text: autoscale::run(&args, &options)?, passed: true }),
        Verb::Faults(args) => Ok(Finished { text: faults::run(&args, &options)?, passed: true }),
        Verb::Search(args) => Ok(Finished { text: search::run(&args, &options)?, passed: true }),
        Verb::Decide(args) => {
            let mut measurement = Measurement::start("decide", &options)?;
            decide::run(&args, options.seed, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::Gavel(args) => {
            let mut measurement = Measurement::start("gavel", &options)?;
            gavel::run(&args, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::Shockwave(args) => {
            let mut measurement = Measurement::start("shockwave", &options)?;
            shockwave::run(&args, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::Moves(args) => {
            let mut measurement = Measurement::start("moves", &options)?;
            moves::run(&args, options.seed, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::Share(args) => {
            let mut measurement = Measurement::start("share", &options)?;
            share::run(&args, options.seed, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::Backlog(args) => {
            let mut measurement = Measurement::start("backlog", &options)?;
            backlog::run(&args, options.seed, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
        Verb::ScaleIn(args) => {
            let mut measurement = Measurement::start("scale-in", &options)?;
            scale_in::run(&args, options.seed, &mut measurement.recorder)?;
            measurement.finish(&options)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_line_is_consistent() {
        Line::command().debug_assert();
    }

    #[test]
    fn options_are_accepted_before_and_after_the_verb() {
        for line in ["x --seed=7 --check decide --tasks 10", "x decide --tasks 10 --check --seed 7"] {
            let line = Line::try_parse_from(line.split(' ')).expect("a valid command line");
            assert!(line.options.check && line.options.seed == 7);
        }
    }

    #[test]
    fn cluster_options_are_rejected_with_the_reason() {
        let line = Line::try_parse_from(["x", "decide", "--context", "prod"]).expect("a valid command line");
        let error = measure(line).expect_err("no cluster is used").to_string();
        assert!(error.contains("--context"), "{error}");
    }
}
