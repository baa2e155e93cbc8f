//! muster-sim: simulates the whole cluster in one thread, in virtual time, from one seed.
//!
//! Real code: `State`, `Leader`, the scheduler, the DAG, `Agent`, `Saver`, `Grader`. Modelled: the log (commit,
//! election, proposals that are lost or that commit after their caller gave up), the network,
//! processes, machines and clocks. A run has a phase with faults, then the heal, and then
//! everything must finish. Properties are checked as events happen, one file each in `invariants`.
//!
//! Architecture invariants: no runtime, clock, thread or file. All randomness comes from the seed,
//! so a seed reproduces a run exactly.

mod cloud;
mod connections;
mod disks;
mod event;
mod faults;
mod groups;
mod harm;
mod invariants;
pub mod linearize;
#[cfg(test)]
mod linearize_test;
mod machines;
mod mutations;
mod naming;
mod network;
mod observe;
mod options;
mod oracle;
mod outage;
mod reference;
pub mod register;
mod repairs;
mod replicas;
mod rng;
mod run;
pub mod saves;
mod store;
mod trace;
mod users;
mod world;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use mutations::{Caught, Plant};
pub use options::Options;
pub use rng::Rng;
pub use world::Stats;

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub seed: u64,
    pub hostile: bool,
    pub mixed: bool,
    pub naming: bool,
    pub plant: Option<Plant>,
    pub trace_hash: u64,
    pub stats: Stats,
    /// Kinds of commands that took effect, and causes with which attempts ended.
    pub seen: BTreeSet<String>,
    /// Properties that did not hold. The run ends at the first.
    pub violations: Vec<String>,
    /// Every event, if a trace was requested.
    pub trace: Vec<String>,
}

impl Outcome {
    /// The command that repeats this run with a trace.
    #[must_use]
    pub fn command(&self) -> String {
        let hostile = if self.hostile { " --hostile" } else { "" };
        let kind = match self.plant {
            Some(plant) => format!(" --plant {}", plant.name()),
            None if self.naming => " --naming".to_owned(),
            None if self.mixed => format!(" --mixed{hostile}"),
            None => hostile.to_owned(),
        };
        format!("cargo run --release -p muster-sim -- --seed {}{kind} --trace", self.seed)
    }
}

/// Runs `seed` with its default options.
#[must_use]
pub fn run(seed: u64) -> Outcome {
    run_with(Options::new(seed))
}

/// Runs a simulation with these options.
#[must_use]
pub fn run_with(options: Options) -> Outcome {
    if options.naming {
        return naming::run(&options);
    }
    let (seed, hostile, plant) = (options.seed, options.hostile, options.plant);
    let mixed = options.mixed;
    let mut world = world::World::new(options);
    // A panic of the code under test is a failure of this seed, which must be reported.
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| world.run())) {
        world.violate(panic_text(&*panic));
    }
    Outcome {
        seed,
        hostile,
        mixed,
        naming: false,
        plant,
        trace_hash: world.trace.hash(),
        stats: world.stats,
        seen: world.oracle.seen,
        violations: world.violations,
        trace: world.trace.into_lines(),
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    format!("panic: {}", text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown"))
}
