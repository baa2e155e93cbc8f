//! Learns from the first saves of a program which files belong to one, if it overwrites them before they
//! have settled.
//!
//! A save ends where the program begins to write the same files again. It begins with the file that
//! existed first. If no look has seen that, the longest pause is between two saves, or `turns` tells it.

use super::{Due, Seen};
use crate::listing::Kind;
use crate::watch::group::{PAUSE, TOGETHER, between, is_best};
use crate::watch::names::{is_log, is_temporary_inside, is_text, number_of};
use crate::watch::roles::{Roles, shape};
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after a save is longer than those between its files by at least this factor.
const CLEAR: u32 = 3;

/// A file of a save: the path that the watch has found, the rest of its own path if that is a directory, and
/// when the program wrote it.
type File = (String, String, Modified);

/// The saves before the first commit.
#[derive(Debug, Default, Clone)]
pub struct Round {
    /// The files of a save so far, and when each was written last. Those that differ only in their step are
    /// one.
    before: BTreeMap<String, Modified>,
    /// The file with which each save begins, or several that were created at the same time.
    first: Vec<File>,
    /// The program may have saved more than once before the first look at its files.
    is_late: bool,
    /// The program has written a file again since the last new one.
    is_repeated: bool,
    /// The last complete save.
    saved: Vec<Roles>,
}

impl Round {
    /// Handles the time since the look before, which had found no file if `was_empty`. The first files may
    /// have appeared since then.
    pub fn looked(&mut self, before: Option<Modified>, now: Option<Modified>, was_empty: bool) {
        let is_soon = before.zip(now).is_some_and(|(before, now)| between(before, now) <= PAUSE);
        if self.before.is_empty() {
            self.is_late = !is_soon || (self.is_late && !was_empty);
        }
    }

    /// Sets the files with which each save begins.
    fn set_first(&mut self, first: Vec<File>) {
        let is_same = self.first.iter().map(|(path, ..)| path).eq(first.iter().map(|(path, ..)| path));
        if !self.first.is_empty() && !is_same {
            self.saved.clear();
        }
        self.first = first;
    }

    /// Whether these files, of which none is open at the moment, are from one save. `name`: the name of a
    /// file without its step.
    fn is_save(&mut self, files: &[File], now: Modified, name: impl Fn(&File) -> String) -> bool {
        let times = || files.iter().map(|(.., at)| *at);
        let (Some(begun), Some(ended)) = (times().min(), times().max()) else { return false };
        let mut written = BTreeMap::new();
        for file in files {
            let last = written.entry(name(file)).or_insert(file.2);
            *last = file.2.max(*last);
        }
        // 1. Find the file with which a save begins.
        let is_clear = between(ended, now) >= (between(begun, ended) * CLEAR).max(PAUSE);
        if self.first.is_empty() && (is_clear || !self.is_late || files.len() == 1) {
            self.first = files.iter().min_by_key(|(.., at)| *at).cloned().into_iter().collect();
        }
        // 2. Wait until the program writes the same files again.
        let is_new = written.keys().any(|file| !self.before.contains_key(file));
        let is_again = |(file, at): (&String, &Modified)| {
            // The parts of a save can have numbers too.
            let pause = if file.contains('#') { PAUSE } else { Duration::ZERO };
            self.before.get(file).is_some_and(|before| at > before && between(*before, *at) >= pause)
        };
        self.is_repeated = !is_new && (self.is_repeated || written.iter().any(is_again));
        if is_new {
            self.before.clear();
        }
        // 3. If nothing is missing, and all others are newer than the first one, they are from one save.
        let is_all = self.before.keys().all(|file| written.contains_key(file));
        let first: Option<Vec<Modified>> =
            self.first.iter().map(|first| written.get(&name(first)).copied()).collect();
        let is_save = self.is_repeated && is_all && first.is_some_and(|first| is_begin(&first, &written));
        self.before.extend(written);
        is_save
    }
}

/// Whether a save has begun at these times, at which its first files were written.
fn is_begin(first: &[Modified], written: &BTreeMap<String, Modified>) -> bool {
    let (Some(begun), Some(ended)) = (first.iter().min(), first.iter().max()) else { return false };
    Some(begun) == written.values().min() && between(*begun, *ended) <= TOGETHER
}

impl Seen {
    /// The last saves, whose files are expected in the next one too. Before the first commit, this is
    /// what the program has shown so far.
    pub(super) fn known(&self) -> &[Roles] {
        let is_own = self.last.iter().any(|save| save.at.is_some());
        if is_own || self.round.saved.is_empty() { &self.last } else { &self.round.saved }
    }

    /// Looks at a moment `now` when the program has no file of a save open for writing.
    pub(super) fn learn_round(&mut self, now: Modified) {
        if self.last.iter().any(|save| save.at.is_some()) {
            return;
        }
        let Some(newest) = self.newest() else { return };
        // A program can have copied the resumed files in any order.
        self.round.is_late |= !self.last.is_empty();
        let (files, saves) = (self.last_written(&newest), &self.saves);
        let name = |(path, inside, _): &File| {
            let kind = shape(path);
            let is_numbered = number_of(path).is_some() && !saves.is_fixed(&kind);
            if is_numbered { kind + inside } else { format!("{path}{inside}") }
        };
        // The order of many saves counts more than that of the first ones.
        let first = self.turns.first();
        let first: Vec<File> =
            files.iter().filter(|(path, ..)| first.contains(&path.as_str())).cloned().collect();
        if !first.is_empty() {
            self.round.set_first(first);
        }
        if self.round.is_save(&files, now, name) {
            self.round.saved = vec![self.roles(&newest)];
        }
    }

    fn last_written(&self, due: &Due) -> Vec<File> {
        let mut files = Vec::new();
        for path in due.paths.iter().filter(|path| !is_best(path)) {
            let look = self.all.get(path).filter(|look| !look.is_minor && !self.is_restless(look));
            let Some(look) = look else { continue };
            for entry in &look.entries {
                let Kind::File { stamp, .. } = &entry.kind else { continue };
                let is_aside =
                    is_text(&entry.path) || is_log(&entry.path) || is_temporary_inside(&entry.path);
                if look.is_file {
                    files.push((path.clone(), String::new(), stamp.modified));
                } else if !is_aside {
                    files.push((path.clone(), format!("/{}", entry.path), stamp.modified));
                }
            }
        }
        files
    }
}
