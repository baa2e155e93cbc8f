//! Verbs of `muster bench` that `muster_bench_research` runs. They are listed here; only that
//! crate reads their arguments.

use muster_bench::{Options, research};
use muster_client::global::Global;
use std::ffi::OsString;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    #[command(about = research::AUTOSCALE)]
    Autoscale(Arguments),
    #[command(about = research::DECIDE)]
    Decide(Arguments),
    #[command(about = research::SCALE_IN)]
    ScaleIn(Arguments),
    #[command(about = research::GAVEL)]
    Gavel(Arguments),
    #[command(about = research::SHOCKWAVE)]
    Shockwave(Arguments),
    #[command(about = research::MOVES)]
    Moves(Arguments),
    #[command(about = research::SHARE)]
    Share(Arguments),
    #[command(about = research::BACKLOG)]
    Backlog(Arguments),
    #[command(about = research::REPLAY)]
    Replay(Arguments),
    #[command(about = research::FAULTS)]
    Faults(Arguments),
    #[command(about = research::SEARCH)]
    Search(Arguments),
}

/// Arguments as typed. `--help` is one of them, so that the verb prints its own options.
#[derive(Debug, clap::Args)]
#[command(
    disable_help_flag = true,
    after_help = "`muster bench COMMAND --help` shows the options, for example:\n  muster bench replay --help"
)]
pub struct Arguments {
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    typed: Vec<OsString>,
}

impl Verb {
    /// The command line of the verb. The options that all verbs share are already parsed and
    /// come first.
    pub fn arguments(self, global: &Global, options: &Options) -> Vec<OsString> {
        let (name, Arguments { typed }) = match self {
            Self::Autoscale(arguments) => ("autoscale", arguments),
            Self::Decide(arguments) => ("decide", arguments),
            Self::ScaleIn(arguments) => ("scale-in", arguments),
            Self::Gavel(arguments) => ("gavel", arguments),
            Self::Shockwave(arguments) => ("shockwave", arguments),
            Self::Moves(arguments) => ("moves", arguments),
            Self::Share(arguments) => ("share", arguments),
            Self::Backlog(arguments) => ("backlog", arguments),
            Self::Replay(arguments) => ("replay", arguments),
            Self::Faults(arguments) => ("faults", arguments),
            Self::Search(arguments) => ("search", arguments),
        };
        let mut line = options.arguments();
        line.extend(global.context.iter().map(|context| OsString::from(format!("--context={context}"))));
        line.extend(global.address.iter().map(|address| OsString::from(format!("--address={address}"))));
        line.push(name.into());
        line.extend(typed);
        line
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Args, Verb};
    use crate::args::{Cli, Command};
    use clap::Parser;

    /// The command line of `muster-bench` that follows from one of `muster`.
    fn forwarded(line: &str) -> String {
        let cli = Cli::try_parse_from(line.split(' ')).expect("a valid command line");
        let Command::Bench(Args { verb: Verb::Research(verb), options }) = cli.command else {
            panic!("`{line}` is not a research verb")
        };
        let words = verb.arguments(&cli.global, &options);
        words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn research_verb_gets_its_arguments_as_typed() {
        for (line, expected) in [
            ("muster bench replay openb --traces x -o json", "replay openb --traces x -o json"),
            ("muster bench replay --traces x openb --check", "replay --traces x openb --check"),
            ("muster bench decide", "decide"),
        ] {
            assert_eq!(forwarded(line), expected);
        }
    }

    #[test]
    fn research_verb_prints_the_help_of_the_program() {
        assert_eq!(forwarded("muster bench replay --help"), "replay --help");
        assert_eq!(forwarded("muster bench decide -h"), "decide -h");
    }

    #[test]
    fn shared_options_are_forwarded_from_every_position() {
        assert_eq!(
            forwarded("muster --context prod bench --seed 7 scale-in --check --count 10"),
            "--seed=7 --check --context=prod scale-in --count 10"
        );
    }
}
