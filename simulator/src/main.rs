//! `muster-sim`: runs one seed or many. Prints each failure and the command that repeats it; exits
//! with 1 if anything failed.

#![allow(clippy::print_stdout, clippy::print_stderr)]

use muster_sim::saves::{self, results};
use muster_sim::{Caught, Options, Outcome, Plant, run_with};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

/// With the allocator of glibc, a seed spends a fifth of its time there.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: muster-sim --seed N [--mixed] [--hostile | --naming | --plant NAME] [--trace]
       muster-sim --seeds A..B [--mixed] [--hostile | --naming | --plant NAME | --plants | --saves [--results]]

  --mixed       two teams on two racks, also judged for harm; with --plants, only the bugs that do harm
  --hostile     more faults, and longer tasks
  --naming      users name checkpoints while the cluster removes them, and is restored from backups
  --plants      tests every planted bug until its invariant reports it; prints a table
  --saves       runs generated programs through the worker's machine for saves: alone, as gangs, with results
  --results     with --saves, only the programs with results
  --plant NAME  runs with a planted bug; the run must fail:";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str| args.iter().position(|a| a == name).and_then(|i| args.get(i + 1));
    let has = |name: &str| args.iter().any(|a| a == name);
    if has("--help") {
        println!("{}", usage());
        return ExitCode::SUCCESS;
    }
    let plant = match value("--plant").map(|name| (name, Plant::named(name))) {
        None if has("--plant") => return wrong("--plant needs a name"),
        Some((name, None)) => return wrong(&format!("there is no planted bug {name:?}")),
        found => found.and_then(|(_, plant)| plant),
    };
    let hostile = has("--hostile");
    let mixed = has("--mixed");
    let naming = has("--naming");
    let options = move |seed| match plant {
        Some(plant) => Options::planted(seed, plant),
        None if naming => Options::naming(seed),
        None if mixed && hostile => Options::hostile_and_mixed(seed),
        None if mixed => Options::mixed(seed),
        None if hostile => Options::hostile(seed),
        None => Options::new(seed),
    };
    if let Some(seed) = value("--seed").and_then(|s| s.parse().ok()) {
        let outcome = run_with(Options { keep_trace: has("--trace"), ..options(seed) });
        outcome.trace.iter().for_each(|line| println!("{line}"));
        println!("seed {seed}: trace {:016x}, {:?}", outcome.trace_hash, outcome.stats);
        report(&outcome);
        return ExitCode::from(u8::from(!outcome.violations.is_empty()));
    }
    let range = value("--seeds")
        .and_then(|s| s.split_once(".."))
        .and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    match range {
        Some((from, to)) if has("--plants") => {
            let all: Vec<Plant> = Plant::all().filter(|plant| !mixed || plant.does_harm()).collect();
            plants(&all, &(from..to))
        }
        Some((from, to)) if has("--saves") => saves(from..to, has("--results")),
        Some((from, to)) => many(from..to, &options),
        None => wrong("--seed or --seeds is missing"),
    }
}

fn usage() -> String {
    let plants = Plant::all().map(|p| format!("\n    {:<20}  {:<3}  {}", p.name(), p.invariant(), p.about()));
    USAGE.to_owned() + &plants.collect::<String>()
}

fn wrong(what: &str) -> ExitCode {
    eprintln!("error: {what}\n{}", usage());
    ExitCode::from(2)
}

fn report(outcome: &Outcome) {
    if !outcome.violations.is_empty() {
        println!("seed {} FAILED", outcome.seed);
        outcome.violations.iter().for_each(|v| println!("  {v}"));
        println!("  repeat with: {}", outcome.command());
    }
}

/// Totals over many runs.
#[derive(Default)]
struct Sums {
    failed: u64,
    violations: u64,
    virtual_ms: u64,
    attempts: u64,
    moves: u64,
    faults: u64,
    commands: u64,
    calls: u64,
    /// The hashes of all traces together. A change that keeps it has changed no decision.
    traces: u64,
}

impl Sums {
    fn add(&mut self, outcome: &Outcome) {
        self.failed += u64::from(!outcome.violations.is_empty());
        self.violations += outcome.violations.len() as u64;
        self.virtual_ms += outcome.stats.virtual_ms;
        self.attempts += outcome.stats.attempts;
        self.moves += outcome.stats.moves;
        self.faults += outcome.stats.faults;
        self.commands += outcome.stats.commands;
        self.calls += outcome.stats.calls;
        self.traces ^= outcome.trace_hash;
    }

    fn join(mut self, other: Self) -> Self {
        self.failed += other.failed;
        self.violations += other.violations;
        self.virtual_ms += other.virtual_ms;
        self.attempts += other.attempts;
        self.moves += other.moves;
        self.faults += other.faults;
        self.commands += other.commands;
        self.calls += other.calls;
        self.traces ^= other.traces;
        self
    }
}

/// Runs `work` on all cores. Each call of its argument returns the next number of `from..to`, and
/// `None` at the end.
fn on_all_cores<T: Send>(numbers: Range<u64>, work: impl Fn(&dyn Fn() -> Option<u64>) -> T + Sync) -> Vec<T> {
    let next = AtomicU64::new(numbers.start);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|n| *n < numbers.end);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let handles: Vec<_> = (0..threads).map(|_| scope.spawn(|| work(&take))).collect();
        handles.into_iter().filter_map(|h| h.join().ok()).collect()
    })
}

fn saves(seeds: Range<u64>, has_only_results: bool) -> ExitCode {
    let check = |seed| {
        if !has_only_results
            && let Some(fault) = saves::check(seed, None).or_else(|| saves::gangs::check(seed, None))
        {
            return Err(fault);
        }
        results::check(seed, None)
    };
    let found = on_all_cores(seeds.clone(), |next| {
        let verdict =
            |seed: u64| check(seed).inspect_err(|fault| println!("seed {seed} FAILED\n  {fault}")).ok();
        std::iter::from_fn(next).map(verdict).collect::<Vec<_>>()
    });
    let verdicts: Vec<Option<results::Verdict>> = found.into_iter().flatten().collect();
    let failed = verdicts.iter().filter(|verdict| verdict.is_none()).count();
    let tally = results::Tally::of(verdicts.into_iter().flatten());
    println!("seeds {seeds:?}: {failed} failed; {tally}");
    if !tally.are_debts_rare() {
        println!("FAILED: too many tasks do not end with all their results");
    }
    ExitCode::from(u8::from(failed > 0 || !tally.are_debts_rare()))
}

/// Runs the seeds `from..to` on all cores.
fn many(seeds: Range<u64>, options: &(impl Fn(u64) -> Options + Sync)) -> ExitCode {
    let begun = std::time::Instant::now();
    let sums = on_all_cores(seeds.clone(), |next| {
        let mut sums = Sums::default();
        while let Some(seed) = next() {
            let outcome = run_with(options(seed));
            sums.add(&outcome);
            report(&outcome);
        }
        sums
    });
    let threads = sums.len() as f64;
    let sums = sums.into_iter().fold(Sums::default(), Sums::join);
    let count = seeds.end.saturating_sub(seeds.start);
    let took = begun.elapsed().as_secs_f64();
    println!(
        "seeds {count} ({}..{}) cluster-days {:.1} faults {} commands {} calls {} attempts {} moves {} violations {} in {} seeds; traces {:016x}; {took:.1} s, {:.1} ms a seed and core",
        seeds.start,
        seeds.end,
        sums.virtual_ms as f64 / 86_400_000.0,
        sums.faults,
        sums.commands,
        sums.calls,
        sums.attempts,
        sums.moves,
        sums.violations,
        sums.failed,
        sums.traces,
        took * 1000.0 * threads / count.max(1) as f64,
    );
    ExitCode::from(u8::from(sums.failed > 0))
}

/// Runs each plant with the seeds until its own invariant reports it, and prints a table. All
/// plants must be caught.
fn plants(all: &[Plant], seeds: &Range<u64>) -> ExitCode {
    let rows = on_all_cores(0..all.len() as u64, |next| {
        let mut rows = Vec::new();
        while let Some(n) = next() {
            rows.push((n, all[n as usize].hunt(seeds.clone())));
        }
        rows
    });
    let mut rows: Vec<_> = rows.into_iter().flatten().collect();
    rows.sort_by_key(|row| row.0);
    println!("{:<21} {:<4} {:>10} {:>6}  violation", "plant", "by", "first seed", "seeds");
    for (n, caught) in &rows {
        let plant = all[*n as usize];
        let (first, count, violation) = match caught {
            Some(Caught { seed, seeds, violation }) => {
                (seed.to_string(), seeds.to_string(), violation.as_str())
            }
            None => ("-".to_owned(), "-".to_owned(), "MISSED"),
        };
        let violation: String = violation.chars().take(100).collect();
        println!("{:<21} {:<4} {first:>10} {count:>6}  {violation}", plant.name(), plant.invariant());
    }
    let caught: Vec<u64> = rows.iter().filter_map(|r| r.1.as_ref()).map(|c| c.seeds).collect();
    let most = caught.iter().max().copied().unwrap_or_default();
    println!(
        "plants {} caught {} missed {} most seeds {most}",
        all.len(),
        caught.len(),
        all.len() - caught.len()
    );
    ExitCode::from(u8::from(caught.len() < all.len()))
}
