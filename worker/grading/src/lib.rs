//! Grades the states of a folder, for `checkpoint.dir` and for `checkpoint.watch`. It is pure: files and times are
//! arguments, so the simulator runs it too. Out of scope: how a state becomes a snapshot, and its commit.
//!
//! A grade orders snapshots, and never keeps one from being stored. The words of this crate:
//!
//! | word | meaning | file |
//! |---|---|---|
//! | scan | one listing of the folder, compared with the last one | `scan` |
//! | role | a path without its numbers, which is the same in each save | `names` |
//! | busy | a file that no save waits for, such as a log or a database | `busy`, `new_files` |
//! | round | a series of writes that may be one save | `rounds` |
//! | stream | results that are added one by one, without a rest | `stream` |
//! | item | one of many numbered results, whose half no snapshot may have | `items` |
//! | pause, rest | a time without writes within a save, and between two saves | `boundaries` |
//! | habits | the files of the last saves, and their order | `learning`, `habits`, `needs` |
//! | candidate | a state of the folder with its grade: complete, or doubtful | `evidence`, `candidates`, `pace` |
//!
//! ```text
//! FolderScan ──► files ──► rounds ──► evidence ◄── habits ──► Candidate ──► (snapshot) ──► Grader::taken
//! ```

mod boundaries;
mod busy;
mod candidates;
mod cursor;
mod evidence;
mod files;
mod habits;
#[cfg(test)]
mod irregular_test;
mod items;
mod last_save;
mod learning;
pub mod names;
mod needs;
mod new_files;
mod pace;
pub mod pairing;
mod risk;
mod rounds;
#[cfg(test)]
mod rules_test;
mod scan;
mod stream;
#[cfg(test)]
mod stream_test;

pub use candidates::{Candidate, CandidateKind, SaveFacts, Weight};
pub use habits::Habits;
pub use risk::{RiskTracker, glob_of};
pub use scan::{
    Change, End, FolderScan, Form, FormReader, Manner, OpenFile, Removal, Scope, Settings, Writing,
};

use busy::LastWrites;
use candidates::Additions;
use files::FileState;
use habits::Layout;
use last_save::LastSave;
use rounds::Round;
use std::collections::{BTreeMap, BTreeSet};

/// A state without evidence is stored as doubtful after this many times `settle`.
pub const PATIENCE: i64 = 10;

/// All that is known about the saves of one rank.
#[derive(Debug, Clone)]
pub struct Grader {
    settings: Settings,
    habits: Habits,
    /// The files that have changed in this attempt.
    files: BTreeMap<String, FileState>,
    /// Those of them that are not busy, and that no complete snapshot has yet.
    untaken: BTreeSet<String>,
    round: Option<Round>,
    /// When the last round ended.
    rests_since_ms: Option<i64>,
    /// The last round, if it was only a small part of a save. It is no habit unless it comes again.
    fragment: Option<Layout>,
    last_writes: LastWrites,
    /// The complete rounds before it that the folder still has, and no snapshot does. The oldest first.
    passed: Vec<Round>,
    /// The number of rounds and other serials so far.
    serials: u64,
    last: LastSave,
    additions: Additions,
    /// The times of the start, of the last scan, of the last change in a round, and of the last snapshot.
    started_ms: i64,
    scanned_ms: i64,
    changed_ms: i64,
    taken_ms: i64,
    /// Since when a round has waited for a complete snapshot.
    unsaved_ms: i64,
    /// The last step in the metrics, and since when it is the last.
    step: Option<u64>,
    stepped_ms: i64,
    /// The time of the scan before the last one.
    scanned_before_ms: i64,
    end: Option<End>,
}

impl Grader {
    /// `habits`: what earlier attempts or agents have learned. `started_ms`: when the program started.
    #[must_use]
    pub fn new(settings: Settings, habits: Habits, started_ms: i64) -> Self {
        Self {
            settings,
            habits,
            files: BTreeMap::new(),
            untaken: BTreeSet::new(),
            round: None,
            rests_since_ms: None,
            fragment: None,
            last_writes: LastWrites::default(),
            passed: Vec::new(),
            serials: 0,
            last: LastSave::at_start(started_ms),
            additions: Additions::default(),
            started_ms,
            scanned_ms: started_ms,
            changed_ms: started_ms,
            taken_ms: started_ms,
            unsaved_ms: started_ms,
            step: None,
            stepped_ms: started_ms,
            scanned_before_ms: started_ms,
            end: None,
        }
    }

    /// Returns the states that should become snapshots now, the older one first. The caller confirms each with
    /// [`Self::taken`]; otherwise a later scan returns it again.
    pub fn on_scan(&mut self, scan: &FolderScan, forms: FormReader<'_>) -> Vec<Candidate> {
        self.end = scan.end;
        if scan.step != self.step {
            self.step = scan.step;
            self.stepped_ms = scan.now_ms;
        }
        // 1. Divide the changes into rounds.
        for removal in &scan.removals {
            self.on_removal(removal, scan.now_ms);
        }
        self.on_changes(scan);
        // 2. Find out which files are finished, and which ones never will be.
        self.on_writers(scan);
        self.read_forms(forms);
        self.find_busy(scan.now_ms);
        self.drop_empty_rounds();
        self.scanned_before_ms = std::mem::replace(&mut self.scanned_ms, scan.now_ms);
        // 3. Grade.
        self.close_rested(scan.now_ms);
        self.candidates(scan.now_ms)
    }

    #[must_use]
    pub fn habits(&self) -> &Habits {
        &self.habits
    }

    #[must_use]
    pub fn scope(&self) -> Scope {
        self.settings.scope
    }

    #[must_use]
    pub fn end(&self) -> Option<End> {
        self.end
    }

    /// Whether no save waits for this file.
    #[must_use]
    pub fn is_busy(&self, path: &str) -> bool {
        match self.files.get(path) {
            Some(file) => file.is_busy(),
            None => self.begins_busy(path),
        }
    }

    /// Whether the program has changed this file, and has only added to its end.
    #[must_use]
    pub fn only_grows(&self, path: &str) -> bool {
        self.files.get(path).map_or_else(|| self.settings.class_of(path), |file| file.class).only_grows()
    }

    /// Whether a process may be writing this file, or has died while it did.
    #[must_use]
    pub fn is_unfinished(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(FileState::is_unfinished)
    }

    /// Whether the next save may write into this file, so that only a copy keeps its content.
    #[must_use]
    pub fn may_be_overwritten(&self, path: &str) -> bool {
        let has_new_name = |file: &FileState| file.number.is_some() && file.was_new && file.versions == 1;
        self.files.get(path).is_some_and(|file| !file.is_renamed && !has_new_name(file))
    }

    /// The serial of the round that has written this file last. 0 if none has.
    #[must_use]
    pub fn round_of(&self, path: &str) -> u64 {
        self.files.get(path).map_or(0, |file| file.round)
    }

    /// The size of the save in progress.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.round.iter().flat_map(|round| self.files_of(round)).map(|(_, file)| file.size).sum()
    }

    /// When a file of a save has changed last.
    #[must_use]
    pub fn changed_ms(&self) -> i64 {
        self.changed_ms
    }
}
