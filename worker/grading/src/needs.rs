//! Which files a round must have, by what the last saves had. A round without one may be a save that hangs.
//!
//! A file is needed if the saves have had it together with a file of the round. It is optional if one was seen without
//! it. A name can only suggest that, and only for a side file.

use super::Grader;
use super::boundaries::is_like_rest;
use super::habits::Layout;
use super::rounds::Round;
use crate::names::{is_called_best, parent_of};
use std::collections::BTreeSet;

/// A file that this many saves in a row have had is needed again, so a lone write does not teach a lasting mistake.
pub(crate) const WITNESSES: usize = 4;
/// The best model is a side file if the other data of its save has at least this fraction of its bytes.
const SIDE_FRACTION: u64 = 4;

impl Grader {
    /// A role of which the round lacks a file. `layout`: that of the round.
    pub(crate) fn missing_role<'a>(&'a self, round: &Round, layout: &Layout) -> Option<&'a str> {
        // What a program writes twice in a row is its save now.
        if self.fragment.as_ref().is_some_and(|fragment| fragment.has_same_files(layout)) {
            return None;
        }
        if self.follows_done(round) && self.is_minor_round(round) {
            return None;
        }
        self.absent_role(round, layout).or_else(|| self.outdated_role(round, layout))
    }

    fn absent_role<'a>(&'a self, round: &Round, layout: &Layout) -> Option<&'a str> {
        let known = self.habits.newest_first().flat_map(|save| &save.roles);
        let mut fewer: BTreeSet<&str> = known
            .filter(|(role, files)| layout.count(role) < files.count)
            .map(|(role, _)| role.as_str())
            .collect();
        if !fewer.is_empty() && self.is_stream(round) {
            fewer.retain(|role| layout.count(role) == 0);
        }
        self.judged_roles(round, layout).into_iter().find_map(|present| {
            let saves = self.saves_for(present, round);
            if self.has_left_start(round, &saves) {
                return None;
            }
            fewer.iter().copied().find(|role| layout.count(role) < self.needed_count(role, present, &saves))
        })
    }

    /// The roles of a round whose needs count. If a usual save has followed a rest, what came before the rest was a
    /// lone write, such as that of a start, and the program has not hung in it.
    fn judged_roles<'a>(&self, round: &'a Round, layout: &'a Layout) -> BTreeSet<&'a String> {
        if let Some(rested_ms) = round.last_rest_end_ms(self.settings.settle_ms) {
            let newest = round.last_writes().filter(|write| write.ended_ms >= rested_ms);
            let newest: BTreeSet<&String> = newest.map(|write| &write.role).collect();
            if newest.iter().any(|role| self.habits.is_usual(role) && self.habits.is_recurring(role)) {
                return newest;
            }
        }
        layout.roles.keys().collect()
    }

    /// Whether the only one of the `saves` was the start of the program, which has computed before the round and has
    /// written its logs after it. A start has files that never come again.
    fn has_left_start(&self, round: &Round, saves: &[&Layout]) -> bool {
        let ([start], Some(rest_ms)) = (saves, round.rest_ms()) else { return false };
        let settled_ms = round.last_ms + self.settings.settle_ms;
        start.rest_ms.is_none_or(|own_ms| !is_like_rest(own_ms, rest_ms))
            && self.files.values().any(|file| file.class.only_grows() && file.changed_ms >= settled_ms)
    }

    /// A role that saves write after one of the round's newest files, but whose own file is older than a rest before
    /// those. The round is then the end of one save and the beginning of the next.
    fn outdated_role<'a>(&'a self, round: &Round, layout: &Layout) -> Option<&'a str> {
        let usual = self.habits.overlapping(layout).find(|save| save.rest_ms.is_some())?;
        // The order may be wrong, so it has no say about a round whose own pauses are those of a regular save.
        let rest_ms = usual.rest_ms?.max(round.certain_rest_ms(self.started_ms));
        let rested_ms = round.last_rest_end_ms(self.settings.settle_ms.min(rest_ms * 3 / 5))?;
        let newest = round.last_writes().filter(|write| write.ended_ms >= rested_ms);
        let newest: BTreeSet<&String> = newest.map(|write| &write.role).collect();
        let first_ms = newest.iter().filter_map(|role| usual.roles.get(*role)).map(|it| it.after_ms).min()?;
        let mut later =
            usual.roles.iter().filter(|(_, files)| files.after_ms > first_ms).map(|(role, _)| role);
        later.find(|role| layout.count(role) > 0 && !newest.contains(role)).map(String::as_str)
    }

    /// The saves that show which files go with one of this role, the newest first. For a file of a new kind in the
    /// directory of a new step, they are the saves in such directories.
    fn saves_for(&self, role: &str, round: &Round) -> Vec<&Layout> {
        let saves: Vec<&Layout> = self.habits.saves_with(role).collect();
        let directory = parent_of(role);
        if !saves.is_empty() || !directory.contains('#') || !self.has_next_step(round) {
            return saves;
        }
        self.habits
            .newest_first()
            .filter(|save| save.roles.keys().any(|it| parent_of(it) == directory))
            .collect()
    }

    fn has_next_step(&self, round: &Round) -> bool {
        round.highest_step() > self.last.facts.step_in_name
    }

    /// How many files of a role go with one of the role `present`. `saves`: those that had that, the newest first.
    fn needed_count(&self, role: &str, present: &str, saves: &[&Layout]) -> u32 {
        let Some(last) = saves.first().filter(|last| last.count(role) > 0) else { return 0 };
        if self.is_side_file(role, present, last) || is_written_once(role, present, saves) {
            return 0;
        }
        // The saves before the first one with this role, such as the first weights alone, say nothing about it.
        let known = saves.iter().rposition(|save| save.count(role) > 0).map_or(0, |oldest| oldest + 1);
        match known {
            // A first save often has texts that never come again.
            1 if saves.len() == 1
                && (last.roles[role].is_data || self.habits.saves_with(role).count() > 1) =>
            {
                last.count(role)
            }
            0 | 1 => 0,
            _ => saves.iter().take(known.min(WITNESSES)).map(|save| save.count(role)).min().unwrap_or(0),
        }
    }

    /// Whether a save is whole without this role, as far as names tell. The files of a best model still need each
    /// other, and the name says nothing if they have made up a save.
    fn is_side_file(&self, role: &str, present: &str, save: &Layout) -> bool {
        if save.roles.get(role).is_some_and(|files| files.is_optional) {
            return true;
        }
        is_called_best(role) && !is_called_best(present) && self.habits.saves_with(role).all(has_other_data)
    }
}

/// Whether the only save with the role `present` had finished this role before it, as with prepared data. A save that
/// hangs lacks only later files.
fn is_written_once(role: &str, present: &str, saves: &[&Layout]) -> bool {
    let [only] = saves else { return false };
    let beside = only.roles.iter().filter(|(other, _)| parent_of(other) == parent_of(present));
    let present_ms = match only.roles.get(present) {
        Some(files) => Some(files.after_ms),
        None => beside.map(|(_, files)| files.after_ms).min(),
    };
    only.roles.get(role).is_some_and(|files| !files.has_step && Some(files.after_ms) < present_ms)
}

/// Whether a save has enough data besides its best model to be one without it.
fn has_other_data(save: &Layout) -> bool {
    let data = save.roles.iter().filter(|(_, files)| files.is_data);
    let best_bytes: u64 = data.clone().filter(|(role, _)| is_called_best(role)).map(|(_, it)| it.bytes).sum();
    let other_bytes = data.map(|(_, files)| files.bytes).sum::<u64>() - best_bytes;
    other_bytes > 0 && other_bytes >= best_bytes / SIDE_FRACTION
}
