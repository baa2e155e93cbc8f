//! Draws a program that works through numbered items, and writes a result for each. Out of scope: its run (`run`).

use crate::rng::Rng;
use crate::saves::programs::between;
use muster_model::jobs::job_spec::CheckpointSpec;

/// Each scan compares all results, so a program has at most this many.
const ITEMS_MAX: i64 = 250;

/// How a program writes its results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// It appends a row to one table.
    Rows { stays_open: bool },
    /// One file each, in several writes. After a restart, it skips the files that exist.
    InPlace,
    /// The same under a temporary name, which it changes when the file is whole.
    Renamed,
}

/// How it saves the number of its next item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Saving {
    /// Its results in `checkpoint.dir` are all its state.
    Never,
    /// In `checkpoint.dir`.
    Silently,
    /// The same, and then it runs `muster checkpoint commit`.
    CommitsFolder,
    /// The job has no `checkpoint.dir`.
    CommitsPath,
}

/// What it does at the signal of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    Dies,
    Ignores,
    /// It finishes its item, saves, and exits.
    Saves,
}

#[derive(Debug, Clone)]
pub struct Program {
    pub output: Output,
    /// The results are in `checkpoint.dir`.
    pub is_inside: bool,
    pub stem: &'static str,
    /// Only the content of an `npy` tells whether it is whole.
    pub extension: &'static str,
    pub does_size_vary: bool,
    pub items: u64,
    /// The time in which it writes a result, and that between two.
    pub write_ms: i64,
    pub gap_ms: i64,
    pub saving: Saving,
    pub items_per_save: u64,
    pub reaction: Reaction,
    pub settle_ms: u64,
}

impl Program {
    pub fn draw(seed: u64) -> Self {
        use Saving::{CommitsFolder, CommitsPath, Never, Silently};
        let rng = &mut Rng::new(seed, "program with results");
        let period_ms = rng.pick(&[10, 30, 100, 100, 400, 1_500]);
        let items = (between(rng, 2_000, 10_000) / period_ms).clamp(8, ITEMS_MAX).unsigned_abs();
        let write_ms = period_ms * rng.pick(&[4, 8]) / 10;
        let saving = rng.pick(&[Never, Silently, Silently, CommitsFolder, CommitsPath]);
        let rows = Output::Rows { stays_open: rng.chance(500) };
        Self {
            output: rng.pick(&[rows, Output::InPlace, Output::InPlace, Output::Renamed]),
            is_inside: saving == Never || (saving != CommitsPath && rng.chance(400)),
            stem: rng.pick(&["sample-", "part-", "img_"]),
            extension: rng.pick(&["npy", "txt", "bin"]),
            does_size_vary: rng.chance(300),
            items,
            write_ms,
            gap_ms: period_ms - write_ms - 1,
            saving,
            items_per_save: (items / rng.range(3, 6)).max(1),
            reaction: rng.pick(&[Reaction::Dies, Reaction::Ignores, Reaction::Saves]),
            settle_ms: rng.pick(&[300, 1_000]),
        }
    }

    pub fn spec(&self) -> CheckpointSpec {
        let dir = (self.saving != Saving::CommitsPath).then(|| "run".into());
        CheckpointSpec { dir, settle_ms: self.settle_ms, ..CheckpointSpec::default() }
    }

    /// How long all items take, without the saves.
    pub fn run_ms(&self) -> i64 {
        self.items.cast_signed() * (self.write_ms + self.gap_ms + 1)
    }

    /// The file that has the result of an item.
    pub fn path(&self, item: u64) -> String {
        let directory = if self.is_inside { "results" } else { "out" };
        match self.output {
            Output::Rows { .. } => format!("{directory}/predictions.jsonl"),
            Output::InPlace | Output::Renamed => {
                format!("{directory}/{}{item}.{}", self.stem, self.extension)
            }
        }
    }
}
