//! Which old saves of a gang are gone. A rank leaves them out of its part, although its own disk still has them.

use crate::names::{ancestors, names_a_step, number_of, role_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The saves that rank 0 keeps. In many programs, it alone removes the old ones of all ranks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The steps of each name with a step, without its numbers.
    steps: BTreeMap<String, BTreeSet<u64>>,
    removed: BTreeSet<String>,
    /// The highest removed step of each name. It stands for the earlier removals, which a scan can miss.
    #[serde(default)]
    removed_up_to: BTreeMap<String, u64>,
}

/// The removed file with the highest step of each name. [`Rotation`] needs no more, so manifests stay small.
#[derive(Debug, Default)]
pub struct RotatedFiles(BTreeMap<String, (u64, String)>);

impl RotatedFiles {
    pub fn on_removal(&mut self, path: &str) {
        if let Some((name, step)) = Rotation::step_of(path, false)
            && self.0.get(&name).is_none_or(|(highest, _)| *highest < step)
        {
            self.0.insert(name, (step, path.to_owned()));
        }
    }

    pub fn paths(&self) -> impl Iterator<Item = &String> {
        self.0.values().map(|(_, path)| path)
    }
}

impl Rotation {
    /// `entries`: the paths of rank 0, and whether each is a directory.
    pub fn of<'a>(entries: impl Iterator<Item = (&'a str, bool)>, removed: &BTreeSet<String>) -> Self {
        let mut steps: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        for (name, step) in entries.filter_map(|(path, is_dir)| Self::step_of(path, is_dir)) {
            steps.entry(name).or_default().insert(step);
        }
        let mut removed_up_to: BTreeMap<String, u64> = BTreeMap::new();
        for (name, step) in removed.iter().filter_map(|path| Self::step_of(path, true)) {
            let highest = removed_up_to.entry(name).or_default();
            *highest = step.max(*highest);
        }
        Self { steps, removed: removed.clone(), removed_up_to }
    }

    /// The outermost path by which an entry of another rank is gone on rank 0.
    pub fn dropped<'a>(&self, path: &'a str, is_dir: bool) -> Option<&'a str> {
        let gone = ancestors(path).filter(|above| {
            let is_dir = is_dir || *above != path;
            (is_dir && self.removed.contains(*above)) || self.has_passed(above, is_dir)
        });
        gone.last()
    }

    #[must_use]
    pub fn drops(&self, path: &str, is_dir: bool) -> bool {
        self.dropped(path, is_dir).is_some()
    }

    fn step_of(path: &str, is_dir: bool) -> Option<(String, u64)> {
        let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
        let step = number_of(name).filter(|_| names_a_step(name, is_dir))?;
        Some((format!("{above}/{}", role_of(name)), step))
    }

    /// Whether rank 0 has removed such names up to this step, and has a later one but not this one.
    fn has_passed(&self, path: &str, is_dir: bool) -> bool {
        let Some((name, step)) = Self::step_of(path, is_dir) else { return false };
        self.removed_up_to.get(&name) >= Some(&step)
            && self.steps.get(&name).is_some_and(|steps| !steps.contains(&step) && steps.last() > Some(&step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_drops_nothing_beyond_what_rank_0_has_removed() {
        for (kept, removed, path, expected) in [
            (["0", "2"], None, "1/model.pt", None),
            (["2", "4"], Some("0"), "1/model.pt", None),
            (["2", "3"], Some("1"), "1/model.pt", Some("1")),
            // A restarted agent has not seen the earlier removals.
            (["3", "4"], Some("2"), "1/model.pt", Some("1")),
            (["1", "4"], Some("2"), "1/model.pt", None),
        ] {
            let removed: BTreeSet<String> = removed.into_iter().map(str::to_owned).collect();
            let rotation = Rotation::of(kept.into_iter().map(|dir| (dir, true)), &removed);
            assert_eq!(rotation.dropped(path, false), expected, "{kept:?} {removed:?}");
        }
    }

    #[test]
    fn rotation_of_files_needs_only_the_highest_removed_step() {
        let mut files = RotatedFiles::default();
        for path in ["step-10-rank0.pt", "step-9-rank0.pt", "lock"] {
            files.on_removal(path);
        }
        let removed: BTreeSet<String> = files.paths().cloned().collect();
        assert_eq!(removed, BTreeSet::from(["step-10-rank0.pt".to_owned()]));
        let rotation = Rotation::of(std::iter::once(("step-12-rank0.pt", false)), &removed);
        assert!(rotation.drops("step-9-rank1.pt", false));
        assert!(!rotation.drops("step-11-rank1.pt", false));
    }
}
