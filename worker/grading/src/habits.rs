//! What the last saves of a program looked like. A checkpoint passes this on to the next attempt.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of saves that are remembered. Programs can take turns between kinds of saves.
const LAYOUTS_MAX: usize = 8;
/// Maximum number of roles of one save, and of busy roles. Each manifest has them.
pub(crate) const ROLES_MAX: usize = 128;

/// The files of one role in one save.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoleFiles {
    pub count: u32,
    pub bytes: u64,
    pub is_data: bool,
    /// They only describe the save, which can be complete without them.
    pub is_optional: bool,
    /// They lacked their end. If the program has gone on, that is how it writes them.
    pub is_torn: bool,
    /// How long after the first file of the save the first of them was finished, ms.
    pub after_ms: i64,
    /// Their names have the step of the save.
    pub has_step: bool,
    /// They have the same time as the file of `checkpoint.done`, so they may have followed it.
    pub is_tied_with_done: bool,
}

/// The files of one save.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Layout {
    pub roles: BTreeMap<String, RoleFiles>,
    /// The role that is written first.
    #[serde(rename = "opener")]
    pub first_role: String,
    /// The tables that got a row before the save had rested.
    pub followers: BTreeSet<String>,
    /// The rest before it, ms. `None` unless the scans have seen it begin after a rest, so that its order is right.
    pub rest_ms: Option<i64>,
    /// It has written a file more than once.
    pub has_rewrites: bool,
}

impl Layout {
    pub fn overlaps(&self, other: &Self) -> bool {
        self.roles.keys().any(|role| other.roles.contains_key(role))
    }

    pub fn count(&self, role: &str) -> u32 {
        self.roles.get(role).map_or(0, |files| files.count)
    }

    pub fn has_same_files(&self, other: &Self) -> bool {
        self.counts().eq(other.counts())
    }

    /// Whether it begins as an `earlier` save whose order is known.
    pub fn has_order_of(&self, earlier: &Self) -> bool {
        let is_first = self.roles.get(&earlier.first_role).is_some_and(|files| files.after_ms == 0);
        is_first && (earlier.rest_ms.is_some() || self.roles.len() == 1)
    }

    /// Whether it has a file that `other` lacks, and that came after the files that both have.
    pub fn goes_beyond(&self, other: &Self) -> bool {
        let common = self.roles.iter().filter(|(role, _)| other.roles.contains_key(*role));
        let last_common_ms = common.map(|(_, files)| files.after_ms).max();
        let mut further = self.roles.iter().filter(|(role, _)| !other.roles.contains_key(*role));
        further.any(|(_, files)| Some(files.after_ms) >= last_common_ms)
    }

    fn counts(&self) -> impl Iterator<Item = (&String, u32)> {
        self.roles.iter().map(|(role, files)| (role, files.count))
    }

    pub fn bytes(&self) -> u64 {
        self.roles.values().map(|files| files.bytes).sum()
    }

    pub fn has_data(&self) -> bool {
        self.roles.values().any(|files| files.is_data)
    }
}

/// The newest save that is more than an addition to another one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MainSave {
    pub layout: Layout,
    /// It has a step, or is not the first of its kind.
    pub is_recurring: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Habits {
    /// The oldest first.
    layouts: Vec<Layout>,
    pub(crate) main: Option<MainSave>,
    /// The roles that have stayed open through a save.
    busy: BTreeSet<String>,
    /// A snapshot has had work in busy files, and no save.
    pub(crate) has_progress: bool,
    /// There is a complete snapshot, so no resume takes a doubtful one by itself.
    pub(crate) has_complete: bool,
    /// The roles of results that the program has written one by one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    series: BTreeSet<String>,
}

impl Habits {
    pub(crate) fn has_series(&self, role: &str) -> bool {
        self.series.contains(role)
    }

    pub(crate) fn add_series(&mut self, role: String) {
        if self.series.len() < ROLES_MAX {
            self.series.insert(role);
        }
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Layout> {
        self.layouts.iter().rev()
    }

    /// The last two saves that have a file like those of `layout`, the newest first.
    pub(crate) fn like(&self, layout: &Layout) -> Vec<&Layout> {
        self.overlapping(layout).take(2).collect()
    }

    /// All of them.
    pub(crate) fn overlapping<'a>(&'a self, layout: &Layout) -> impl Iterator<Item = &'a Layout> {
        self.newest_first().filter(|earlier| earlier.overlaps(layout))
    }

    /// The saves that had a file of this role, the newest first.
    pub(crate) fn saves_with(&self, role: &str) -> impl Iterator<Item = &Layout> {
        self.newest_first().filter(move |layout| layout.roles.contains_key(role))
    }

    pub(crate) fn has_saved_with_others(&self, role: &str) -> bool {
        self.saves_with(role).next().is_some_and(|last| last.roles.len() > 1)
    }

    /// Whether the last save with this role may have followed a rest of this length.
    pub(crate) fn has_saved_after_rest(&self, role: &str, rest_ms: i64) -> bool {
        self.saves_with(role).next().is_some_and(|last| last.rest_ms.is_none_or(|own_ms| own_ms >= rest_ms))
    }

    pub(crate) fn add(&mut self, layout: Layout) {
        if self.layouts.len() == LAYOUTS_MAX {
            self.layouts.remove(0);
        }
        self.layouts.push(layout);
    }

    /// The files of this role are no parts of saves.
    pub(crate) fn forget(&mut self, role: &str) {
        for layout in self.layouts.iter_mut().chain(self.main.as_mut().map(|main| &mut main.layout)) {
            layout.roles.remove(role);
        }
        self.layouts.retain(|layout| !layout.roles.is_empty());
        self.main.take_if(|main| main.layout.roles.is_empty());
    }

    pub(crate) fn add_busy(&mut self, role: &str) {
        self.forget(role);
        if self.busy.len() < ROLES_MAX {
            self.busy.insert(role.to_owned());
        }
    }

    pub(crate) fn is_busy(&self, role: &str) -> bool {
        self.busy.contains(role)
    }

    /// Whether a save has had a file of this role.
    #[must_use]
    pub fn has_saved(&self, role: &str) -> bool {
        self.saves().any(|layout| layout.roles.contains_key(role))
    }

    /// Whether a save has certainly written a file of this role before that of `checkpoint.done`.
    pub(crate) fn has_saved_before_done(&self, role: &str) -> bool {
        self.saves().filter_map(|layout| layout.roles.get(role)).any(|files| !files.is_tied_with_done)
    }

    /// Whether a save has had a file of this role together with one of the newest real save.
    #[must_use]
    pub fn has_saved_with_usual(&self, role: &str) -> bool {
        self.saves_with(role).any(|layout| layout.roles.keys().any(|other| self.is_usual(other)))
    }

    /// Whether several of the remembered saves have had a file of this role.
    #[must_use]
    pub fn is_recurring(&self, role: &str) -> bool {
        self.saves_with(role).count() > 1
    }

    pub(crate) fn saves(&self) -> impl Iterator<Item = &Layout> {
        self.layouts.iter().chain(self.main.as_ref().map(|main| &main.layout))
    }

    /// Whether the newest real save has a file of this role.
    #[must_use]
    pub fn is_usual(&self, role: &str) -> bool {
        self.main.as_ref().is_some_and(|main| main.layout.roles.contains_key(role))
    }

    /// Whether the program saves data again and again.
    #[must_use]
    pub fn has_recurring_data(&self) -> bool {
        self.main.as_ref().is_some_and(|main| main.is_recurring && main.layout.has_data())
    }

    /// Whether most of the remembered saves have renewed a file that this one lacks, and that is larger than all of it.
    pub(crate) fn lacks_main_data(&self, layout: &Layout) -> bool {
        let mut known = self.layouts.iter().flat_map(|save| &save.roles);
        known.any(|(role, files)| {
            files.is_data
                && files.bytes > layout.bytes()
                && layout.count(role) == 0
                && self.is_recurring(role)
                && 2 * self.saves_with(role).count() > self.layouts.len()
        })
    }

    /// Whether the program saves again and again, also if its newest save is of a new kind.
    pub(crate) fn has_recurring_save(&self) -> bool {
        let mut roles = self.layouts.iter().flat_map(|layout| layout.roles.keys());
        self.main.as_ref().is_some_and(|main| main.is_recurring) || roles.any(|role| self.is_recurring(role))
    }

    #[must_use]
    pub fn has_progress(&self) -> bool {
        self.has_progress
    }

    /// Whether the program has made a save. Otherwise its progress can only be in busy files.
    #[must_use]
    pub fn has_save(&self) -> bool {
        self.main.as_ref().is_some_and(|main| main.is_recurring || main.layout.has_data())
    }
}
