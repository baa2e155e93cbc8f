//! Counts how often a program has written the files of each role, with inotify. A scan sees only the last version
//! of a file, but the ranks of a gang must agree on the number of a save.

use super::scan::Tree;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

#[derive(Debug, Default)]
pub(crate) struct Versions {
    #[cfg(target_os = "linux")]
    events: Option<crate::events::Events>,
    /// The observed directories by the number of their watch, and their paths.
    dirs: HashMap<i32, String>,
    paths: HashSet<String>,
    /// The files whose version is counted, and not closed yet.
    begun: HashSet<String>,
    counts: BTreeMap<String, u32>,
    /// The roles that had a file before its directory was observed.
    missed: HashSet<String>,
    /// No event was lost.
    is_exact: bool,
}

impl Versions {
    /// The counts of these roles. `None` if they are not exact.
    pub fn counts(&self, roles: &[String]) -> Option<BTreeMap<String, u32>> {
        let counts = roles.iter().map(|role| Some((role.clone(), *self.counts.get(role)?)));
        counts
            .collect::<Option<_>>()
            .filter(|_| self.is_exact && !roles.iter().any(|it| self.missed.contains(it)))
    }
}

/// Other systems have only clients.
#[cfg(not(target_os = "linux"))]
impl Versions {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn observe(&mut self, _: &Path, _: &Tree, _: &dyn Fn(&str) -> bool) {}

    pub fn count(&mut self) {}
}

#[cfg(target_os = "linux")]
mod observing {
    use super::{Path, Tree, Versions};
    use crate::events::{DIRECTORIES_MAX, Events};
    use muster_grading::names::{parent_of, role_of};
    use rustix::fs::inotify::{ReadFlags, WatchFlags};

    impl Versions {
        pub fn new() -> Self {
            let events = Events::new();
            Self { is_exact: events.is_some(), events, ..Self::default() }
        }

        /// Observes the new directories of a listing. `is_written` selects the files of this attempt.
        pub fn observe(&mut self, top: &Path, tree: &Tree, is_written: &dyn Fn(&str) -> bool) {
            let Some(events) = &self.events else { return };
            let dirs = tree.iter().filter(|(_, node)| node.is_dir()).map(|(path, _)| path.as_str());
            let new: Vec<&str> =
                std::iter::once("").chain(dirs).filter(|it| !self.paths.contains(*it)).collect();
            let kinds = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO;
            for dir in new {
                let Some(watch) = events.watch(&top.join(dir), kinds) else {
                    self.is_exact &= !top.join(dir).exists();
                    continue;
                };
                self.paths.insert(dir.to_owned());
                self.dirs.insert(watch, dir.to_owned());
                let below = tree.range(dir.to_owned()..).take_while(|(path, _)| path.starts_with(dir));
                let missed =
                    below.filter(|(path, it)| !it.is_dir() && parent_of(path) == dir && is_written(path));
                self.missed.extend(missed.map(|(path, _)| role_of(path)));
            }
            self.is_exact &= self.dirs.len() <= DIRECTORIES_MAX;
            self.count();
        }

        /// Reads the new events. A version counts from its first write, so none is closed before it counts.
        pub fn count(&mut self) {
            let Some(events) = &self.events else { return };
            self.is_exact &= events.take(|event| {
                if event.kinds.contains(ReadFlags::IGNORED) {
                    self.dirs.remove(&event.watch).map(|dir| self.paths.remove(&dir));
                }
                let Some(dir) = self.dirs.get(&event.watch).filter(|_| !event.name.is_empty()) else {
                    return;
                };
                let path = if dir.is_empty() { event.name } else { format!("{dir}/{}", event.name) };
                let is_version = match event.kinds {
                    kinds if kinds.contains(ReadFlags::MODIFY) => self.begun.insert(path.clone()),
                    kinds => !self.begun.remove(&path) || kinds.contains(ReadFlags::MOVED_TO),
                };
                if is_version {
                    *self.counts.entry(role_of(&path)).or_default() += 1;
                }
            });
            if !self.is_exact {
                self.events = None;
            }
        }
    }
}
