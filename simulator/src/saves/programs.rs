//! Programs that save in the styles of real ones, as lists of what they do to their files, and what each finds
//! when it resumes. Times are in ms, for a `settle` of one second.

use crate::rng::Rng;
use std::collections::BTreeMap;

const SIZE: u64 = 200_000;
const SAVES: u64 = 9;

/// How a program saves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// One file that is overwritten, or that gets its name when it is whole and has any size.
    Overwrite,
    Rename,
    /// Weights and optimizer, both overwritten.
    Pair,
    /// The same, but the first save has only the weights.
    WarmUp,
    /// The same, but the last save hangs between its files.
    Hang,
    /// The same, beside a status that is written all the time, or a buffer that stays open.
    Status,
    Buffer,
    /// Two files that are saved more often than `settle`.
    Tiny,
    /// A directory for each save, of which two are kept.
    Directories,
    /// The same with pauses that are longer than `settle`, and with `checkpoint.done`.
    Declared,
    /// The weights, and then a row of a table from which the program takes its epoch.
    Table,
    /// Only rows, after one file that describes the run.
    Rows,
}

pub const STYLES: [Style; 12] = {
    use Style::{
        Buffer, Declared, Directories, Hang, Overwrite, Pair, Rename, Rows, Status, Table, Tiny, WarmUp,
    };
    [Overwrite, Rename, Pair, WarmUp, Hang, Status, Buffer, Tiny, Directories, Declared, Table, Rows]
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The number of the save that has written it, or of the rows of a table.
    pub save: u64,
    pub size: u64,
    pub is_whole: bool,
    pub is_open: bool,
    /// Changes when another file takes its name.
    pub inode: u64,
    pub changed_ms: i64,
    pub written_ms: i64,
}

pub type Folder = BTreeMap<String, File>;

/// A run of a program: each state of its folder with its time, and when each save was complete.
#[derive(Debug, Default)]
pub struct Timeline {
    pub states: Vec<(i64, Folder)>,
    pub saved_ms: Vec<i64>,
    pub end_ms: i64,
}

struct Writer<'a> {
    rng: &'a mut Rng,
    style: Style,
    now_ms: i64,
    inodes: u64,
    folder: Folder,
    timeline: Timeline,
}

impl Style {
    pub fn play(self, rng: &mut Rng) -> Timeline {
        let mut writer = Writer {
            rng,
            style: self,
            now_ms: 0,
            inodes: 0,
            folder: Folder::new(),
            timeline: Timeline::default(),
        };
        writer.note();
        if self == Self::Rows {
            writer.put("run_info.json", 0, 20, false);
        }
        for save in 1..=SAVES {
            let is_frequent = matches!(self, Self::Tiny | Self::Rows);
            writer.compute(if is_frequent { 300..=600 } else { 3_000..=5_000 });
            if writer.save(save) {
                writer.timeline.saved_ms.push(writer.now_ms);
            }
        }
        writer.compute(if self == Self::Hang { 15_000..=15_000 } else { 3_000..=3_000 });
        Timeline { end_ms: writer.now_ms, ..writer.timeline }
    }

    /// The save that the program finds. `None` if that is half of one, or parts of two.
    pub fn load(self, folder: &Folder) -> Option<u64> {
        let number = |path: &str| folder.get(path).map_or(Some(0), |file| file.is_whole.then_some(file.save));
        let newest = folder
            .keys()
            .filter_map(|path| path.strip_prefix("step-")?.split('/').next()?.parse().ok())
            .max();
        let newest: u64 = newest.unwrap_or(0);
        let paths = match self {
            Self::Overwrite | Self::Rename => vec!["model.bin".to_owned()],
            Self::Rows => vec!["predictions.jsonl".to_owned()],
            Self::Table => vec!["model.bin".to_owned(), "history.csv".to_owned()],
            Self::WarmUp if number("model.bin") == Some(1) => vec!["model.bin".to_owned()],
            Self::Directories | Self::Declared => {
                vec![format!("step-{newest}/model.bin"), format!("step-{newest}/optimizer.bin")]
            }
            _ => vec!["model.bin".to_owned(), "optimizer.bin".to_owned()],
        };
        let first = number(&paths[0])?;
        paths.iter().all(|path| number(path) == Some(first)).then_some(first)
    }
}

impl Writer<'_> {
    /// Returns whether the save is complete.
    fn save(&mut self, save: u64) -> bool {
        match self.style {
            Style::Overwrite => self.put("model.bin", save, SIZE, false),
            Style::WarmUp if save == 1 => self.put("model.bin", save, SIZE, false),
            Style::Hang if save == SAVES => {
                self.put("model.bin", save, SIZE, false);
                return false;
            }
            Style::Rename => {
                let size = self.rng.pick(&[150_000, SIZE]);
                self.put("model.bin", save, size, true);
            }
            Style::Pair | Style::WarmUp | Style::Hang | Style::Status | Style::Buffer => {
                self.put("model.bin", save, SIZE, false);
                self.compute(100..=500);
                self.put("optimizer.bin", save, SIZE, false);
            }
            Style::Tiny => {
                self.put("model.bin", save, 2_000, true);
                self.put("optimizer.bin", save, 2_000, true);
            }
            Style::Directories | Style::Declared => self.save_directory(save),
            Style::Table => {
                self.put("model.bin", save, SIZE, true);
                self.compute(100..=500);
                self.append("history.csv");
            }
            Style::Rows => self.append("predictions.jsonl"),
        }
        true
    }

    fn save_directory(&mut self, save: u64) {
        let is_declared = self.style == Style::Declared;
        self.put(&format!("step-{save}/model.bin"), save, SIZE, false);
        self.compute(if is_declared { 100..=2_500 } else { 100..=500 });
        self.put(&format!("step-{save}/optimizer.bin"), save, SIZE, false);
        if is_declared {
            self.put(&format!("step-{save}/DONE"), save, 0, false);
        }
        let old = format!("step-{}/", save.saturating_sub(2));
        self.folder.retain(|path, _| !path.starts_with(&old));
        self.note();
    }

    /// Lets time pass, in which some programs write other files.
    fn compute(&mut self, range: std::ops::RangeInclusive<u64>) {
        let end_ms = self.now_ms + self.rng.range(*range.start(), *range.end()).cast_signed();
        while self.now_ms + 300 < end_ms {
            self.now_ms += 300;
            match self.style {
                Style::Status => self.write("status.json", |file| file.size = 20),
                Style::Buffer => self.write("buffer.dat", |file| {
                    file.size = SIZE;
                    file.is_open = true;
                }),
                _ => {}
            }
        }
        self.now_ms = end_ms;
    }

    fn put(&mut self, path: &str, save: u64, size: u64, is_renamed: bool) {
        let first = if is_renamed { format!("{path}.tmp") } else { path.to_owned() };
        let pieces = (size / 50_000).max(1);
        for piece in 0..=pieces {
            self.write(&first, |file| {
                file.save = save;
                file.size = size * piece / pieces;
                file.is_whole = piece == pieces;
                file.is_open = true;
            });
            self.now_ms += if piece == 0 { 1 } else { 20 };
        }
        if let Some(mut file) = self.folder.remove(&first) {
            file.is_open = false;
            file.changed_ms = if is_renamed { self.now_ms } else { file.changed_ms };
            self.folder.insert(path.to_owned(), file);
        }
        self.note();
        self.now_ms += 1;
    }

    fn append(&mut self, path: &str) {
        self.write(path, |file| {
            file.save += 1;
            file.size += 10;
        });
    }

    fn write(&mut self, path: &str, change: impl FnOnce(&mut File)) {
        self.inodes += 1;
        let new = File {
            save: 0,
            size: 0,
            is_whole: true,
            is_open: false,
            inode: self.inodes,
            changed_ms: 0,
            written_ms: 0,
        };
        let file = self.folder.entry(path.to_owned()).or_insert(new);
        change(file);
        file.changed_ms = self.now_ms;
        file.written_ms = self.now_ms;
        self.note();
    }

    fn note(&mut self) {
        self.timeline.states.push((self.now_ms, self.folder.clone()));
    }
}
