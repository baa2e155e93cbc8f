//! Runs a drawn program on a disk, from what it finds there. It does not know whether that disk is its old one.

use super::program::{Output, Program, Saving};
use crate::rng::mix;
use crate::saves::driver::Process;
use crate::saves::timeline::{File, Folder, Purpose};
use muster_grading::Form;

pub const SAVE: &str = "state.pt";
const SAVE_BEGUN: &str = "state.pt.tmp";
const SAVE_BYTES: u64 = 60_000;
const SAVE_MS: i64 = 5;
const ROW_BYTES: u64 = 40;
const FILE_BYTES: u64 = 4_000;

/// What a program does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    BeginItem,
    WriteHalf,
    WriteRest,
    EndItem,
    BeginSave,
    WriteSave,
    RenameSave,
    /// It has started `muster checkpoint commit`, and then waits for it.
    Asking,
    Waiting,
    /// It exits after a signal, or after its last item.
    Stopped,
    Done,
}

#[derive(Debug, Clone)]
pub struct Run<'a> {
    pub step: Step,
    /// The item in progress, or the next one.
    pub item: u64,
    /// It has got a signal at which it saves and exits.
    pub is_stopping: bool,
    program: &'a Program,
    folder: Folder,
    outputs: Folder,
    /// The time of the next step.
    next_ms: i64,
}

/// The number of items that the save in a folder counts as done.
pub fn saved_items(folder: &Folder) -> u64 {
    if let Some(File { purpose: Purpose::Part(items), .. }) = folder.get(SAVE) { *items } else { 0 }
}

/// The number of items up to the last one that has a row.
pub fn rows_of(table: Option<&File>) -> u64 {
    if let Some(File { purpose: Purpose::Progress(rows), .. }) = table { *rows } else { 0 }
}

impl<'a> Run<'a> {
    pub fn new(program: &'a Program, folder: Folder, outputs: Folder, now_ms: i64) -> Self {
        let item = match program.saving {
            Saving::Never => rows_of(folder.get(&program.path(0))),
            _ => saved_items(&folder),
        };
        Self {
            step: Step::BeginItem,
            item,
            is_stopping: false,
            program,
            folder,
            outputs,
            next_ms: now_ms + 50,
        }
    }

    pub fn results(&self) -> &Folder {
        if self.program.is_inside { &self.folder } else { &self.outputs }
    }

    fn results_mut(&mut self) -> &mut Folder {
        if self.program.is_inside { &mut self.folder } else { &mut self.outputs }
    }

    /// Makes a step, and returns the next one with the time until it. `None` if the program waits or has ended.
    fn act(&mut self) -> Option<(Step, i64)> {
        let program = self.program;
        let now_ms = self.next_ms;
        Some(match self.step {
            Step::BeginItem => self.begin_item(),
            Step::WriteHalf => {
                self.write_result(false);
                (Step::WriteRest, program.write_ms - program.write_ms / 2)
            }
            Step::WriteRest => {
                self.write_result(true);
                (Step::EndItem, 1)
            }
            Step::EndItem => {
                if program.output == Output::Renamed {
                    let (from, to) = (self.written_path(), program.path(self.item));
                    rename(self.results_mut(), &from, &to, Purpose::Result, now_ms);
                }
                self.after_item(program.gap_ms)
            }
            Step::BeginSave => {
                let file = opened(self.folder.get(SAVE_BEGUN), Purpose::Other, now_ms);
                self.folder.insert(SAVE_BEGUN.to_owned(), file);
                (Step::WriteSave, SAVE_MS)
            }
            Step::WriteSave => {
                write(&mut self.folder, SAVE_BEGUN, SAVE_BYTES, true, now_ms);
                (Step::RenameSave, 1)
            }
            Step::RenameSave => {
                rename(&mut self.folder, SAVE_BEGUN, SAVE, Purpose::Part(self.item), now_ms);
                (if program.saving == Saving::Silently { self.after_save() } else { Step::Asking }, 1)
            }
            Step::Asking | Step::Waiting | Step::Stopped | Step::Done => return None,
        })
    }

    fn begin_item(&mut self) -> (Step, i64) {
        let program = self.program;
        let now_ms = self.next_ms;
        if self.item >= program.items {
            return (Step::Done, 0);
        }
        if let Output::Rows { stays_open } = program.output {
            self.append_row(stays_open);
            return (Step::EndItem, program.write_ms + 1);
        }
        if self.results().contains_key(&program.path(self.item)) {
            return self.after_item(0);
        }
        let path = self.written_path();
        let purpose = if program.output == Output::Renamed { Purpose::Other } else { Purpose::Result };
        let file = opened(self.results().get(&path), purpose, now_ms);
        self.results_mut().insert(path, file);
        (Step::WriteHalf, program.write_ms / 2)
    }

    /// A table is whole if it lacks no row before its last one. A restart from a save repeats some.
    fn append_row(&mut self, is_open: bool) {
        let now_ms = self.next_ms;
        let path = self.program.path(self.item);
        let old = self.results().get(&path).copied();
        let rows = rows_of(old.as_ref());
        let old = old.unwrap_or(File { is_whole: true, ..opened(None, Purpose::Other, now_ms) });
        let table = File {
            purpose: Purpose::Progress(rows.max(self.item + 1)),
            size: old.size + ROW_BYTES,
            is_whole: old.is_whole && self.item <= rows,
            is_open,
            changed_ms: now_ms,
            written_ms: now_ms,
            ..old
        };
        self.results_mut().insert(path, table);
    }

    fn written_path(&self) -> String {
        let path = self.program.path(self.item);
        if self.program.output == Output::Renamed { format!("{path}.tmp") } else { path }
    }

    fn write_result(&mut self, is_whole: bool) {
        let now_ms = self.next_ms;
        let size = FILE_BYTES + if self.program.does_size_vary { mix(self.item) % FILE_BYTES } else { 0 };
        let path = self.written_path();
        write(self.results_mut(), &path, if is_whole { size } else { size / 2 }, is_whole, now_ms);
    }

    fn after_item(&mut self, gap_ms: i64) -> (Step, i64) {
        self.item += 1;
        let is_due = self.is_stopping || self.item.is_multiple_of(self.program.items_per_save);
        if is_due && self.program.saving != Saving::Never {
            return (Step::BeginSave, 1);
        }
        (self.after_save(), gap_ms)
    }

    fn after_save(&self) -> Step {
        if self.is_stopping { Step::Stopped } else { Step::BeginItem }
    }
}

/// A new file, or the `old` one after its truncation.
fn opened(old: Option<&File>, purpose: Purpose, now_ms: i64) -> File {
    let serial = now_ms.unsigned_abs();
    File {
        purpose,
        size: 0,
        is_whole: false,
        is_open: true,
        inode: old.map_or(serial, |old| old.inode),
        content: serial,
        born_ms: old.map_or(now_ms, |old| old.born_ms),
        changed_ms: now_ms,
        written_ms: now_ms,
    }
}

/// Adds to an open file, and closes it if it is whole.
fn write(files: &mut Folder, path: &str, size: u64, is_whole: bool, now_ms: i64) {
    let file = files.get_mut(path).expect("the program has opened it");
    *file = File { size, is_whole, is_open: !is_whole, changed_ms: now_ms, written_ms: now_ms, ..*file };
}

fn rename(files: &mut Folder, from: &str, to: &str, purpose: Purpose, now_ms: i64) {
    let file = files.remove(from).expect("the program has written it");
    files.insert(to.to_owned(), File { purpose, changed_ms: now_ms, ..file });
}

impl Process for Run<'_> {
    fn advance(&mut self, now_ms: i64) {
        while self.next_ms <= now_ms
            && let Some((step, after_ms)) = self.act()
        {
            self.step = step;
            self.next_ms += after_ms;
        }
    }

    fn folder(&self) -> &Folder {
        &self.folder
    }

    fn outputs(&self) -> &Folder {
        &self.outputs
    }

    fn form(&self, path: &str) -> Form {
        match self.results().get(path).filter(|_| path.ends_with(".npy")) {
            Some(file) if file.is_whole => Form::Whole,
            Some(_) => Form::Torn,
            None => Form::Unknown,
        }
    }

    fn on_reply(&mut self, now_ms: i64) {
        if self.step == Step::Waiting {
            self.step = self.after_save();
            self.next_ms = now_ms + 1;
        }
    }
}
