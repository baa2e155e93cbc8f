//! Options of all benchmarks, for `muster bench` and for the program `muster-bench`.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;
use std::ffi::OsString;
use std::path::PathBuf;

const DEFAULT_SEED: u64 = 1;

/// Options of each benchmark.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct Options {
    /// Output format.
    #[arg(long, short, global = true, value_enum, value_name = "FORMAT", default_value = "table")]
    pub output: Output,
    /// Seed for random numbers.
    #[arg(long, global = true, value_name = "N", default_value_t = DEFAULT_SEED)]
    pub seed: u64,
    /// Directory for temporary clusters; a tmpfs would hide the cost of fsync. Default: the
    /// system's temporary directory.
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Exit with 1 if a figure is outside its expected range (bench/ranges/).
    #[arg(long, global = true)]
    pub check: bool,
    /// Keep the directory of the temporary cluster with its logs, and print its path.
    #[arg(long, global = true)]
    pub keep: bool,
    /// Another `muster`, such as the last release, for the members, workers and commands of temporary
    /// clusters. Default: this program.
    #[arg(long, global = true, value_name = "FILE")]
    pub program: Option<PathBuf>,
}

impl Options {
    /// Directory for temporary clusters.
    #[must_use]
    pub fn directory(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// Arguments that set the same options in another program. Defaults are omitted.
    #[must_use]
    pub fn arguments(&self) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = Vec::new();
        if self.output == Output::Json {
            arguments.push("--output=json".into());
        }
        if self.seed != DEFAULT_SEED {
            arguments.push(format!("--seed={}", self.seed).into());
        }
        if let Some(dir) = &self.dir {
            arguments.push("--dir".into());
            arguments.push(dir.into());
        }
        if self.check {
            arguments.push("--check".into());
        }
        if self.keep {
            arguments.push("--keep".into());
        }
        if let Some(program) = &self.program {
            arguments.push("--program".into());
            arguments.push(program.into());
        }
        arguments
    }
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Aligned columns, for people.
    Table,
    /// The JSON document, for programs.
    Json,
}

impl Output {
    /// Formats the document as JSON, or with `table`.
    ///
    /// # Errors
    /// The document cannot be written as JSON.
    pub fn render<D: Serialize>(self, document: &D, table: impl FnOnce(&D) -> String) -> Result<String> {
        Ok(match self {
            Self::Table => table(document),
            Self::Json => serde_json::to_string_pretty(document)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(arguments: Vec<OsString>) -> Options {
        let line = std::iter::once(OsString::from("x")).chain(arguments);
        Line::try_parse_from(line).map(|line| line.options).expect("valid options")
    }

    #[test]
    fn benchmark_options_survive_conversion_to_arguments() {
        let default = parse(Vec::new());
        assert!(default.arguments().is_empty());
        let dir = Some("/a b".into());
        let program = Some("/opt/muster".into());
        let all = Options { output: Output::Json, seed: 7, dir, check: true, keep: true, program };
        assert_eq!(parse(all.arguments()), all);
    }
}
