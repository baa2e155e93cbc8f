//! Finds the files with which each save begins, if a program overwrites its files without a clear pause
//! between two saves. It has created them in the order of its first save, and writes them in turn.

use super::entries::stamp;
use super::{Due, Look, Seen};
use crate::listing::Stamp;
use crate::watch::group::{continues, is_best};
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeMap;

/// A file whose turn has come again so often was written in three saves.
const AGAIN: u32 = 2;

/// The files that a program overwrites.
#[derive(Debug, Default, Clone)]
pub struct Turns {
    files: BTreeMap<String, Turn>,
    /// The program has written a file twice without the others.
    is_mixed: bool,
}

#[derive(Debug, Clone, Copy)]
struct Turn {
    created: Modified,
    ino: u64,
    /// When the program last closed it.
    at: Modified,
    /// How often the program has written it again after another file.
    count: u32,
}

/// A file of a save as it is now.
#[derive(Debug, Clone)]
struct Now {
    path: String,
    created: Modified,
    stamp: Stamp,
    is_open: bool,
}

impl Turns {
    fn look(&mut self, files: &[Now]) {
        let before = std::mem::take(&mut self.files);
        for now in files {
            let (path, at) = (&now.path, now.stamp.modified);
            let new = Turn { created: now.created, ino: now.stamp.ino, at, count: 0 };
            let Some(old) = before.get(path).filter(|old| old.ino == new.ino) else {
                if !now.is_open {
                    self.files.insert(path.clone(), new);
                }
                continue;
            };
            let mut turn = *old;
            if !now.is_open && at > old.at {
                let others = || files.iter().filter(|other| other.path != *path);
                let is_later = |other: &Now| before.get(&other.path).is_some_and(|other| other.at >= old.at);
                let is_between = |other: &Now| other.stamp.modified > old.at && other.stamp.modified < at;
                let is_next = others().any(|other| is_later(other) || is_between(other));
                let is_alone = others().all(|other| other.stamp.modified < old.at);
                self.is_mixed |= is_alone && !continues(old.at, at);
                turn = Turn { at, count: old.count + u32::from(is_next), ..turn };
            }
            self.files.insert(path.clone(), turn);
        }
    }

    /// The file that the program created first, if it has written all of them in turn in three saves. There
    /// are several if it created them within one tick of the kernel.
    pub fn first(&self) -> Vec<&str> {
        let is_known = !self.is_mixed && self.files.len() > 1;
        if !is_known || self.files.values().any(|turn| turn.count < AGAIN) {
            return Vec::new();
        }
        let begun = self.files.values().map(|turn| turn.created).min();
        let is_first = |(_, turn): &(&String, &Turn)| Some(turn.created) == begun;
        self.files.iter().filter(is_first).map(|(path, _)| path.as_str()).collect()
    }
}

impl Seen {
    /// Looks at the files of the newest save, also while the program is writing one of them.
    pub(super) fn learn_turns(&mut self) {
        // A program can have copied the resumed files in any order.
        if !self.last.is_empty() {
            return;
        }
        let Some(newest) = self.newest() else { return };
        if let Some(files) = self.files_now(&newest) {
            self.turns.look(&files);
        }
    }

    /// `None` if one of them is a directory, or if the file system does not know when it was created.
    fn files_now(&self, due: &Due) -> Option<Vec<Now>> {
        let looks = due.paths.iter().filter_map(|path| Some((path, self.all.get(path)?)));
        let main = looks.filter(|(path, look)| !look.is_minor && !self.is_restless(look) && !is_best(path));
        let now = |(path, look): (&String, &Look)| {
            let (created, stamp) = (look.created?, *stamp(&look.entries)?);
            let is_open = self.open.has(path);
            Some(Now { path: path.clone(), created, stamp, is_open })
        };
        main.map(now).collect()
    }

    /// Whether the program overwrites its files without a pause in which they settle, although it is known
    /// which of them belong together. Only a short moment is then left for a commit.
    pub fn is_short_of_time(&self) -> bool {
        let is_known = !self.known().is_empty() || !self.turns.first().is_empty();
        is_known && self.newest().is_some_and(|newest| self.endless(&newest).is_some())
    }
}
