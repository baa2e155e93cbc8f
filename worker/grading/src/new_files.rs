//! What a complete snapshot does with a new file that stays open. Half of a result would pass for a whole one after a
//! resume, but a save can depend on the trajectory that has grown beside it.

use super::busy::Business;
use super::files::{Closing, FileState};
use super::{Candidate, CandidateKind, Grader, SaveFacts, Weight};
use crate::names::{FileClass, extension_of, name_of, parent_of};
use muster_model::training::grade::{Doubt, DoubtKind};
use std::collections::BTreeSet;

/// What a snapshot does with a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Store,
    LeaveOut,
    /// It may be all the work that the program has, or half a result.
    StoreAsDoubtful,
}

impl Grader {
    pub(crate) fn with_new_files(&self, mut candidate: Candidate) -> Candidate {
        candidate.left_out.extend(self.begun_items().cloned());
        if candidate.doubt.is_some() {
            candidate.left_out.extend(self.half_results().cloned());
            return candidate;
        }
        for (path, file) in self.files.iter().filter(|(_, file)| is_unfinished_new(file)) {
            match self.treatment(path, file, &candidate.save) {
                Treatment::Store => false,
                Treatment::LeaveOut => candidate.left_out.insert(path.clone()),
                Treatment::StoreAsDoubtful => candidate.unfinished.insert(path.clone()),
            };
        }
        candidate
    }

    /// The doubtful folder of an ended task with the results that complete ones leave out. A writer may just have
    /// finished one. `serial`: that of the last candidate.
    pub(crate) fn with_unfinished_results(&self, serial: u64) -> Option<Candidate> {
        self.end?;
        let mut written =
            self.files.iter().filter(|(_, file)| file.class != FileClass::Rows && file.size > 0);
        let (path, _) = written.find(|(path, file)| self.is_unfinished_result(path, file))?;
        let serial = self.serials.max(serial) + 1;
        Some(Candidate {
            kind: CandidateKind::Save,
            doubt: Some(Doubt { kind: DoubtKind::Open, file: path.clone() }),
            save: SaveFacts { serial, name: path.clone(), ended_ms: self.scanned_ms, ..SaveFacts::default() },
            left_out: BTreeSet::new(),
            unfinished: BTreeSet::new(),
            weight: Weight::State,
            is_urgent: true,
            round: None,
        })
    }

    /// Whether snapshots leave this file out until it is finished, so that its growth is no progress.
    pub(crate) fn is_unfinished_result(&self, path: &str, file: &FileState) -> bool {
        is_unfinished_new(file) && self.treatment(path, file, &self.last.facts) == Treatment::LeaveOut
    }

    /// When the program has last written to such a file.
    pub(crate) fn last_change_of_results_ms(&self) -> Option<i64> {
        let open =
            self.files.iter().filter(|(_, it)| it.closing == Closing::Open && it.class != FileClass::Rows);
        open.filter(|(path, file)| self.is_unfinished_result(path, file)).map(|(_, it)| it.changed_ms).max()
    }

    /// `save`: that of the snapshot.
    fn treatment(&self, path: &str, file: &FileState, save: &SaveFacts) -> Treatment {
        if file.class == FileClass::Rows {
            return if self.is_shard_of_table(path, file) { Treatment::LeaveOut } else { Treatment::Store };
        }
        let is_description = file.class == FileClass::Description && !self.is_item(path, file);
        if file.business != Some(Business::StaysOpen) || is_description {
            return Treatment::Store;
        }
        let is_beside_save = self.was_open_during(save, path, file);
        if self.has_finished_sibling(path, file) {
            return if is_beside_save { Treatment::StoreAsDoubtful } else { Treatment::LeaveOut };
        }
        if is_beside_save || file.is_changed_in_place || self.habits.is_busy(&file.role) {
            return Treatment::Store;
        }
        // The last save does not need a later file. One that grows for very long may be the work of another phase.
        let is_young = file.changed_ms - file.begun_ms < self.patience_ms();
        if (is_young && self.habits.has_recurring_save()) || self.is_item(path, file) {
            Treatment::LeaveOut
        } else {
            Treatment::StoreAsDoubtful
        }
    }

    /// Whether the program has finished a save, and not only another result, while it had this file open.
    fn was_open_during(&self, save: &SaveFacts, path: &str, file: &FileState) -> bool {
        let Some(saved) = self.files.get(&save.name) else { return false };
        file.begun_ms < saved.changed_ms
            && !saved.is_busy()
            && !self.is_sibling(&save.name, saved, path, file)
    }

    /// The program would take half a shard for a whole one.
    fn is_shard_of_table(&self, path: &str, file: &FileState) -> bool {
        let name = name_of(&file.role);
        let is_named = ["part", "shard", "chunk", "batch"].iter().any(|word| name.contains(word));
        name.contains('#') && !name.contains("rank") && (is_named || self.has_finished_sibling(path, file))
    }

    /// Whether the program writes new files like this one, and finishes them one by one.
    pub(crate) fn has_finished_sibling(&self, path: &str, file: &FileState) -> bool {
        file.was_new
            && self.files.iter().any(|(other_path, other)| self.is_sibling(other_path, other, path, file))
    }

    /// Whether `other` was written once, and has the role of `file`, or its kind after a long write.
    fn is_sibling(&self, other_path: &str, other: &FileState, path: &str, file: &FileState) -> bool {
        if other.is_unfinished() || !other.was_new || other.versions > 1 {
            return false;
        }
        let was_slow = other.changed_ms - other.begun_ms >= self.settings.settle_ms;
        let has_same_place = parent_of(other_path) == parent_of(path) || name_of(other_path) == name_of(path);
        other.role == file.role
            || (was_slow
                && has_same_place
                && extension_of(name_of(other_path)) == extension_of(name_of(path)))
    }
}

fn is_unfinished_new(file: &FileState) -> bool {
    file.was_new && file.is_unfinished() && file.is_busy()
}
