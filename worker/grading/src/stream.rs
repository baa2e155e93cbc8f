//! Results that a program adds one by one, too quickly for a rest between two. Their snapshot leaves out each file that
//! may be unfinished, because a program that skips existing results would take half of one for a whole one.
//!
//! A stream is found among all files that no save has, because a stall or a late scan divides it into rounds anywhere.

use super::evidence::ends_at_signal;
use super::files::{Closing, FileState};
use super::scan::Form;
use super::{Candidate, CandidateKind, Grader, SaveFacts, Scope, Weight};
use crate::names::{FileClass, extension_of, is_usual_save, name_of, parent_of};
use std::collections::{BTreeMap, BTreeSet};

/// This many new files of one kind are results, even if their names do not count them.
const MANY: usize = 8;

/// The new files of one kind.
#[derive(Debug, Default)]
struct Series {
    count: usize,
    /// The numbers in the names that are not typical of a save.
    numbers: BTreeSet<u64>,
}

impl Grader {
    /// The folder without the results that may be unfinished. `None` if the program writes no stream.
    pub(crate) fn stream(&self, now_ms: i64) -> Option<Candidate> {
        let round = self.round.as_ref().filter(|round| !round.is_taken)?;
        let is_lasting = round.last_ms - round.began_ms >= self.settings.settle_ms;
        if !((is_lasting && self.is_stream(round)) || self.has_series()) {
            return None;
        }
        let temporary = self.untaken_files().filter(|(_, file)| file.is_temporary).map(|(path, _)| path);
        let left_out = temporary.chain(self.unfinished_items()).cloned().collect();
        Some(self.with_new_files(Candidate {
            kind: CandidateKind::Progress,
            doubt: None,
            // The number of a result is no step.
            save: SaveFacts { ended_ms: now_ms, number: None, ..self.facts(round) },
            left_out,
            unfinished: BTreeSet::new(),
            weight: Weight::State,
            is_urgent: false,
            round: None,
        }))
    }

    /// The results of a series in which the end may have met the program. No rest and no size vouches for them.
    pub(crate) fn cut_results(&self) -> Vec<&String> {
        if self.end.is_none() || !self.has_series() {
            return Vec::new();
        }
        self.unsure_files().map(|(path, _)| path).collect()
    }

    /// Whether the program has only added files since its last save, and some of them are results of one kind.
    pub(crate) fn has_series(&self) -> bool {
        // A file can seem to be written twice, because its writer has closed it between a listing and the search.
        let is_added = |file: &FileState| {
            let is_quick = file.changed_ms - file.first_ms < self.settings.settle_ms;
            file.was_new && file.named_step.is_none() && file.versions <= 1 + u32::from(is_quick)
        };
        let may_have_series =
            self.settings.scope == Scope::Folder && self.settings.done.is_none() && self.last.lost.is_none();
        if !may_have_series || !self.untaken_files().all(|(_, file)| file.is_temporary || is_added(file)) {
            return false;
        }
        let mut kinds: BTreeMap<String, Series> = BTreeMap::new();
        self.untaken_files().any(|(path, file)| {
            let Some(kind) = self.kind_of_result(path, file) else { return false };
            let series = kinds.entry(kind).or_default();
            series.count += 1;
            series.numbers.extend(file.number.filter(|_| !is_usual_save(path)));
            series.count >= MANY || series.numbers.len() > 1
        })
    }

    /// What the results of one series have in common. `None` for what is rather a part of a save, or its illustration.
    fn kind_of_result(&self, path: &str, file: &FileState) -> Option<String> {
        let role = &file.role;
        let is_part = role.contains("rank") || role.contains("-of-");
        if file.is_temporary || is_part || (file.class == FileClass::Description && self.habits.has_save()) {
            return None;
        }
        // Each save can have a new directory with the same files.
        let is_known = || self.habits.has_saved(role);
        match (parent_of(role).contains('#'), name_of(role).contains('#')) {
            (true, true) if is_known() => None,
            (false, false) if is_known() || is_usual_save(path) => None,
            (false, false) => Some(format!("{}/*.{}", parent_of(path), extension_of(name_of(path)))),
            _ => Some(role.clone()),
        }
    }

    fn untaken_files(&self) -> impl Iterator<Item = (&String, &FileState)> {
        self.untaken.iter().filter_map(|path| self.files.get_key_value(path))
    }

    /// The new files that their writers may not have finished.
    fn unsure_files(&self) -> impl Iterator<Item = (&String, &FileState)> {
        // While the task runs, only a second listing shows that a file was closed with the size that the first one has.
        let is_young = |file: &FileState| match self.end {
            None => file.changed_ms >= self.scanned_before_ms,
            Some(end) => ends_at_signal(file, end),
        };
        let finished = self.untaken_files().filter(|(_, file)| !file.is_unfinished() && !is_young(file));
        let least_size = finished.map(|(_, file)| file.size).min();
        // A table or a database may count a result as done, so that no later attempt would make it again.
        let ledgers =
            self.files.values().filter(|it| matches!(it.class, FileClass::Rows | FileClass::Database));
        let counted_ms = ledgers.map(|file| file.changed_ms).max();
        self.untaken_files().filter(move |(_, file)| {
            let is_short = Some(file.size) < least_size;
            let is_counted = Some(file.changed_ms) <= counted_ms && !is_short;
            let is_unsure = match file.closing {
                Closing::Open => true,
                _ if file.form == Some(Form::Whole) => false,
                Closing::Interrupted | Closing::Abandoned | Closing::Unobserved => true,
                Closing::Unseen => !is_counted,
                Closing::Closed if self.end.is_some() => is_young(file) && is_short,
                Closing::Closed => is_young(file) && !is_counted,
            };
            is_unsure && file.was_new && !file.is_renamed && !file.is_temporary
        })
    }

    /// Those files, and the others with the same numbers, because a program may test only one file of a result.
    fn unfinished_items(&self) -> Vec<&String> {
        let unsure: BTreeMap<&String, &FileState> = self.unsure_files().collect();
        let numbers: BTreeMap<u64, &String> =
            unsure.values().filter_map(|file| Some((file.number?, &file.role))).collect();
        let is_of_unsure = |file: &FileState| {
            file.was_new
                && file.number.and_then(|it| numbers.get(&it)).is_some_and(|role| **role != file.role)
        };
        let items =
            self.untaken_files().filter(|(path, file)| unsure.contains_key(path) || is_of_unsure(file));
        items.map(|(path, _)| path).collect()
    }
}
