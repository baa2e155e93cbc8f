//! Remembers what the snapshots have.

use super::candidates::Additions;
use super::rounds::Round;
use super::{Candidate, CandidateKind, Grader, SaveFacts, Scope, Weight};
use crate::names::FileClass;
use std::collections::BTreeSet;

/// A smaller file that is removed after a larger one was saved is a marker, bytes.
const MARKER_MAX: u64 = 4 << 10;

/// The newest complete snapshot.
#[derive(Debug, Clone)]
pub(crate) struct LastSave {
    pub facts: SaveFacts,
    /// The round that has made it, and when its serial was first used.
    pub round: u64,
    pub since_ms: i64,
    /// The files without which it is no save. Empty for what the folder had at the start.
    needed: BTreeSet<String>,
    /// One of them that the program has removed or overwritten.
    pub lost: Option<String>,
    /// When the program has removed that file.
    pub removed_ms: Option<i64>,
    pub is_amended: bool,
}

impl LastSave {
    pub fn at_start(started_ms: i64) -> Self {
        Self {
            facts: SaveFacts { ended_ms: started_ms, ..SaveFacts::default() },
            round: 0,
            since_ms: started_ms,
            needed: BTreeSet::new(),
            lost: None,
            removed_ms: None,
            is_amended: false,
        }
    }

    /// A file has turned out to be no part of a save.
    pub fn release(&mut self, path: &str) {
        self.needed.remove(path);
        self.lost.take_if(|lost| lost == path);
    }

    /// The content of a file is gone. `is_restored`: it was there at the start, and may be a part of a save.
    pub fn on_loss(&mut self, path: &str, is_restored: bool) {
        if self.needed.contains(path) || (is_restored && self.round == 0) {
            self.lost.get_or_insert_with(|| path.to_owned());
        }
    }
}

impl Grader {
    /// Records that a snapshot has this candidate.
    pub fn taken(&mut self, candidate: &Candidate, now_ms: i64) {
        self.taken_ms = now_ms;
        self.habits.has_complete |= candidate.doubt.is_none();
        self.learn_series(candidate);
        self.serials = self.serials.max(candidate.save.serial);
        let is_current = self.round.as_ref().is_some_and(|round| Some(round.serial) == candidate.round);
        let earlier =
            self.passed.iter().find(|it| !is_current && Some(it.serial) == candidate.round).cloned();
        if candidate.doubt.is_none() {
            self.passed.retain(|passed| candidate.round.is_some_and(|serial| passed.serial > serial));
        }
        if let Some(current) = self.round.as_mut().filter(|_| is_current) {
            current.is_stored = true;
            current.is_taken = candidate.doubt.is_none();
            if current.is_taken {
                current.taken_writes = current.writes().len();
            }
        }
        self.additions = Additions::default();
        if candidate.doubt.is_some() && candidate.kind != CandidateKind::Progress {
            return;
        }
        if is_current {
            self.on_files_taken();
            self.untaken.clear();
        } else if let Some(passed) = &earlier {
            self.untaken.retain(|path| self.files.get(path).is_some_and(|file| file.round > passed.serial));
            self.unsaved_ms = now_ms;
        }
        if self.last.facts.serial != candidate.save.serial {
            self.last.since_ms = now_ms;
        }
        match (candidate.kind, earlier) {
            (CandidateKind::Save, Some(round)) => self.on_save(&round, &candidate.save, false),
            (CandidateKind::Save, None) if is_current => {
                // A copy would clone the names of all its files.
                if let Some(round) = self.round.take() {
                    self.on_save(&round, &candidate.save, true);
                    self.round = Some(round);
                }
            }
            (CandidateKind::Amendment, _) => self.last.is_amended |= candidate.weight > Weight::Log,
            _ => {
                self.habits.has_progress |= candidate.doubt.is_none();
                self.last.facts = candidate.save.clone();
                if let Some(current) = self.round.as_mut().filter(|_| is_current) {
                    current.is_taken = true;
                }
            }
        }
    }

    fn on_save(&mut self, round: &Round, facts: &SaveFacts, is_current: bool) {
        if is_current {
            self.note_main(round);
        }
        let largest = self.files_of(round).map(|(_, file)| file.size).max().unwrap_or(0);
        let needed = self.files_of(round).filter(|(path, file)| {
            let is_large = file.size > MARKER_MAX || file.size.saturating_mul(10) >= largest;
            self.settings.is_done(path) || (is_large && file.class != FileClass::Description)
        });
        let mut needed: BTreeSet<String> = needed.map(|(path, _)| path.clone()).collect();
        if self.last.facts.serial == facts.serial && self.last.lost.is_none() {
            needed.append(&mut self.last.needed);
        }
        let since_ms = self.last.since_ms;
        self.last = LastSave {
            facts: facts.clone(),
            round: round.serial,
            since_ms,
            needed,
            lost: None,
            removed_ms: None,
            is_amended: false,
        };
    }

    /// Whether work at this time shows that the last save was none, but for example an input: the program has written
    /// it once, has removed it, and has begun no other one within `settle`.
    pub(crate) fn outlives_only_save(&self, at_ms: i64) -> bool {
        let is_only_save =
            self.habits.has_save() && self.habits.main.as_ref().is_some_and(|main| !main.is_recurring);
        let is_gone = self.last.lost.is_some()
            && self.last.removed_ms.is_some_and(|removed_ms| at_ms - removed_ms >= self.settings.settle_ms);
        self.settings.scope == Scope::Folder && is_only_save && is_gone && !self.has_round()
    }

    /// From now on, the program counts as one without saves.
    pub(crate) fn forget_save(&mut self) {
        self.habits.main = None;
        self.last.needed.clear();
        self.last.lost = None;
        self.last.removed_ms = None;
    }

    /// The newest complete save of this attempt.
    #[must_use]
    pub fn last_save(&self) -> Option<&SaveFacts> {
        (self.last.round > 0).then_some(&self.last.facts)
    }
}
