//! Results that a program adds one by one, too quickly for a rest between two. Their snapshot leaves out each file that
//! may be unfinished, because a program that skips existing results would take half of one for a whole one.
//!
//! A stream is found among all files that no save has, because a stall or a late scan divides it into rounds anywhere.

use super::cursor::FileCursor;
use super::evidence::ends_at_signal;
use super::files::{Closing, FileState};
use super::scan::Form;
use super::{Candidate, CandidateKind, Grader, SaveFacts, Weight};
use crate::names::{FileClass, extension_of, is_usual_save, name_of, parent_of};
use std::collections::{BTreeMap, BTreeSet};

/// This many new files of one kind are results, even if their names do not count them.
const MANY: usize = 8;

/// The new files of one kind.
#[derive(Debug, Default)]
struct Series<'a> {
    begun_ms: BTreeSet<(i64, &'a String)>,
    /// The numbers in the names that are not typical of a save.
    numbers: BTreeSet<u64>,
}

impl Series<'_> {
    fn surrounds(&self, at_ms: i64) -> bool {
        let ends = self.begun_ms.first().zip(self.begun_ms.last());
        ends.is_some_and(|((first_ms, _), (last_ms, _))| *first_ms < at_ms && at_ms <= *last_ms)
    }
}

/// A file gets its name after its last write.
fn is_cut(file: &FileState) -> bool {
    file.is_unfinished() && !file.is_renamed
}

/// What the finished files of one role say about another one.
#[derive(Debug, Default)]
struct Siblings {
    sizes: Vec<u64>,
    /// When each file of the role was begun and last changed.
    spans_ms: Vec<(i64, i64)>,
}

/// The sizes of whole files.
#[derive(Debug, Clone, Copy, Default)]
struct Usual {
    least: u64,
    is_uniform: bool,
    /// Set if the program writes one file at a time: when it began the last one.
    last_begun_ms: Option<i64>,
}

impl Siblings {
    fn usual(mut self) -> Usual {
        self.spans_ms.sort_unstable();
        let is_serial = self.spans_ms.windows(2).all(|pair| pair[0].1 <= pair[1].0);
        let least = self.sizes.iter().copied().min().unwrap_or(0);
        Usual {
            least,
            is_uniform: self.sizes.len() > 1 && self.sizes.iter().all(|size| *size == least),
            last_begun_ms: self.spans_ms.last().map(|(begun_ms, _)| *begun_ms).filter(|_| is_serial),
        }
    }
}

impl Usual {
    /// One of several whole results is the smallest, but not by this much.
    fn is_far_above(self, size: u64) -> bool {
        size < self.least && (self.is_uniform || size <= self.least / 2)
    }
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

    /// Whether some files since the last save are results of one kind, and the others are no save in progress.
    pub(crate) fn has_series(&self) -> bool {
        if !self.may_have_results() || self.last.lost.is_some() {
            return false;
        }
        // A file can seem to be written twice, because its writer has closed it between a listing and the search.
        let is_added = |file: &FileState| {
            let is_quick = file.changed_ms - file.first_ms < self.settings.settle_ms;
            file.was_new && file.named_step.is_none() && file.versions <= 1 + u32::from(is_quick)
        };
        let (added, rewritten): (Vec<_>, Vec<_>) =
            self.untaken_files().filter(|(_, file)| !file.is_temporary).partition(|(_, file)| is_added(file));
        if rewritten.iter().any(|(_, file)| file.named_step.is_some() || is_cut(file)) {
            return false;
        }
        let mut kinds: BTreeMap<String, Series<'_>> = BTreeMap::new();
        for (path, file) in added {
            let Some(kind) = self.kind_of_result(path, file) else { continue };
            let series = kinds.entry(kind).or_default();
            series.begun_ms.insert((file.begun_ms, path));
            series.numbers.extend(file.number.filter(|_| !is_usual_save(path)));
        }
        // A program that saves between two results has finished that save when it begins the next result.
        let saved_ms = rewritten.iter().map(|(_, file)| file.changed_ms).max();
        kinds.values().any(|series| {
            (series.begun_ms.len() >= MANY || series.numbers.len() > 1)
                && saved_ms.is_none_or(|it| series.surrounds(it))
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

    pub(crate) fn untaken_files(&self) -> impl Iterator<Item = (&String, &FileState)> {
        let mut cursor = FileCursor::new(&self.files);
        self.untaken.iter().filter_map(move |path| cursor.seek(path))
    }

    /// The new files that their writers may not have finished.
    pub(crate) fn unsure_files(&self) -> impl Iterator<Item = (&String, &FileState)> {
        // While the task runs, only a second listing shows that a file was closed with the size that the first one has.
        let is_young = |file: &FileState| match self.end {
            None => file.changed_ms >= self.scanned_before_ms,
            Some(end) => ends_at_signal(file, end),
        };
        let mut roles: BTreeMap<&String, Siblings> = BTreeMap::new();
        for (_, file) in self.untaken_files() {
            let siblings = roles.entry(&file.role).or_default();
            siblings.spans_ms.push((file.begun_ms, file.changed_ms));
            siblings.sizes.extend((!file.is_unfinished() && !is_young(file)).then_some(file.size));
        }
        let usual: BTreeMap<&String, Usual> =
            roles.into_iter().map(|(role, it)| (role, it.usual())).collect();
        // Files without numbers have no common role.
        let least_size = usual.values().map(|usual| usual.least).filter(|least| *least > 0).min();
        // A table, a database or a save may count a result as done, so that no later attempt would make it again.
        let is_ledger = |(path, file): &(&String, &FileState)| {
            let is_save =
                !file.role.contains('#') && (!file.was_new || file.versions > 1 || is_usual_save(path));
            matches!(file.class, FileClass::Rows | FileClass::Database)
                || (is_save && !file.is_busy() && !is_cut(file))
        };
        let counted_ms = self.files.iter().filter(is_ledger).map(|(_, file)| file.changed_ms).max();
        self.untaken_files().filter(move |(_, file)| {
            let is_short = Some(file.size) < least_size;
            let usual = usual[&file.role];
            let may_be_whole = !usual.is_far_above(file.size) && (file.role.contains('#') || !is_short);
            let is_counted = Some(file.changed_ms) <= counted_ms && may_be_whole;
            let is_passed = usual.last_begun_ms.is_some_and(|ms| file.begun_ms < ms) && may_be_whole;
            let is_unsure = match file.closing {
                Closing::Open => true,
                _ if file.form == Some(Form::Whole) => false,
                Closing::Interrupted | Closing::Unobserved => true,
                Closing::Abandoned | Closing::Unseen => !(is_counted || is_passed),
                Closing::Closed if self.end.is_some() => {
                    is_young(file) && is_short && !(is_counted || is_passed)
                }
                Closing::Closed => is_young(file) && !is_counted,
            };
            is_unsure && file.was_new && !file.is_renamed && !file.is_temporary
        })
    }

    /// The results that a doubtful snapshot leaves out too, because a resume uses that if there is no other. A file
    /// that may be whole stays in it.
    pub(crate) fn half_results(&self) -> impl Iterator<Item = &String> {
        let is_half = |path: &str, file: &FileState| {
            (file.size == 0 || file.form == Some(Form::Torn) || file.closing == Closing::Interrupted)
                && file.named_step.is_none()
                && self.has_finished_sibling(path, file)
        };
        let cut = self.untaken_files().filter(|(_, file)| self.may_have_results() && is_cut(file));
        cut.filter(move |(path, file)| is_half(path, file)).map(|(path, _)| path)
    }

    /// The unsure files, and the others with the same numbers, because a program may test only one file of a result.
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
