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
    /// A save can be complete without them.
    pub is_optional: bool,
    /// They lacked their end. If the program has gone on, that is how it writes them.
    pub is_torn: bool,
}

/// The files of one save.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Layout {
    pub roles: BTreeMap<String, RoleFiles>,
    /// The role that is written first.
    pub opener: String,
    /// The tables that got a row before the save had rested.
    pub followers: BTreeSet<String>,
    /// The numbered roles without its step that were finished before all files with it, such as `frozen-0.pt`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub preludes: BTreeSet<String>,
}

impl Layout {
    pub fn overlaps(&self, other: &Self) -> bool {
        self.roles.keys().any(|role| other.roles.contains_key(role))
    }

    pub fn has_same_files(&self, other: &Self) -> bool {
        self.counts().eq(other.counts())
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
    /// A look has seen which file of a save comes first.
    pub(crate) is_order_seen: bool,
    /// The roles that have stayed open through a save.
    busy: BTreeSet<String>,
    /// A snapshot has had work in busy files, and no save.
    pub(crate) has_progress: bool,
}

impl Habits {
    /// The last two saves that have a file like those of `layout`, the newest first.
    pub(crate) fn like(&self, layout: &Layout) -> Vec<&Layout> {
        self.layouts.iter().rev().filter(|earlier| earlier.overlaps(layout)).take(2).collect()
    }

    /// The role that begins a save with this one.
    pub(crate) fn opener_with(&self, role: &str) -> Option<&str> {
        self.layouts.iter().rev().find(|it| it.roles.contains_key(role)).map(|it| it.opener.as_str())
    }

    pub(crate) fn add(&mut self, layout: Layout) {
        if self.layouts.len() == LAYOUTS_MAX {
            self.layouts.remove(0);
        }
        self.layouts.push(layout);
    }

    pub(crate) fn add_busy(&mut self, role: &str) {
        for layout in self.layouts.iter_mut().chain(self.main.as_mut().map(|main| &mut main.layout)) {
            layout.roles.remove(role);
        }
        self.main.take_if(|main| main.layout.roles.is_empty());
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
