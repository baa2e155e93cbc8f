//! Runs in which users name checkpoints, and the cluster removes them or is restored from a backup.
//!
//! Only the state is real here, and each command takes effect at once. The store is the model of the other runs.
//! So a run is short enough for weeks of virtual time and several restores, which would invalidate what the other
//! invariants have recorded. `trainings` saves and removes, `users` names, `restore` replaces the state, and
//! `i57_names` judges after each step.

mod i57_names;
mod restore;
mod trainings;
mod users;

use crate::mutations::Plant;
use crate::rng::Rng;
use crate::store::Shelf;
use crate::trace::Trace;
use crate::{Options, Outcome, Stats, panic_text};
use i57_names::Promises;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::reply::Reply;
use muster_state::test_state::TestState;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Number of steps of a run.
const STEPS: usize = 250;

/// A step, and how often it is chosen.
type Action = (fn(&mut Run), u64);

const ACTIONS: [Action; 13] = [
    (Run::submit_training, 2),
    (Run::save, 50),
    (Run::interrupt, 4),
    (Run::succeed, 1),
    (Run::tidy, 3),
    (Run::retire, 2),
    (Run::pin, 5),
    (Run::unpin, 3),
    (Run::submit_reader, 3),
    (Run::finish_reader, 3),
    (Run::change_stored_job, 5),
    (Run::back_up, 3),
    (Run::restore, 3),
];

struct Run {
    rng: Rng,
    plant: Option<Plant>,
    cluster: TestState,
    store: BTreeMap<IndexRef, Shelf>,
    /// The `keep` of each training.
    trainings: BTreeMap<JobId, usize>,
    /// The lists in the records of removed jobs.
    removed: BTreeMap<IndexRef, Vec<Checkpoint>>,
    backup: Option<restore::Backup>,
    promises: Promises,
    trace: Trace,
    stats: Stats,
    seen: BTreeSet<String>,
}

impl Run {
    fn apply(&mut self, command: Command) -> Reply {
        self.stats.commands += 1;
        let text = format!("{command:?}");
        // The state checks itself with each placement and submission. More would take most of the time.
        let reply = self.cluster.apply_unchecked(&command).reply;
        self.trace.note(self.cluster.tick, "command", text.len() as u64, 0, || format!("{text}: {reply:?}"));
        reply
    }

    fn see(&mut self, what: &str) {
        self.seen.insert(what.to_owned());
    }

    /// One of these, unless there is none.
    fn choose<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.rng.index(all.len())).cloned()
    }

    /// The first violation.
    fn play(&mut self) -> Option<String> {
        self.submit_training();
        let weighted = ACTIONS.iter().flat_map(|(action, weight)| (0..*weight).map(move |_| *action));
        let weighted: Vec<fn(&mut Self)> = weighted.collect();
        (0..STEPS).find_map(|_| {
            self.cluster.tick += self.rng.range(1_000, 60_000);
            self.rng.pick(&weighted)(self);
            self.violation()
        })
    }
}

pub(crate) fn run(options: &Options) -> Outcome {
    let mut run = Run {
        rng: Rng::new(options.seed, "naming"),
        plant: options.plant,
        cluster: TestState::with_worker(0),
        store: BTreeMap::new(),
        trainings: BTreeMap::new(),
        removed: BTreeMap::new(),
        backup: None,
        promises: Promises::default(),
        trace: Trace::new(options.keep_trace),
        stats: Stats::default(),
        seen: BTreeSet::new(),
    };
    let violation =
        catch_unwind(AssertUnwindSafe(|| run.play())).unwrap_or_else(|panic| Some(panic_text(&*panic)));
    Outcome {
        seed: options.seed,
        hostile: false,
        mixed: false,
        naming: true,
        plant: options.plant,
        trace_hash: run.trace.hash(),
        stats: Stats { virtual_ms: run.cluster.tick, ..run.stats },
        seen: run.seen,
        violations: violation.into_iter().collect(),
        trace: run.trace.into_lines(),
    }
}
