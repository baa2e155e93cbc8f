//! The verb `search`: the rule of `stop_early` and three usual ones on published learning curves. For each
//! task and seed, 64 curves run in order on 8 slots, one checkpoint in each unit of time.

use crate::chance::Chance;
use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use muster_bench::Options;
use muster_model::search::curve::Curve;
use muster_model::search::table::Search;
use serde::{Deserialize, Serialize};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

const TRIALS: usize = 64;
const SLOTS: usize = 8;
const SEEDS: u32 = 100;
const RULES: [(&str, Rule); 4] = [
    ("muster", Rule::Muster),
    ("halving, a third, from 1", Rule::Halving { factor: 3, first: 1 }),
    ("halving, half, from 5", Rule::Halving { factor: 2, first: 5 }),
    ("median, from 5", Rule::Median),
];

#[derive(Debug, clap::Args)]
pub struct SearchArgs {
    /// Directory with one file TASK.jsonl.gz for each task, or with such a folder nmtlc-curves.
    #[arg(long, value_name = "DIR")]
    traces: PathBuf,
}

#[derive(Clone, Copy)]
enum Rule {
    Muster,
    Halving { factor: usize, first: usize },
    Median,
}

#[derive(Deserialize)]
struct Line {
    perplexity: Vec<f64>,
}

#[derive(Serialize)]
struct Row {
    rule: &'static str,
    task: String,
    /// The share of all checkpoints that ran.
    work: f64,
    /// The share of searches that found a value within 1 % of the best.
    hits: f64,
}

#[derive(Serialize)]
struct Document {
    results: Vec<Row>,
}

fn read(path: &Path) -> Result<Vec<Line>> {
    let file = std::fs::File::open(path)?;
    let is_packed = path.extension().is_some_and(|it| it == "gz");
    let bytes: Box<dyn Read> = if is_packed { Box::new(GzDecoder::new(file)) } else { Box::new(file) };
    let lines = serde_json::Deserializer::from_reader(BufReader::new(bytes)).into_iter::<Line>();
    let mut lines = lines.collect::<Result<Vec<_>, _>>()?;
    lines.retain(|line| !line.perplexity.is_empty());
    ensure!(!lines.is_empty(), "it has no curves");
    Ok(lines)
}

/// The work of one search, and whether it is a hit.
fn replay(rule: Rule, lines: &[Line], seed: u32) -> (f64, bool) {
    let (mut chance, mut left) = (Chance(seed.into()), Vec::from_iter(lines));
    let draw = |_| &left.swap_remove(chance.below(left.len())).perplexity;
    let drawn: Vec<&Vec<f64>> = (0..TRIALS.min(lines.len())).map(draw).collect();
    let mut curves = vec![Curve::default(); drawn.len()];
    // The lowest value of each trial at each checkpoint.
    let mut seen = vec![Vec::<f64>::new(); drawn.len()];
    let (mut running, mut waiting) = (Vec::new(), 0..drawn.len());
    while !running.is_empty() || !waiting.is_empty() {
        running.extend(waiting.by_ref().take(SLOTS - running.len()));
        running.retain(|&i: &usize| {
            let step = seen[i].len() + 1;
            curves[i].add(&Search::default(), Some(step as f64), Some(drawn[i][step - 1]));
            let own = curves[i].at(step as f64);
            seen[i].push(own);
            if step == drawn[i].len() {
                return false;
            }
            let here = || seen.iter().filter_map(|values| values.get(step - 1));
            let better = || here().filter(|value| **value < own).count();
            let stops = match rule {
                Rule::Muster => curves[i].loses(&Search::default(), curves.iter()),
                Rule::Halving { factor, first } => {
                    (0..12).any(|rung| first * factor.pow(rung) == step)
                        && better() >= (here().count() / factor).max(1)
                }
                Rule::Median => step >= 5 && better() > here().count() / 2,
            };
            if stops {
                curves[i] = Curve::default();
            }
            !stops
        });
    }
    let (ran, all) = (seen.concat(), Vec::from_iter(drawn.into_iter().flatten().copied()));
    let lowest = |values: &[f64]| values.iter().copied().fold(f64::INFINITY, f64::min);
    (ran.len() as f64 / all.len() as f64, lowest(&ran) <= 1.01 * lowest(&all))
}

/// # Errors
/// The curves cannot be read.
pub fn run(args: &SearchArgs, options: &Options) -> Result<String> {
    let entries = args.traces.join("nmtlc-curves").read_dir().or_else(|_| args.traces.read_dir());
    let mut tasks = std::collections::BTreeMap::new();
    for entry in entries.with_context(|| format!("cannot read {}", args.traces.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(task) = name.trim_end_matches(".gz").strip_suffix(".jsonl") {
            tasks.insert(
                task.to_owned(),
                read(&path).with_context(|| format!("cannot read {}", path.display()))?,
            );
        }
    }
    ensure!(
        !tasks.is_empty(),
        "{} has no file TASK.jsonl.gz; name the folder nmtlc-curves",
        args.traces.display()
    );
    let mut results = Vec::new();
    for (name, rule) in RULES {
        let mut add = |task: &str, runs: &[(f64, bool)]| {
            let work = runs.iter().map(|run| run.0).sum::<f64>() / runs.len() as f64;
            let hits = runs.iter().filter(|run| run.1).count() as f64 / runs.len() as f64;
            results.push(Row { rule: name, task: task.to_owned(), work, hits });
        };
        let mut all = Vec::new();
        for (task, lines) in &tasks {
            let runs: Vec<_> = (0..SEEDS).map(|seed| replay(rule, lines, seed)).collect();
            add(task, &runs);
            all.extend(runs);
        }
        add("mean", &all);
    }
    options.output.render(&Document { results }, table)
}

fn table(document: &Document) -> String {
    let line = |it: &Row| format!("{:26}{:20}{:.3}  {:5.1} %\n", it.rule, it.task, it.work, 100.0 * it.hits);
    let head = format!("{:26}{:20} WORK     HITS\n", "RULE", "TASK");
    std::iter::once(head).chain(document.results.iter().map(line)).collect()
}
