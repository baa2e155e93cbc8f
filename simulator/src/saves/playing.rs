//! Runs a drawn program in virtual time. Its ranks begin each save together, apart from their lag.

use super::programs::{Method, Naming, Part, Program, SETTLE_MS, SideFile, StartFile, Work, between};
use super::timeline::{File, FileEvent, Folder, LoneWrite, Purpose, Timeline, TrueSave};
use crate::rng::Rng;

/// The time for one piece of a file, and between two changes of a side file.
const PIECE_MS: i64 = 20;
const SIDE_MS: i64 = 300;
/// Longer than the time after which a doubtful save is stored.
const HANG_MS: i64 = 13 * SETTLE_MS;
/// The time for which a program runs on after its last save, at most.
const LAST_REST_MS: i64 = 3 * SETTLE_MS;

/// The timeline of each rank.
pub fn play(program: &Program, seed: u64) -> Vec<Timeline> {
    let rng = &mut Rng::new(seed, "rests");
    let mut ranks: Vec<Rank<'_>> = (0..program.ranks).map(|rank| Rank::new(program, seed, rank)).collect();
    let start_ms = between(rng, 100, 3_000);
    for rank in &mut ranks[..program.saving_ranks] {
        rank.now_ms = start_ms;
        rank.write_start_file();
    }
    match program.work {
        Work::Saves => play_saves(program, &mut ranks, rng),
        Work::SavesAndExport => {
            play_saves(program, &mut ranks, rng);
            ranks[0].write_slowly("export.onnx");
        }
        Work::Results => ranks[0].write_results(),
        Work::Rows => ranks[0].write_progress("predictions.jsonl", 30, 300),
        Work::Samples => ranks[0].write_progress("samples.h5", 400, 30),
    }
    let end_ms = latest_ms(&ranks) + if program.hangs { HANG_MS } else { LAST_REST_MS };
    ranks.into_iter().map(|rank| rank.finish(end_ms)).collect()
}

fn latest_ms(ranks: &[Rank<'_>]) -> i64 {
    ranks.iter().map(|rank| rank.now_ms).max().unwrap_or(0)
}

fn play_saves(program: &Program, ranks: &mut [Rank<'_>], rng: &mut Rng) {
    let mut begin_ms = latest_ms(ranks) + rng.pick(&[50, 400, 2_000, 6_000]);
    for number in 1..=program.saves {
        let is_in_save = |part: &Part| rng.chance(part.permille);
        let has_parts: Vec<bool> = program.parts.iter().map(is_in_save).collect();
        let is_last = number == program.saves;
        let plan = SavePlan {
            number,
            parts: (0..has_parts.len()).filter(|at| has_parts[*at]).collect(),
            is_slow: rng.chance(program.slow_permille),
            hanging_rank: (is_last && program.hangs).then(|| rng.index(program.saving_ranks)),
        };
        for rank in &mut ranks[..program.saving_ranks] {
            rank.now_ms =
                begin_ms + if program.saving_ranks > 1 { between(rng, 0, program.lag_ms) } else { 0 };
            rank.save(&plan);
        }
        let rest_ms = between(rng, program.rest_ms, program.rest_ms * 8 / 5);
        begin_ms = latest_ms(ranks) + rest_ms;
        if !is_last && rng.chance(program.lone_permille) {
            let at_ms = latest_ms(ranks) + between(rng, 1, rest_ms);
            let rank = &mut ranks[rng.index(program.saving_ranks)];
            rank.now_ms = at_ms;
            rank.write_alone(rng.pick(&plan.parts), number);
            begin_ms = begin_ms.max(rank.now_ms);
        }
    }
}

/// What all ranks do in one save.
struct SavePlan {
    number: u64,
    /// The indices of its parts, in their order.
    parts: Vec<usize>,
    is_slow: bool,
    hanging_rank: Option<usize>,
}

/// One rank while it runs.
struct Rank<'a> {
    program: &'a Program,
    rank: usize,
    rng: Rng,
    now_ms: i64,
    serials: u64,
    folder: Folder,
    timeline: Timeline,
}

impl<'a> Rank<'a> {
    fn new(program: &'a Program, seed: u64, rank: usize) -> Self {
        let rng = Rng::new(seed, &format!("rank {rank}"));
        Self {
            program,
            rank,
            rng,
            now_ms: 0,
            serials: 0,
            folder: Folder::new(),
            timeline: Timeline::default(),
        }
    }

    fn write_start_file(&mut self) {
        let has_saves = matches!(self.program.work, Work::Saves | Work::SavesAndExport);
        match self.program.start_file {
            StartFile::Part(part) if has_saves => self.write_alone(part, 0),
            StartFile::Data => self.write_in_place("tokens.npy", Purpose::Other, 100_000),
            StartFile::Description => self.write_in_place("run_info.json", Purpose::Other, 30),
            StartFile::None | StartFile::Part(_) => {}
        }
    }

    fn write_alone(&mut self, part: usize, number: u64) {
        self.timeline.lone_writes.push(LoneWrite { began_ms: self.now_ms, part });
        self.write_part(&self.program.parts[part], number);
    }

    fn save(&mut self, plan: &SavePlan) {
        let program = self.program;
        let number = plan.number;
        let files =
            plan.parts.iter().map(|at| (program.path(&program.parts[*at].name, number, self.rank), *at));
        let mut save =
            TrueSave { number, began_ms: self.now_ms, files: files.collect(), ..TrueSave::default() };
        // The part before which something irregular happens.
        let odd_position = 1 + self.rng.index(plan.parts.len() - 1);
        let hangs = plan.hanging_rank == Some(self.rank);
        for (position, part) in plan.parts.iter().enumerate() {
            if position == odd_position && hangs {
                return self.timeline.saves.push(save);
            }
            if position == odd_position && plan.is_slow {
                save.is_slow = true;
                self.now_ms += between(&mut self.rng, SETTLE_MS, 3 * SETTLE_MS);
            } else if position > 0 {
                self.pause();
            }
            self.write_part(&program.parts[*part], number);
        }
        if program.is_declared && self.rank == 0 {
            self.write_in_place(&program.path("DONE", number, 0), Purpose::Other, 0);
        }
        save.ended_ms = Some(self.now_ms);
        self.timeline.saves.push(save);
        if program.side_file == SideFile::Table {
            self.pause();
            self.append("history.csv", Purpose::Other, 10);
        }
        self.remove_old_save(number);
    }

    fn remove_old_save(&mut self, number: u64) {
        let Some(old) = number.checked_sub(2).filter(|_| self.program.naming != Naming::Fixed) else {
            return;
        };
        let names = self.program.parts.iter().map(|part| part.name.as_str()).chain(["DONE"]);
        for name in names {
            self.remove(&self.program.path(name, old, self.rank));
        }
    }

    fn pause(&mut self) {
        self.now_ms += between(&mut self.rng, 1, self.program.pause_ms);
    }

    fn write_part(&mut self, part: &Part, number: u64) {
        let path = self.program.path(&part.name, number, self.rank);
        let purpose = Purpose::Part(number);
        let size = if part.does_size_vary { self.rng.range(part.size / 2, part.size) } else { part.size };
        match part.method {
            Method::InPlace => self.write_in_place(&path, purpose, size),
            Method::Append => self.append(&path, purpose, size),
            Method::Rename => {
                let temporary = format!("{path}.tmp");
                self.write_in_place(&temporary, Purpose::Other, size);
                let file = File { purpose, changed_ms: self.now_ms, ..self.folder[&temporary] };
                self.remove(&temporary);
                self.put(&path, file);
                self.now_ms += 1;
            }
            Method::Reopen => {
                for piece in 1..=3 {
                    let file = self.rewritten(&path);
                    self.put(&path, File { purpose, size: size * piece / 3, is_whole: piece == 3, ..file });
                    self.now_ms += 1;
                    if piece < 3 {
                        self.pause();
                    }
                }
            }
        }
    }

    fn write_in_place(&mut self, path: &str, purpose: Purpose, size: u64) {
        let pieces = (size / 100_000).max(1);
        self.write_pieces(path, purpose, size, pieces, PIECE_MS);
    }

    /// Truncates a file, fills it, and closes it.
    fn write_pieces(&mut self, path: &str, purpose: Purpose, size: u64, pieces: u64, piece_ms: i64) {
        let begun = self.rewritten(path);
        for piece in 0..=pieces {
            let is_whole = piece == pieces;
            let size = size * piece / pieces;
            let file = File { purpose, size, is_whole, is_open: !is_whole, ..self.stamped(begun) };
            self.put(path, file);
            self.now_ms += if is_whole { 1 } else { piece_ms };
        }
    }

    fn write_slowly(&mut self, path: &str) {
        self.now_ms += self.rng.pick(&[50, 300, 2_000]);
        let pieces = self.rng.range(4, 12);
        self.write_pieces(path, Purpose::Result, pieces * 100, pieces, 400);
    }

    fn write_results(&mut self) {
        let extension = self.rng.pick(&["txt", "npy"]);
        let has_numbers = self.rng.chance(500);
        for (number, word) in (1..).zip(["liver", "lung", "skin", "heart", "bone"]) {
            let stem = if has_numbers { format!("sample{number}") } else { word.to_owned() };
            self.write_slowly(&format!("{stem}.{extension}"));
            self.timeline.saves.push(TrueSave { number, ended_ms: Some(self.now_ms), ..TrueSave::default() });
        }
    }

    fn write_progress(&mut self, path: &str, steps: u64, step_ms: i64) {
        for number in 1..=steps {
            self.now_ms += between(&mut self.rng, step_ms, 2 * step_ms);
            if self.program.work == Work::Rows {
                self.append(path, Purpose::Progress(number), 10);
            } else {
                let file = self.rewritten(path);
                self.put(path, File { purpose: Purpose::Progress(number), size: 50_000 + number, ..file });
            }
            self.timeline.saves.push(TrueSave { number, ended_ms: Some(self.now_ms), ..TrueSave::default() });
        }
    }

    fn append(&mut self, path: &str, purpose: Purpose, bytes: u64) {
        let file = match self.folder.get(path) {
            Some(old) => self.stamped(*old),
            None => self.rewritten(path),
        };
        self.put(path, File { purpose, size: file.size + bytes, ..file });
        self.now_ms += 1;
    }

    /// The file at this path, or a new one, with other bytes.
    fn rewritten(&mut self, path: &str) -> File {
        self.serials += 1;
        let old = self.folder.get(path);
        File {
            purpose: Purpose::Other,
            size: 0,
            is_whole: true,
            is_open: false,
            inode: old.map_or(self.serials, |old| old.inode),
            content: self.serials,
            born_ms: old.map_or(self.now_ms, |old| old.born_ms),
            changed_ms: self.now_ms,
            written_ms: self.now_ms,
        }
    }

    fn stamped(&self, file: File) -> File {
        File { changed_ms: self.now_ms, written_ms: self.now_ms, ..file }
    }

    fn put(&mut self, path: &str, file: File) {
        self.folder.insert(path.to_owned(), file);
        self.timeline.events.push(FileEvent { at_ms: self.now_ms, path: path.to_owned(), file: Some(file) });
    }

    fn remove(&mut self, path: &str) {
        if self.folder.remove(path).is_some() {
            self.timeline.events.push(FileEvent { at_ms: self.now_ms, path: path.to_owned(), file: None });
        }
    }

    /// Adds the side file, which another thread writes from the start to the end.
    fn finish(mut self, end_ms: i64) -> Timeline {
        let side_file =
            if self.rank < self.program.saving_ranks { self.program.side_file } else { SideFile::Log };
        for (count, at_ms) in (1..).zip((50..end_ms).step_by(SIDE_MS.unsigned_abs() as usize)) {
            self.now_ms = at_ms;
            let (path, size, is_open) = match side_file {
                SideFile::None | SideFile::Table => break,
                SideFile::Log => ("train.log", count * 20, true),
                SideFile::Status => ("status.json", 20, false),
                SideFile::Buffer => ("buffer.dat", 200_000, true),
                SideFile::Trajectory => ("frames.xyz", count * 2_000, true),
            };
            let mut file = File { size, is_open, ..self.rewritten(path) };
            if matches!(side_file, SideFile::Log | SideFile::Trajectory) {
                file.content = 0;
            }
            self.put(path, file);
        }
        self.timeline.events.sort_by_key(|event| event.at_ms);
        Timeline { end_ms, ..self.timeline }
    }
}
