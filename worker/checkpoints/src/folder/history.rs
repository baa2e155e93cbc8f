//! What the last complete saves of a program looked like. A save that is interrupted has only the first files
//! of such a one, or new files next to old ones.
//!
//! A program can have several kinds of saves, such as `last.pt` after each epoch and a directory after each
//! tenth. So a file needs those others that each earlier save with this file had too.

use super::naming::is_occasional;
use crate::watch::group::{is_replacement, parent};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of saves that are remembered, and how many of them have the same files.
const LAYOUTS_MAX: usize = 8;
const ALIKE_MAX: usize = 2;
/// Of a save with more roles, only the last ones are remembered.
const ROLES_MAX: usize = 256;
/// Files that had the same time in an earlier save follow each other within this time, ms.
const TIE_MS: i64 = 50;

/// The files of one role in one save.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub count: u32,
    /// The size of the smallest one.
    pub size: u64,
    /// When the last one was written, ms since 1970.
    pub at_ms: i64,
    pub is_data: bool,
}

/// The roles of one save.
pub type Layout = BTreeMap<String, Role>;

/// The result of a comparison with the last saves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fit {
    Whole,
    /// It ends with a file that no earlier save had.
    Unknown,
    /// It has too few files of this role.
    Lacks(String),
    /// A file is this much older than one that usually precedes it, ms.
    Mixed(i64),
}

/// It is in each manifest, so that the next attempt can judge its first save.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The oldest first.
    layouts: Vec<Layout>,
    /// Files that have shown to be logs, whatever their names.
    pub logs: BTreeSet<String>,
    /// The program saves more than texts, and not only once.
    pub has_recurring_data: bool,
}

impl History {
    /// Adds a complete save. `is_sequel`: it is the rest of the last one.
    pub fn learn(&mut self, mut layout: Layout, is_sequel: bool) {
        if is_sequel && let Some(mut last) = self.layouts.pop() {
            last.append(&mut layout);
            layout = last;
        }
        self.has_recurring_data |= layout.iter().any(|(name, role)| role.is_data && self.has(name));
        if layout.len() > ROLES_MAX {
            let mut all: Vec<(String, Role)> = layout.into_iter().collect();
            all.sort_by_key(|(_, role)| std::cmp::Reverse(role.at_ms));
            layout = all.into_iter().take(ROLES_MAX).collect();
        }
        let is_alike = |other: &Layout| other.keys().eq(layout.keys());
        if self.layouts.iter().filter(|other| is_alike(other)).count() >= ALIKE_MAX
            && let Some(oldest) = self.layouts.iter().position(is_alike)
        {
            self.layouts.remove(oldest);
        }
        self.layouts.push(layout);
        self.layouts.drain(..self.layouts.len().saturating_sub(LAYOUTS_MAX));
    }

    /// Records that a file of this role is a log, so that no save needs it.
    pub fn add_log(&mut self, path: &str, role: &str) {
        if self.logs.len() < ROLES_MAX {
            self.logs.insert(path.to_owned());
        }
        self.forget(role);
    }

    pub fn forget(&mut self, role: &str) {
        for layout in &mut self.layouts {
            layout.remove(role);
        }
    }

    /// Whether no attempt has made a save.
    pub fn is_empty(&self) -> bool {
        self.layouts.is_empty()
    }

    pub fn has(&self, role: &str) -> bool {
        self.layouts.iter().any(|layout| layout.contains_key(role))
    }

    pub fn has_other_data(&self, role: &str) -> bool {
        self.layouts.iter().flatten().any(|(name, other)| other.is_data && name != role)
    }

    /// The size that the files of a role had at least. `None` if it is unknown or has shrunk before.
    pub fn usual_size(&self, role: &str) -> Option<u64> {
        let sizes: Vec<u64> = self.layouts.iter().filter_map(|layout| Some(layout.get(role)?.size)).collect();
        let has_shrunk = sizes.windows(2).any(|pair| is_short(pair[1], pair[0]));
        sizes.last().copied().filter(|_| !has_shrunk)
    }

    pub fn fit(&self, this: &Layout) -> Fit {
        // 1. Files that were in the same earlier saves need the same others.
        let mut groups: BTreeMap<(u32, bool), Vec<&str>> = BTreeMap::new();
        let mut last_known: Option<(i64, u32)> = None;
        let mut last_unknown = None;
        for (name, role) in this {
            match self.saves_with(name) {
                0 => last_unknown = last_unknown.max(Some(role.at_ms).filter(|_| role.is_data)),
                saves => {
                    groups.entry((saves, is_occasional(name))).or_default().push(name);
                    last_known = last_known.max(Some((role.at_ms, saves)));
                }
            }
        }
        // Only a pause shows the end of many files whose number varies.
        let varies = |(name, role): (&String, &Role)| {
            let usual = self.layouts.iter().rev().find_map(|layout| layout.get(name));
            usual.is_some_and(|usual| usual.count > 1 && usual.count != role.count)
        };
        let missing = groups.iter().find_map(|((saves, _), names)| self.missing(this, *saves, names));
        match (missing, last_known) {
            (Some(name), _) => Fit::Lacks(name.to_owned()),
            (None, None) => Fit::Unknown,
            // 2. The beginning of the next save overwrites the first files, and leaves the last ones.
            (None, Some((at_ms, saves))) => match inversion(self.newest_of(saves), this) {
                0 if last_unknown > Some(at_ms) || this.iter().any(varies) => Fit::Unknown,
                0 => Fit::Whole,
                ms => Fit::Mixed(ms),
            },
        }
    }

    /// The saves that have this role, as bits.
    fn saves_with(&self, role: &str) -> u32 {
        let layouts = self.layouts.iter().take(LAYOUTS_MAX).enumerate();
        layouts.map(|(at, layout)| u32::from(layout.contains_key(role)) << at).sum()
    }

    fn newest_of(&self, saves: u32) -> &Layout {
        &self.layouts[saves.ilog2() as usize]
    }

    /// A role that all of these `saves` had besides the `present` ones, and that `this` lacks.
    fn missing(&self, this: &Layout, saves: u32, present: &[&str]) -> Option<&str> {
        let usual = self.newest_of(saves);
        let begun = present.iter().filter_map(|name| Some(usual.get(*name)?.at_ms)).min()?;
        let replaces = present.iter().all(|name| is_replacement(name));
        let is_occasional_save = present.iter().all(|name| is_occasional(name));
        let is_missing = |(name, role): &(&String, &Role)| {
            if self.saves_with(name) & saves != saves || is_occasional(name) != is_occasional_save {
                return false;
            }
            if let Some(found) = this.get(*name) {
                let mut counts = self.layouts.iter().filter_map(|layout| layout.get(*name));
                return found.count < role.count && counts.all(|other| other.count == role.count);
            }
            // What only preceded the first save may be its preparation. Processes that save at the same time
            // have no order, but a common directory. `last.ckpt` can be saved without `step=10.ckpt`.
            let dir = parent(name);
            let is_beside = dir.contains('#') && present.iter().any(|other| parent(other) == dir);
            let is_replaced = replaces && name[dir.len()..].contains('#');
            is_beside || (!is_replaced && (role.at_ms >= begun || saves.count_ones() > 1))
        };
        usual.iter().find(is_missing).map(|(name, _)| name.as_str())
    }
}

/// Whether a file lacks more than a tenth of the usual size.
pub fn is_short(size: u64, usual: u64) -> bool {
    size < usual - usual / 10
}

/// By how much a file of `this` is older than one that preceded it in the `usual` save, ms.
fn inversion(usual: &Layout, this: &Layout) -> i64 {
    let mut times: BTreeMap<i64, (i64, i64)> = BTreeMap::new();
    for (name, role) in usual.iter().filter(|(name, _)| !is_occasional(name)) {
        let Some(Role { at_ms, .. }) = this.get(name) else { continue };
        let (first, last) = times.entry(role.at_ms).or_insert((*at_ms, *at_ms));
        *first = (*first).min(*at_ms);
        *last = (*last).max(*at_ms);
    }
    let mut most = 0;
    let mut before = i64::MIN;
    for (first, last) in times.into_values() {
        let spread = Some(last.saturating_sub(first)).filter(|spread| *spread > TIE_MS);
        most = most.max(before.saturating_sub(first)).max(spread.unwrap_or(0));
        before = before.max(last);
    }
    most
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(roles: &[(&str, i64)]) -> Layout {
        let role = |at_ms| Role { count: 1, size: 100, at_ms, is_data: true };
        roles.iter().map(|(name, at_ms)| ((*name).to_owned(), role(*at_ms))).collect()
    }

    #[test]
    fn folder_save_needs_the_files_that_always_came_with_its_own() {
        let mut history = History::default();
        history.learn(layout(&[("index", 0), ("model", 10), ("optimizer", 20), ("best", 30)]), false);
        let lacks = |name: &str| Fit::Lacks(name.to_owned());
        for (roles, fit) in [
            (&[("model", 110), ("optimizer", 120)][..], Fit::Whole),
            (&[("model", 110)], lacks("optimizer")),
            (&[("model", 210), ("optimizer", 120)], Fit::Mixed(90)),
            (&[("model", 110), ("optimizer", 120), ("ema", 130)], Fit::Unknown),
            (&[("on_exception", 110)], Fit::Unknown),
        ] {
            assert_eq!(history.fit(&layout(roles)), fit, "{roles:?}");
        }
        history.learn(layout(&[("model", 110), ("optimizer", 120)]), false);
        assert_eq!(history.fit(&layout(&[("optimizer", 220)])), lacks("model"));
    }
}
