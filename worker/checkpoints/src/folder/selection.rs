//! `checkpoint.watch` without `dir` is a filter: the grader sees only what matches, and a checkpoint has only the
//! newest save of that. Everything here blocks.

use crate::listing::Kind;
use crate::snapshot::held::{is_own_directory, open_original};
use crate::snapshot::scan::{Node, Scan, Tree, scan};
use muster_blobs::Warning;
use muster_grading::names::{Pattern, ancestors, fold_of, name_of, number_of, parent_of, part_of, role_of};
use muster_grading::{Candidate, Grader};
use muster_host::task_paths;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// A text of this size or more names no file, bytes.
const POINTER_MAX: u64 = 4 << 10;

/// The entries that the grader sees.
#[derive(Debug, Default)]
pub(super) struct FolderListing {
    pub scan: Scan,
    /// The matching directories, each of which can be a save. Without any, the matching files are the saves.
    units: BTreeSet<String>,
    /// The real places of entries that stand for a link's target.
    targets: HashMap<String, PathBuf>,
    /// The files that do not match.
    pub others: Tree,
}

/// One entry of a checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct SelectedEntry<'a> {
    /// Its path in the folder, and in the checkpoint.
    pub path: &'a str,
    pub name: &'a str,
    pub node: &'a Node,
}

impl FolderListing {
    pub fn whole(scan: Scan) -> Self {
        Self { scan, ..Self::default() }
    }

    /// What matches in the checkpoint directory `dir` of the attempt in `root`. The file of `done` belongs to the
    /// matching files, whatever its name. Beside matching directories, only the grader needs it.
    pub fn matching(
        mut scan: Scan,
        pattern: &Pattern,
        done: Option<&Pattern>,
        dir: &Path,
        root: &Path,
    ) -> io::Result<Self> {
        scan.tree.retain(|path, _| !is_own_directory(path));
        let dirs = scan.tree.iter().filter(|(path, node)| node.is_dir() && pattern.selects(path));
        let units =
            if pattern.is_whole() { BTreeSet::from([String::new()]) } else { outermost(dirs.map(|it| it.0)) };
        let is_match = |(path, node): &(String, Node)| {
            if !node.is_dir() && done.is_some_and(|done| done.is_match(path)) {
                return true;
            }
            // A file next to the directories is a log or a list.
            if units.is_empty() {
                !node.is_dir() && pattern.selects(path)
            } else {
                unit_of(&units, path).is_some()
            }
        };
        let (tree, mut others): (Tree, Tree) = scan.tree.into_iter().partition(is_match);
        others.retain(|_, node| node.stamp().is_some());
        let mut listing = Self { scan: Scan { tree, ..scan }, units, targets: HashMap::new(), others };
        listing.follow_links(dir, root)?;
        Ok(listing)
    }

    /// Where the entry at `path` of the folder `top` can be read.
    pub fn place(&self, top: &Path, path: &str) -> PathBuf {
        self.targets.get(path).cloned().unwrap_or_else(|| top.join(path))
    }

    /// Lists the target in place of each link from a save to another place of the attempt, which the next one lacks.
    fn follow_links(&mut self, dir: &Path, root: &Path) -> io::Result<()> {
        let is_link = |(path, node): &(&String, &Node)| {
            matches!(node.kind, Kind::Link { .. }) && unit_of(&self.units, path).is_some()
        };
        let links: Vec<String> =
            self.scan.tree.iter().filter(is_link).map(|(path, _)| path.clone()).collect();
        for path in links {
            let own = dir.join(unit_of(&self.units, &path).unwrap_or_default()).canonicalize()?;
            let Ok(target) = task_paths::canonicalize(&dir.join(&path), root) else { continue };
            if !target.starts_with(root.canonicalize()?) {
                self.scan.warnings.push(Warning::LeadsOut { path: PathBuf::from(&path), to: target });
                continue;
            }
            // A link to a directory above the save would contain itself.
            let Some(node) =
                Node::at(&target).filter(|_| !target.starts_with(&own) && !own.starts_with(&target))
            else {
                continue;
            };
            let below = if node.is_dir() { scan(&target)?.tree } else { Tree::new() };
            for (name, node) in below {
                self.targets.insert(format!("{path}/{name}"), target.join(&name));
                self.scan.tree.insert(format!("{path}/{name}"), node);
            }
            self.scan.tree.insert(path.clone(), node);
            self.targets.insert(path, target);
        }
        Ok(())
    }

    /// The entries of the save that `candidate` names. `top`: the checkpoint directory.
    pub fn newest_save(&self, candidate: &Candidate, grader: &Grader, top: &Path) -> Vec<SelectedEntry<'_>> {
        let tops = self.tops(candidate, grader, top);
        let skipped = match tops.first() {
            Some(only) if tops.len() == 1 && !self.units.is_empty() => only,
            _ => tops.iter().map(|path| parent_of(path)).reduce(common).unwrap_or_default(),
        };
        let skipped = if skipped.is_empty() { 0 } else { skipped.len() + 1 };
        let is_selected = |path: &str| tops.contains("") || ancestors(path).any(|above| tops.contains(above));
        let selected = self.scan.tree.iter().filter(|(path, _)| {
            path.len() > skipped && is_selected(path) && !candidate.left_out.contains(*path)
        });
        selected.map(|(path, node)| SelectedEntry { path, name: &path[skipped..], node }).collect()
    }

    /// The matching directories or files of that save.
    pub fn tops(&self, candidate: &Candidate, grader: &Grader, top: &Path) -> BTreeSet<&str> {
        let Some(newest) = self.unit_of_save(candidate, grader) else {
            return self.newest_files(candidate, grader, top);
        };
        let number = number_of(newest);
        let is_sibling = |unit: &&String| {
            number_of(unit) == number && (number.is_none() || parent_of(unit) == parent_of(newest))
        };
        self.units.iter().filter(is_sibling).map(String::as_str).collect()
    }

    /// The matching directory of a save. A file of `done` outside of them stands for the one that was written last.
    fn unit_of_save(&self, candidate: &Candidate, grader: &Grader) -> Option<&str> {
        let name = &candidate.save.name;
        let named = unit_of(&self.units, name);
        if named.is_some() || !self.scan.tree.contains_key(name) {
            return named;
        }
        let files = self
            .scan
            .tree
            .iter()
            .filter(|(path, node)| !node.is_dir() && !candidate.left_out.contains(*path));
        let written = files.filter_map(|(path, node)| {
            Some((grader.round_of(path), node.changed, unit_of(&self.units, path)?))
        });
        written.max().map(|(_, _, unit)| unit)
    }

    /// The files of the save, and beside them the newest of each other series.
    fn newest_files(&self, candidate: &Candidate, grader: &Grader, top: &Path) -> BTreeSet<&str> {
        let round = grader.round_of(&candidate.save.name);
        let all = self.scan.tree.iter().filter(|(path, _)| !candidate.left_out.contains(*path));
        let (files, links): (Vec<_>, Vec<_>) = all.partition(|(_, node)| node.stamp().is_some());
        let own = files.iter().filter(|(path, _)| grader.round_of(path) == round);
        let dirs: BTreeSet<&str> = own.map(|(path, _)| parent_of(path)).collect();
        let mut series: BTreeMap<String, Vec<(&String, &Node)>> = BTreeMap::new();
        for (path, node) in files.into_iter().filter(|(path, _)| dirs.contains(parent_of(path))) {
            series.entry(role_of(path)).or_default().push((path, node));
        }
        let mut tops = BTreeSet::new();
        for files in series.values() {
            // The files of an earlier agent have no round.
            let order = |(path, node): &(&String, &Node)| match grader.round_of(path) {
                0 => (0, number_of(path), number_of(path).is_none().then_some(node.modified)),
                round => (round, None, None),
            };
            let newest = files.iter().map(order).max();
            let is_part = |path: &str| {
                fold_of(path).is_some()
                    || part_of(path) <= Some(files.len() as u64) && part_of(path).is_some()
            };
            tops.extend(
                files.iter().filter(|it| Some(order(it)) == newest || is_part(it.0)).map(|it| it.0.as_str()),
            );
        }
        let named: Vec<&str> = tops.iter().filter_map(|path| self.named_by(path, top)).collect();
        tops.extend(named);
        // Some programs make `last.ckpt` a link.
        for (path, node) in links {
            let Kind::Link { to } = &node.kind else { continue };
            if tops.contains(sibling(path, name_of(to)).as_str()) {
                tops.insert(path);
            }
        }
        tops
    }

    /// The file that a small text such as `last_checkpoint` names. The next attempt loads that one.
    fn named_by(&self, path: &str, top: &Path) -> Option<&str> {
        self.scan.tree.get(path).filter(|node| node.size() < POINTER_MAX && number_of(path).is_none())?;
        let mut text = String::new();
        open_original(&top.join(path)).ok()?.take(POINTER_MAX).read_to_string(&mut text).ok()?;
        self.scan.tree.get_key_value(&sibling(path, name_of(text.trim()))).map(|(named, _)| named.as_str())
    }
}

fn sibling(path: &str, name: &str) -> String {
    format!("{}{name}", &path[..path.len() - name_of(path).len()])
}

fn unit_of<'a>(units: &'a BTreeSet<String>, path: &str) -> Option<&'a str> {
    ancestors(path).chain([""]).find_map(|above| units.get(above)).map(String::as_str)
}

/// The directories that are saves, of all that match a pattern with `**`: not those inside others, nor those
/// without a number that contain numbered ones.
fn outermost<'a>(dirs: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    let mut all: BTreeSet<&str> = dirs.map(String::as_str).collect();
    let numbered = all.iter().filter(|path| number_of(path).is_some());
    let containers: BTreeSet<&str> = numbered.flat_map(|path| ancestors(path).skip(1)).collect();
    all.retain(|path| !containers.contains(path) || number_of(path).is_some());
    let outer = all.iter().filter(|path| !ancestors(path).skip(1).any(|above| all.contains(above)));
    outer.map(|path| (*path).to_owned()).collect()
}

/// The directory that contains both directories.
fn common<'a>(a: &'a str, b: &'a str) -> &'a str {
    let same = a.split('/').zip(b.split('/')).take_while(|(a, b)| a == b);
    let length: usize = same.map(|(name, _)| name.len() + 1).sum();
    &a[..length.saturating_sub(1)]
}
