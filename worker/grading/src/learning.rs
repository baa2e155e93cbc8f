//! Turns the rounds that have ended into habits.

use super::Grader;
use super::cursor::FileCursor;
use super::habits::{Habits, Layout, MainSave, ROLES_MAX, RoleFiles};
use super::rounds::Round;
use super::scan::Form;
use crate::names::FileClass;
use std::collections::BTreeMap;

/// A round with less than this fraction of a save's bytes does not show that a save can lack the rest.
const FRAGMENT_FRACTION: u64 = 4;

impl Grader {
    /// Remembers the layout of a round that has ended.
    pub(crate) fn learn(&mut self, round: &Round) {
        if self.find_tables(round) || self.is_minor_round(round) {
            return;
        }
        let layout = self.layout(round);
        if self.settings.done.is_some() && !round.is_declared {
            // It is no save, but its files are parts of the next one, and not additions to the last.
            return self.habits.add(layout);
        }
        if !round.is_declared && !round.is_taken && self.missing_role(round, &layout).is_some() {
            if round.may_lack_beginning() {
                return;
            }
            if self.is_fragment(&layout) {
                self.fragment = Some(layout);
                return;
            }
        }
        self.fragment = None;
        self.note_main(round);
        self.habits.add(layout);
    }

    fn is_fragment(&self, layout: &Layout) -> bool {
        self.habits.like(layout).first().is_some_and(|last| layout.bytes() < last.bytes() / FRAGMENT_FRACTION)
    }

    pub(crate) fn note_main(&mut self, round: &Round) {
        let layout = self.layout(round);
        let is_recurring = round.is_declared || round.has_steps() || !self.habits.like(&layout).is_empty();
        // One file of another kind, such as a final model, says nothing about the usual saves.
        if is_recurring || !self.habits.has_recurring_data() {
            self.habits.main = Some(MainSave { layout, is_recurring });
        }
    }

    /// The habits with the current round, which a snapshot has before the round ends.
    #[must_use]
    pub fn habits_with_round(&self) -> Habits {
        let mut habits = self.habits.clone();
        if let Some(round) = self.round.as_ref().filter(|it| it.is_taken && !self.is_minor_round(it)) {
            habits.add(self.layout(round));
        }
        habits
    }

    pub(crate) fn layout(&self, round: &Round) -> Layout {
        let first = round.last_writes().min_by_key(|write| write.stamped_ms);
        let first_ms = first.map_or(0, |write| write.stamped_ms);
        let done = round.writes().last().filter(|_| round.is_declared);
        let mut roles: BTreeMap<String, RoleFiles> = BTreeMap::new();
        let mut cursor = FileCursor::new(&self.files);
        for write in round.last_writes() {
            let Some((_, file)) = cursor.seek(&write.path) else { continue };
            let after_ms = write.stamped_ms - first_ms;
            if !roles.contains_key(&file.role) {
                let files = RoleFiles { after_ms, is_tied_with_done: true, ..RoleFiles::default() };
                roles.insert(file.role.clone(), files);
            }
            let Some(files) = roles.get_mut(&file.role) else { continue };
            files.count += 1;
            files.bytes += write.size;
            files.after_ms = files.after_ms.min(after_ms);
            files.is_data |= file.class == FileClass::Data && write.size > 0;
            files.has_step |= file.number.is_some_and(|number| round.has_step(number));
            files.is_tied_with_done &=
                done.is_some_and(|done| done.stamped_ms == write.stamped_ms && done.path != write.path);
            files.is_optional = file.class == FileClass::Description;
            // The form is that of the newest version.
            files.is_torn |=
                file.round == round.serial && matches!(file.form, Some(Form::Torn | Form::Unflushed));
        }
        while roles.len() > ROLES_MAX {
            roles.pop_last();
        }
        Layout {
            roles,
            first_role: first.map(|write| write.role.clone()).unwrap_or_default(),
            followers: round.followers.clone(),
            rest_ms: self.seen_rest_ms(round),
            has_rewrites: round.rewrites > 0,
        }
    }

    /// The rest before a round, if the scans have certainly seen its beginning.
    fn seen_rest_ms(&self, round: &Round) -> Option<i64> {
        let rest_ms = round.rest_ms().unwrap_or(round.began_ms - self.started_ms);
        (!round.may_lack_beginning() && rest_ms > round.longest_pause_ms).then_some(rest_ms)
    }
}
