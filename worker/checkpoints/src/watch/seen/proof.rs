//! Decides which saves were whole when a task was stopped or died before they had settled.
//!
//! After the end of the last process, files cannot change any more. A save is then whole if the program
//! had gone on to the next one, if it was not writing any of its files when the signal came or at the
//! last look before the end, or if each file proves it: its format shows its end, it is as large as
//! usual, or it was renamed into place. In all cases, no file may be missing, compared with the last saves.

use super::{Due, Look, Seen, needed};
use crate::listing::Kind;
use crate::watch::formats::Whole;
use crate::watch::group::{between, continues};
use crate::watch::names::{WHOLE, is_log, is_temporary_inside};
use crate::watch::roles;
use crate::writing::Writing;
use muster_model::artifacts::tree::times::Modified;
use muster_model::sort::Order;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The times of files are this much behind the clock: a tick of the kernel.
const TICK: Duration = Duration::from_millis(10);
/// Programs usually begin the next file of a save within half of this time. It matters only for the
/// first saves, because the files of later ones are known.
const PAUSE: Duration = Duration::from_secs(2);
/// Number of saves after which it is known which files belong to one.
const KNOWN_SAVES: usize = 2;

/// What is known about the end of a task.
#[derive(Debug, Clone, Default)]
pub struct End {
    /// What the task was writing at its last signal.
    pub signalled: Option<Writing>,
    /// When its last process ended, if no watch has seen it run.
    pub unseen: Option<Modified>,
    /// The pattern matches only one path.
    pub is_single: bool,
    /// A signal ended the program wherever it was. After an error, a program closes its files and may
    /// run on for a while, also if the error has interrupted a save.
    pub was_killed: bool,
    /// The files of the last save whose formats or sizes show that they are whole.
    pub whole: BTreeSet<String>,
}

/// Why a save may be incomplete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Doubt {
    /// It lacks files of its format, or of the last saves.
    Lacks,
    /// This file was open for writing at the last signal.
    Open(String),
    /// This temporary file was about to get another name.
    Temporary(String),
    /// It changed shortly before the end, or after the signal.
    Recent,
}

impl Seen {
    /// The saves that were whole when the program ended, the newest first. `is_complete`: it has not ended
    /// while it was writing a file.
    pub fn ended(&self, now: Instant, is_complete: bool, is_gang: bool, end: &End) -> Vec<Due> {
        let mut all = self.due(now, is_complete);
        all.retain(|due| !self.is_being_written(due, now, is_gang, true));
        if !is_complete {
            let is_whole = |one: &Due| !all.contains(one) && self.doubt(one, end).is_none();
            let whole: Vec<Due> = self.uncommitted().into_iter().filter(is_whole).collect();
            all.extend(whole);
            all.order_by_key(|one| Reverse(one.saved));
        }
        all
    }

    /// Why a save that had not settled may be incomplete. `None` if it is whole.
    pub fn doubt(&self, due: &Due, end: &End) -> Option<Doubt> {
        if self.whole(due) != Whole::Yes || roles::is_mixed(self.known(), &self.roles(due)) {
            return Some(Doubt::Lacks);
        }
        let mut open = end.signalled.iter().flat_map(|signalled| &signalled.open);
        if let Some(path) = open.find(|path| self.has(due, path)) {
            return Some(Doubt::Open(path.clone()));
        }
        let (temporary, files): (Vec<_>, Vec<_>) = self
            .written(due)
            .into_iter()
            .partition(|(path, _, is_inside)| *is_inside && is_temporary_inside(path));
        let ended = files.iter().map(|(_, written, _)| *written).max().unwrap_or_default();
        // Older ones are left from an interrupted save.
        if let Some((path, ..)) = temporary.into_iter().find(|(_, written, _)| *written >= ended) {
            return Some(Doubt::Temporary(path));
        }
        let is_next = |(path, look): (&String, &Look)| {
            let is_later = look.saved > due.saved && !continues(ended, look.begun);
            is_later && !look.is_minor && !due.paths.contains(path)
        };
        let has_settled = |died: Modified| between(ended, died) >= self.settle;
        if self.all.iter().any(is_next) || end.unseen.is_some_and(has_settled) {
            return None;
        }
        let is_single = end.is_single && self.looks(due).all(|look| look.is_file);
        let is_known = is_single || self.knows_files(due);
        let (checked, least) = match &end.signalled {
            Some(signalled) => (Some((signalled.at, !signalled.open.is_empty())), TICK),
            None => (self.closed_at(due), if end.was_killed { TICK } else { PAUSE }),
        };
        let was_closed = checked.is_some_and(|(at, has_open)| {
            let passed = between(ended, at);
            if is_known { passed >= least } else { passed >= PAUSE && !has_open }
        });
        let is_replaced = |path: &String| self.all.get(path).is_some_and(|look| look.is_replaced);
        let is_proven =
            || self.files(due).iter().all(|(path, ..)| end.whole.contains(path) || is_replaced(path));
        (!(was_closed || is_known && is_proven())).then_some(Doubt::Recent)
    }

    /// Whether the committed saves show which files belong to this one, and it has all of them.
    fn knows_files(&self, due: &Due) -> bool {
        self.last.len() >= KNOWN_SAVES || roles::repeats(self.known(), &self.roles(due))
    }

    /// Whether a save lacks nothing, as far as that is known.
    pub fn has_all_files(&self, due: &Due) -> bool {
        self.whole(due) == Whole::Yes
    }

    /// Since when a save has not changed, and when it will have settled if it does not change any
    /// more. The second is `None` if its last file is missing, so that it cannot settle. `None` if
    /// it has nothing but logs.
    pub fn settles(&self, due: &Due) -> Option<(Instant, Option<Instant>)> {
        let looks = self.looks(due).filter(|look| !look.is_minor && !self.is_restless(look));
        let since = looks.map(|look| look.since).max()?;
        let needed = needed(self.whole(due), self.settle);
        Some((since, needed.and_then(|needed| since.checked_add(needed))))
    }

    /// When each path had changed last at the last look.
    pub fn modified(&self) -> BTreeMap<String, Modified> {
        self.all.iter().map(|(path, look)| (path.clone(), look.saved.1)).collect()
    }

    /// The files to which the program writes all the time.
    pub fn logs(&self) -> Vec<String> {
        let logs = self.all.iter().filter(|(_, look)| self.is_restless(look));
        logs.map(|(path, _)| path.clone()).collect()
    }

    /// Whether a file that the task had open is a part of a save. Descriptions and logs do not
    /// count.
    pub(super) fn has(&self, due: &Due, open: &str) -> bool {
        let is_part = |path: &String| match self.all.get(path) {
            Some(look) if look.is_file => path == open && !look.is_minor && !self.is_restless(look),
            _ if is_log(open) => false,
            _ => path == WHOLE || open.strip_prefix(path.as_str()).is_some_and(|rest| rest.starts_with('/')),
        };
        due.paths.iter().any(is_part)
    }

    /// The files of a save without descriptions and logs: the path, when it was written, and
    /// whether it is inside a directory that is the checkpoint.
    fn written(&self, due: &Due) -> Vec<(String, Modified, bool)> {
        let mut files = Vec::new();
        for path in &due.paths {
            let Some(look) = self.all.get(path).filter(|look| !look.is_minor && !self.is_restless(look))
            else {
                continue;
            };
            for entry in look.entries.iter().filter(|entry| look.is_file || !is_log(&entry.path)) {
                if let Kind::File { stamp, .. } = &entry.kind {
                    let inside = if look.is_file { path.clone() } else { entry.path.clone() };
                    files.push((inside, stamp.modified, !look.is_file));
                }
            }
        }
        files
    }
}
