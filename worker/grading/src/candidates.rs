//! The states of the folder that can become snapshots: a save, what follows it, or the progress in busy files.

use super::files::FileState;
use super::rounds::Round;
use super::scan::{End, Removal};
use super::{Grader, Scope};
use crate::names::{FileClass, is_called_best, is_first_part, is_scratch_of_database};
use muster_model::training::grade::{Doubt, DoubtKind};
use std::collections::{BTreeMap, BTreeSet};

/// The progress in a database gets a new checkpoint this often, to which a resume can fall back, ms. In between, it
/// replaces the newest one.
const FALLBACK_MS: i64 = 600_000;

/// What identifies a save.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SaveFacts {
    /// Snapshots with the same serial have the same save, so the later one replaces the earlier one. 0 stands for
    /// what the folder had before this grader.
    pub serial: u64,
    /// Its most important file.
    pub name: String,
    /// The step in its names, a number in them that may be one, and the step of the metrics.
    pub step_in_name: Option<u64>,
    pub number: Option<u64>,
    pub reported: Option<u64>,
    /// It has the work of the program up to this time. The program had saved nothing for `idle_ms` before it.
    pub ended_ms: i64,
    pub idle_ms: i64,
    /// When it began. `None` if that is not certain.
    pub began_ms: Option<i64>,
    /// The roles that it has each time.
    pub roles: Vec<String>,
    pub has_data: bool,
    /// A name calls a file the part of rank 0, so other ranks save too.
    pub has_parts: bool,
    /// It seems to renew no file from which the program resumes.
    pub has_only_side_files: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CandidateKind {
    Save,
    /// It only adds what has followed the last save.
    Amendment,
    /// The program makes no saves, and its work is in files that it keeps adding to.
    Progress,
}

/// The folder as it is now, with its grade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub kind: CandidateKind,
    /// `None` if there is evidence that it is complete.
    pub doubt: Option<Doubt>,
    pub save: SaveFacts,
    /// New files that the program has begun after it.
    pub left_out: BTreeSet<String>,
    /// New files that it has although their writer has not finished them, because they may be the work itself.
    pub unfinished: BTreeSet<String>,
    /// What it has that the last snapshot lacks.
    pub weight: Weight,
    /// It cannot wait until a pause is allowed.
    pub is_urgent: bool,
    /// The round that it completes or doubts.
    pub(crate) round: Option<u64>,
}

impl Candidate {
    fn of_round(round: &Round, doubt: Option<Doubt>, save: SaveFacts, left_out: BTreeSet<String>) -> Self {
        Self {
            kind: CandidateKind::Save,
            doubt,
            save,
            left_out,
            unfinished: BTreeSet::new(),
            weight: Weight::State,
            is_urgent: true,
            round: Some(round.serial),
        }
    }
}

/// How much a change outside of the rounds matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    Log,
    Report,
    Rows,
    /// A database or another file that is changed in place.
    State,
}

/// The changes outside of the rounds that no snapshot has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Additions {
    pub weight: Option<Weight>,
    pub since_ms: i64,
    /// The sizes of the changed files.
    pub sizes: BTreeMap<String, u64>,
    /// A file with work is gone, so the next snapshot does not have all that the last one has.
    has_loss: bool,
}

impl Additions {
    fn add(&mut self, path: &str, size: u64, weight: Weight, at_ms: i64) {
        if self.weight <= Some(Weight::Log) && Some(weight) > self.weight {
            self.since_ms = at_ms;
        }
        self.weight = self.weight.max(Some(weight));
        self.sizes.insert(path.to_owned(), size);
    }
}

impl Grader {
    /// A busy file has changed.
    pub(crate) fn on_addition(&mut self, path: &str, at_ms: i64) {
        let Some(file) = self.files.get(path) else { return };
        let weight = match file.class {
            FileClass::Log | FileClass::Description => Weight::Log,
            _ if file.size == 0 || self.is_unfinished_result(path, file) => Weight::Log,
            FileClass::Report => Weight::Report,
            FileClass::Rows => Weight::Rows,
            FileClass::Data | FileClass::Text | FileClass::Database => Weight::State,
        };
        if let Some(round) = self.round.as_mut().filter(|_| matches!(weight, Weight::Report | Weight::Rows))
            && at_ms - round.last_ms < self.settings.settle_ms
        {
            round.followers.insert(file.role.clone());
        }
        self.additions.add(path, file.size, weight, at_ms);
        // Another busy file may be a slow save that replaces the removed one.
        let is_work = weight >= Weight::Rows && file.class.is_busy();
        if is_work && self.outlives_only_save(at_ms) {
            self.forget_save();
            self.additions.has_loss = true;
        }
    }

    /// A file that a snapshot may have is gone. `was_there`: it is from before this attempt.
    pub(crate) fn on_lost_file(&mut self, removal: &Removal, was_there: bool, now_ms: i64) {
        let path = removal.path.as_str();
        let is_slight = matches!(self.settings.class_of(path), FileClass::Log | FileClass::Description);
        let has_work = removal.size > 0 && !is_slight && !is_scratch_of_database(path);
        self.last.on_loss(path, was_there && has_work);
        if self.last.lost.as_deref() == Some(path) {
            self.last.removed_ms = Some(now_ms);
        }
        self.additions.has_loss |= has_work;
        if self.settings.scope == Scope::Folder {
            self.additions.add(path, 0, Weight::Report, now_ms);
        }
    }

    pub(crate) fn candidates(&self, now_ms: i64) -> Vec<Candidate> {
        let present = self.present(now_ms);
        let is_complete = present.doubt.is_none() && present.kind == CandidateKind::Save;
        let needs_passed = !is_complete || self.settings.scope == Scope::MatchesOfGang;
        let passed = self.passed.iter().filter(|_| needs_passed);
        let mut all: Vec<Candidate> = passed.filter_map(|round| self.passed_save(round)).collect();
        let cut = self.cut_results();
        all.retain(|passed| cut.iter().all(|path| passed.left_out.contains(*path)));
        let is_due = self.is_due(&present, now_ms);
        let wants_stream = present.doubt.is_some()
            && (self.end.is_some() || is_due || (all.is_empty() && self.is_series_due(now_ms)));
        let stream = if wants_stream { self.stream(now_ms) } else { None };
        let has_all = is_due && present.doubt.is_some();
        let with_unfinished = if has_all { None } else { self.with_unfinished_results(present.save.serial) };
        // While the task runs, the next snapshot of a stream has what this one leaves out.
        let is_replaced = stream.is_some() && self.end.is_none();
        all.extend(stream);
        all.extend((is_due && !is_replaced).then_some(present));
        all.extend(with_unfinished);
        if self.habits.has_complete || all.iter().any(|it| it.doubt.is_none()) {
            return all;
        }
        all.into_iter().filter_map(|doubtful| self.without_half_items(doubtful)).collect()
    }

    /// The grade of the folder as it is now, whether or not a snapshot is due.
    #[must_use]
    pub fn present(&self, now_ms: i64) -> Candidate {
        let mut folder = self.whole_folder(now_ms);
        if folder.doubt.is_none() {
            let cut = self.cut_results().pop();
            folder.doubt = cut.map(|file| Doubt { kind: DoubtKind::Open, file: file.clone() });
        }
        self.with_new_files(folder)
    }

    fn whole_folder(&self, now_ms: i64) -> Candidate {
        let Some(round) = self.round.as_ref().filter(|round| !round.is_taken) else {
            return self.addition(None, now_ms);
        };
        match self.doubt(round, now_ms) {
            None if self.is_minor_round(round) => self.addition(Some(round), now_ms),
            doubt => {
                let mut save = self.facts(round);
                if doubt.is_none() && self.extends_last(round, &save) {
                    save = SaveFacts {
                        ended_ms: save.ended_ms,
                        idle_ms: save.idle_ms,
                        began_ms: save.began_ms,
                        has_only_side_files: save.has_only_side_files,
                        ..self.last.facts.clone()
                    };
                }
                Candidate::of_round(round, doubt, save, BTreeSet::new())
            }
        }
    }

    /// Whether a complete round belongs to the last checkpoint, so that it does not use up a step.
    fn extends_last(&self, round: &Round, save: &SaveFacts) -> bool {
        let last = &self.last;
        let is_late_part = self.settings.scope == Scope::Folder
            && last.lost.is_none()
            && last.facts.step_in_name.is_some()
            && (save.step_in_name == last.facts.step_in_name
                || (save.step_in_name.is_none() && save.number.is_none()));
        // A text that is written all the time may be a status. Its versions would push the real steps aside.
        let is_status = round.rest_ms().is_some_and(|rest_ms| rest_ms < self.settings.settle_ms)
            && self.settings.scope == Scope::Folder
            && !(save.has_data || last.facts.has_data || save.step_in_name.is_some() || round.is_declared)
            && save.ended_ms - last.since_ms < FALLBACK_MS;
        last.round > 0 && round.serial != last.round && (is_late_part || is_status)
    }

    /// The last save with what has followed it, or the progress of a program without saves.
    fn addition(&self, minor: Option<&Round>, now_ms: i64) -> Candidate {
        let mut left_out = BTreeSet::new();
        // An empty file may mark a save that the end has interrupted.
        let marks = minor.into_iter().flat_map(|round| self.files_of(round)).filter(|(_, it)| {
            it.size == 0 && it.was_new && self.end.is_some_and(|end| end.may_cut(it.begun_ms))
        });
        left_out.extend(marks.map(|(path, _)| path.clone()));
        let mut candidate = Candidate {
            kind: CandidateKind::Amendment,
            doubt: self.last.lost.clone().map(|file| Doubt { kind: DoubtKind::Lacks, file }),
            save: self.last.facts.clone(),
            left_out,
            unfinished: BTreeSet::new(),
            weight: self.additions.weight.max(minor.map(|_| Weight::Report)).unwrap_or(Weight::Log),
            is_urgent: false,
            round: minor.map(|round| round.serial),
        };
        let has_work = self.additions.weight >= Some(Weight::Rows);
        // A program that is done removes what it has needed for a resume, and its result is complete without that.
        let is_result = has_work && self.last.lost.is_some() && self.end.is_some_and(End::is_done);
        let is_known = self.habits.has_progress || self.habits.main.is_some();
        let cut_off =
            self.interrupted_rewrite().map(|file| Doubt { kind: DoubtKind::Open, file: file.clone() });
        candidate.doubt = candidate.doubt.or_else(|| cut_off.clone());
        if !is_result && (self.habits.has_save() || (!has_work && is_known)) {
            return candidate;
        }
        let paths = self.additions.sizes.keys().chain(minor.iter().flat_map(|round| round.paths()));
        let name =
            paths.max_by_key(|path| self.files.get(*path).map(|file| file.size)).cloned().unwrap_or_default();
        let keeps_all = self.additions.weight < Some(Weight::State)
            || (self.end.is_none() && now_ms - self.last.since_ms < FALLBACK_MS);
        let replaces = self.last.facts.serial > 0 && keeps_all && !self.additions.has_loss && !is_result;
        let serial = if replaces { self.last.facts.serial } else { self.serials + 1 };
        candidate.kind = CandidateKind::Progress;
        candidate.doubt = match &self.settings.done {
            _ if !has_work => Some(Doubt { kind: DoubtKind::NoSave, file: name.clone() }),
            Some(done) if !is_result => {
                Some(Doubt { kind: DoubtKind::Undeclared, file: done.text().to_owned() })
            }
            _ => cut_off,
        };
        candidate.save = SaveFacts { serial, name, ended_ms: now_ms, ..SaveFacts::default() };
        candidate
    }

    /// A save before the current round, if the later ones have only added to the folder.
    fn passed_save(&self, passed: &Round) -> Option<Candidate> {
        if self.flaw_in(passed).is_some() {
            return None;
        }
        let save = self.facts(passed);
        let mut left_out = BTreeSet::new();
        for path in self.untaken.iter().filter(|path| self.round_of(path) > passed.serial) {
            let file = self.files.get(path)?;
            let is_extra = passed.is_declared
                && !file.is_unfinished()
                && !self.begins_next_save(file, Some(passed.last_ms));
            let is_own_step =
                file.named_step.as_ref().is_some_and(|(_, step)| Some(*step) <= save.step_in_name);
            if file.was_new && file.versions == 1 && !is_own_step {
                left_out.insert(path.clone());
            } else if !is_extra {
                return None;
            }
        }
        Some(self.with_new_files(Candidate::of_round(passed, None, save, left_out)))
    }

    pub(crate) fn facts(&self, round: &Round) -> SaveFacts {
        let layout = self.layout(round);
        let has_data = layout.has_data();
        let has_only_side_files = !round.is_declared && self.has_only_side_files(&layout);
        let step_in_name = self.step_in_names(round);
        // Rank 0 may write all shards by itself.
        let is_alone = |file: &FileState| layout.roles.get(&file.role).is_some_and(|files| files.count == 1);
        let has_parts = self
            .files_of(round)
            .any(|(path, file)| is_first_part(path) && (is_alone(file) || path.contains("rank")));
        let number = self.number_in(round);
        let largest = self.files_of(round).max_by_key(|(_, file)| (file.class == FileClass::Data, file.size));
        let name = step_in_name.or(number).map(|(_, path)| path).or(largest.map(|(path, _)| path));
        // An empty file only marks a save, so it does not make the others side files.
        let mut contents =
            layout.roles.iter().filter(|(_, files)| files.is_data == has_data && files.bytes > 0);
        let are_all_best = contents.all(|(role, _)| is_called_best(role));
        let usual = layout.roles.into_iter().filter(|(role, files)| {
            files.is_data == has_data && !files.is_optional && (are_all_best || !is_called_best(role))
        });
        // A round that has gone on after its snapshot is still the same save.
        let is_continued = round.serial == self.last.round;
        SaveFacts {
            serial: if is_continued { self.last.facts.serial } else { round.serial },
            name: name.cloned().unwrap_or_default(),
            step_in_name: step_in_name.map(|(step, _)| step),
            number: number.map(|(number, _)| number),
            reported: round.reported,
            ended_ms: round.last_ms,
            idle_ms: round.idle_ms(self.started_ms),
            began_ms: round.certain_beginning_ms(),
            roles: usual.map(|(role, _)| role).collect(),
            has_data,
            has_parts,
            has_only_side_files,
        }
    }
}
