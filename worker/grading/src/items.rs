//! Finds the halves of *items*: numbered results that a program writes one by one, and skips after a restart if they
//! exist. The first ones have no siblings that show what they are, so their names and their age have to.

use super::files::{Closing, FileState};
use super::scan::{Form, Manner};
use super::{Candidate, Grader, Scope};
use crate::names::{FileClass, is_called_item, is_usual_save, name_of};
use std::collections::BTreeSet;

impl Grader {
    /// Whether a new file is an item, or so young that little is lost if it is something else.
    pub(crate) fn is_item(&self, path: &str, file: &FileState) -> bool {
        let stem = name_of(&file.role).split('.').next().unwrap_or_default();
        let is_of_save = file.named_step.is_some() || is_usual_save(path) || stem.contains("rank");
        let is_written_once = file.was_new && !file.is_renamed && !file.is_changed_in_place;
        let is_young = file.changed_ms - file.begun_ms < self.patience_ms();
        self.settings.scope == Scope::Folder
            && (stem.contains('#') || file.number.is_some())
            && !(is_of_save || file.is_temporary || file.class.is_busy())
            && is_written_once
            && (is_young || is_called_item(stem) || self.habits.has_series(&file.role))
    }

    /// The empty items in whose first moment the task has ended.
    pub(crate) fn begun_items(&self) -> impl Iterator<Item = &String> {
        self.items(|_, file| file.size == 0 && matches!(file.closing, Closing::Unseen | Closing::Abandoned))
    }

    /// A doubtful snapshot usually has the whole folder. A resume takes it if there is no complete one, so then it
    /// leaves out the items that may be halves. `None` if it has no new work without them.
    pub(crate) fn without_half_items(&self, mut candidate: Candidate) -> Option<Candidate> {
        // A program that fails may have finished its last file. Without the file, a kill only seems to be earlier.
        let mut unsure = BTreeSet::new();
        if self.end.is_some_and(|end| end.manner != Manner::Failed) {
            unsure.extend(self.unsure_files().map(|(path, _)| path));
        }
        let may_be_half = |path: &String, file: &FileState| match file.closing {
            _ if file.is_busy() => self.is_unfinished_result(path, file) && !self.may_be_counted(file),
            _ if file.form == Some(Form::Torn) => true,
            Closing::Open | Closing::Interrupted => file.form != Some(Form::Whole),
            Closing::Unobserved => false,
            Closing::Closed | Closing::Unseen | Closing::Abandoned => unsure.contains(path),
        };
        let halves: BTreeSet<&String> = self.items(may_be_half).collect();
        let is_other_work = |(path, file): (&String, &FileState)| file.size > 0 && !halves.contains(path);
        let has_work = halves.is_empty() || self.files.iter().any(is_other_work);
        candidate.left_out.extend(halves.into_iter().cloned());
        has_work.then_some(candidate)
    }

    fn items(&self, is_wanted: impl Fn(&String, &FileState) -> bool) -> impl Iterator<Item = &String> {
        let items =
            self.files.iter().filter(move |(path, file)| is_wanted(path, file) && self.is_item(path, file));
        items.map(|(path, _)| path)
    }

    /// Whether the writer of a file that has stayed open may have finished it, and the program has recorded that.
    fn may_be_counted(&self, file: &FileState) -> bool {
        let is_later = |other: &FileState| other.class != FileClass::Log && other.begun_ms > file.changed_ms;
        file.closing == Closing::Abandoned && self.files.values().any(is_later)
    }

    pub(crate) fn may_have_results(&self) -> bool {
        self.settings.scope == Scope::Folder && self.settings.done.is_none()
    }

    /// A later attempt sees no siblings of its first result.
    pub(crate) fn learn_series(&mut self, candidate: &Candidate) {
        let mut left_out = candidate.left_out.iter().filter_map(|path| self.files.get_key_value(path));
        let sibling = left_out.find(|(path, file)| self.has_finished_sibling(path, file));
        if let Some(role) = sibling.map(|(_, file)| file.role.clone()) {
            self.habits.add_series(role);
        }
    }
}
