//! Draws a program that saves: its files and their order, how it writes them, its pauses, and what else it does to
//! its folder. Times are in ms, for a `settle` of one second. Out of scope: the run of a program (`playing`).

use crate::rng::Rng;

pub const SETTLE_MS: i64 = 1_000;

/// Names of the files of a save. Some have a word that suggests a side file, although they make up the save.
const NAMES: [[&str; 4]; 4] = [
    ["model.pt", "optimizer.pt", "rng.bin", "state.json"],
    ["weights.npz", "progress.json", "replay.pkl", "scheduler.pt"],
    ["best_model.pt", "best_optim.pt", "best_scaler.bin", "best_state.json"],
    ["chain.h5", "walkers.dat", "covariance.bin", "restart.txt"],
];
const DIRECTORIES: [&str; 6] = ["", "", "", "run/", "bestseller/", "best-lr/"];

/// How a program writes a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Under a temporary name, which it changes when the file is whole.
    Rename,
    InPlace,
    /// In three pieces, for each of which it opens the file again.
    Reopen,
    /// It adds to the end of the file, which grows with each save.
    Append,
}

/// One file of each save.
#[derive(Debug, Clone)]
pub struct Part {
    pub name: String,
    pub method: Method,
    pub size: u64,
    pub does_size_vary: bool,
    /// The share of the saves that have it, ‰.
    pub permille: u64,
}

impl Part {
    pub fn is_optional(&self) -> bool {
        self.permille < 1_000
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    /// Each save overwrites the one before it.
    Fixed,
    /// `step-30/model.pt` and `step-30-model.pt`. The program keeps two saves.
    StepDirectories,
    StepFiles,
}

/// What a program writes before its first save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartFile {
    None,
    /// This part alone, with the state of step 0.
    Part(usize),
    /// Prepared data, which it never writes again.
    Data,
    Description,
}

/// A file that changes beside the saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SideFile {
    None,
    Log,
    /// It gets a row after each save, from which the program takes its epoch.
    Table,
    /// A small text that is written again every 300 ms.
    Status,
    /// It stays open, and changes in place or grows.
    Buffer,
    Trajectory,
}

/// Where the work of a program is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Saves,
    /// Saves, and after the last one a new file that takes several seconds.
    SavesAndExport,
    /// One new file after the other, each written for longer than `settle`. A resume skips those that exist.
    Results,
    /// Rows of one table.
    Rows,
    /// One file that it opens, changes and closes many times a second.
    Samples,
}

#[derive(Debug, Clone)]
pub struct Program {
    pub work: Work,
    pub parts: Vec<Part>,
    pub directory: &'static str,
    pub naming: Naming,
    pub start_file: StartFile,
    pub side_file: SideFile,
    /// It ends each save with the file `DONE`, which the job names in `checkpoint.done`.
    pub is_declared: bool,
    pub saves: u64,
    /// The shortest rest between two saves. Others are up to 60 % longer.
    pub rest_ms: i64,
    /// The longest pause within a regular save.
    pub pause_ms: i64,
    /// The share of the rests with a lone write of one part, and of the saves with a pause above `settle`, ‰.
    pub lone_permille: u64,
    pub slow_permille: u64,
    /// Its last save never ends.
    pub hangs: bool,
    pub ranks: usize,
    /// The ranks that save, from rank 0 on. The others write only a log.
    pub saving_ranks: usize,
    /// A rank begins its part of a save at most this much after the first one.
    pub lag_ms: i64,
}

impl Program {
    /// The program of a seed, for this number of ranks.
    pub fn draw(seed: u64, ranks: usize) -> Self {
        let rng = &mut Rng::new(seed, "program");
        let is_fast = rng.chance(300);
        let rest_ms = if is_fast { between(rng, 500, 1_100) } else { between(rng, 1_500, 4_000) };
        let naming = rng.pick(&[Naming::Fixed, Naming::Fixed, Naming::StepDirectories, Naming::StepFiles]);
        let parts = draw_parts(rng, naming, is_fast);
        let work = if ranks > 1 { Work::Saves } else { draw_work(rng, &parts) };
        let has_saves = matches!(work, Work::Saves | Work::SavesAndExport);
        let longest_pause_ms = (rest_ms / 2).min(SETTLE_MS - 200);
        Self {
            work,
            directory: rng.pick(&DIRECTORIES),
            naming,
            start_file: draw_start_file(rng, &parts),
            parts,
            side_file: if has_saves {
                draw_side_file(rng, is_fast)
            } else {
                rng.pick(&[SideFile::None, SideFile::Log])
            },
            is_declared: has_saves && rng.chance(100),
            saves: rng.range(5, 9),
            rest_ms,
            pause_ms: rng.pick(&[5, longest_pause_ms / 2, longest_pause_ms]),
            lone_permille: rng.pick(&[0, 0, 150, 300]),
            slow_permille: rng.pick(&[0, 0, 0, 150]),
            hangs: work == Work::Saves && rng.chance(300),
            ranks,
            saving_ranks: if rng.chance(250) { 1 } else { ranks },
            lag_ms: rng.pick(&[0, longest_pause_ms / 2, longest_pause_ms]),
        }
    }

    /// The path of a part in a save of a rank.
    pub fn path(&self, name: &str, save: u64, rank: usize) -> String {
        let directory = self.directory;
        let step = save * 10;
        let name = if self.saving_ranks > 1 { format!("rank{rank}_{name}") } else { name.to_owned() };
        match self.naming {
            Naming::Fixed => format!("{directory}{name}"),
            Naming::StepDirectories => format!("{directory}step-{step}/{name}"),
            Naming::StepFiles => format!("{directory}step-{step}-{name}"),
        }
    }

    /// The pattern for `checkpoint.done`.
    pub fn done(&self) -> Option<&'static str> {
        self.is_declared.then_some("**/*DONE")
    }
}

pub fn between(rng: &mut Rng, from_ms: i64, to_ms: i64) -> i64 {
    rng.range(from_ms.unsigned_abs(), to_ms.unsigned_abs()).cast_signed()
}

fn draw_work(rng: &mut Rng, parts: &[Part]) -> Work {
    // Beside files that only grow, another one that grows looks like more of the same work.
    let only_grows = parts.iter().all(|part| part.method == Method::Append || part.is_optional());
    let export = if only_grows { Work::Saves } else { Work::SavesAndExport };
    if rng.chance(800) { Work::Saves } else { rng.pick(&[export, Work::Results, Work::Rows, Work::Samples]) }
}

fn draw_parts(rng: &mut Rng, naming: Naming, is_fast: bool) -> Vec<Part> {
    let mut names = rng.pick(&NAMES).to_vec();
    let mut parts = Vec::new();
    for _ in 0..rng.pick(&[1, 2, 2, 2, 3, 4]) {
        let name = names.remove(rng.index(names.len()));
        parts.push(draw_part(rng, name, naming, 1_000));
    }
    // A text that comes quickly or with a step, and data now and then, look like reports beside the real saves.
    let looks_like_reports =
        (is_fast || naming == Naming::StepFiles) && parts.iter().all(|part| is_text(&part.name));
    if rng.chance(300) && !looks_like_reports {
        let name = rng.pick(&["best.pt", "lowest_loss.pt"]);
        let permille = rng.pick(&[300, 700]);
        let optional = draw_part(rng, name, naming, permille);
        parts.insert(rng.index(parts.len() + 1), optional);
    }
    parts
}

fn draw_part(rng: &mut Rng, name: &str, naming: Naming, permille: u64) -> Part {
    let methods = [Method::Rename, Method::Rename, Method::InPlace, Method::InPlace, Method::Reopen];
    let can_grow = naming == Naming::Fixed && permille == 1_000;
    let method = if can_grow && rng.chance(100) { Method::Append } else { rng.pick(&methods) };
    Part {
        name: name.to_owned(),
        method,
        size: if is_text(name) { 300 } else { rng.pick(&[60_000, 210_000, 420_000]) },
        does_size_vary: method != Method::Reopen && rng.chance(200),
        permille,
    }
}

pub fn is_text(name: &str) -> bool {
    name.ends_with(".json") || name.ends_with(".txt")
}

fn draw_start_file(rng: &mut Rng, parts: &[Part]) -> StartFile {
    let part = StartFile::Part(rng.index(parts.len()));
    rng.pick(&[StartFile::None, StartFile::None, part, part, StartFile::Data, StartFile::Description])
}

fn draw_side_file(rng: &mut Rng, is_fast: bool) -> SideFile {
    use SideFile::{Buffer, Log, Table, Trajectory};
    // A status that comes about as often as the saves looks like a part of them.
    let status = if is_fast { SideFile::None } else { SideFile::Status };
    if rng.chance(500) { SideFile::None } else { rng.pick(&[Log, Table, status, Buffer, Trajectory]) }
}
