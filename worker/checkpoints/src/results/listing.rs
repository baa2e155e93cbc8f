//! Lists the results while their program runs. No link is followed. But if one leads to another place of the attempt,
//! that place is listed too, because an output would have its files. Everything here blocks.

use super::manifest::{ENTRIES_MAX, OtherNames};
use super::places::{AREAS, OUT, Scope, WORK, area_of, is_within, joined};
use crate::listing::{Kind, PATH_MAX};
use crate::snapshot::scan::{Node, Tree};
use muster_blobs::ChangedFiles;
use muster_grading::names::name_of;
use muster_host::file_clock::changed_at;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::DirEntry;
use std::io;

/// Maximum number of links on one path, as in the kernel.
const LINKS_MAX: u32 = 40;

#[derive(Debug, Default)]
pub(super) struct ResultListing {
    /// The entries that the task has created or changed.
    pub tree: Tree,
    /// The other directories on the way to them.
    pub above: Tree,
    /// What else the changed directories of the workdir have.
    pub others: BTreeMap<String, OtherNames>,
    /// The declared outputs that were shipped, and are gone.
    pub removed: BTreeSet<String>,
    /// What cannot be read, or has no name that a manifest can have.
    pub unlisted: BTreeSet<String>,
    /// There are more entries than a manifest can have.
    pub is_cut: bool,
}

/// Which of the new entries below a path are results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    All,
    ChangedFiles,
}

/// A path at which results begin.
#[derive(Debug)]
struct Top {
    path: String,
    rule: Rule,
    /// The links that have led here.
    links: u32,
}

/// A directory whose entries are still to be read.
#[derive(Debug)]
struct Directory {
    path: String,
    /// All that it has is the task's, whatever the times say.
    is_own: bool,
    is_changed: bool,
    depth: usize,
}

struct Lister<'a> {
    scope: &'a Scope,
    listing: ResultListing,
    tops: Vec<Top>,
    directories: Vec<Directory>,
    read: HashSet<String>,
    /// The targets of links whose names show credentials.
    withheld: Vec<String>,
}

impl ResultListing {
    /// Entries that the program removes meanwhile are left out.
    pub fn of(scope: &Scope) -> io::Result<Self> {
        // The last one is first, so that a declared output has all its files.
        let changed = scope.changed.iter().map(|area| (area.as_str(), Rule::ChangedFiles));
        let whole = scope.declared.iter().map(String::as_str).chain([OUT]).map(|path| (path, Rule::All));
        let tops = changed.chain(whole).map(|(path, rule)| Top { path: path.to_owned(), rule, links: 0 });
        let lister = Lister {
            scope,
            listing: Self::default(),
            tops: tops.collect(),
            directories: Vec::new(),
            read: HashSet::new(),
            withheld: Vec::new(),
        };
        scope.with_rights(|| lister.run())
    }

    pub fn files(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.tree.iter().filter(|(_, node)| node.stamp().is_some()).map(|(path, node)| (path.as_str(), node))
    }
}

impl Lister<'_> {
    fn run(mut self) -> io::Result<ResultListing> {
        while let Some(top) = self.tops.pop() {
            self.descend_to(&top)?;
            while let Some(directory) = self.directories.pop() {
                self.read_directory(&directory, top.rule)?;
            }
        }
        let Self { scope, mut listing, withheld, .. } = self;
        let is_declared = |path: &str| scope.declared.iter().any(|top| is_within(path, top));
        for target in withheld.iter().filter(|target| area_of(target) != OUT) {
            listing.tree.retain(|path, node| node.is_dir() || !is_within(path, target) || is_declared(path));
        }
        let is_missing = |path: &&String| scope.place(path).symlink_metadata().is_err_and(|it| is_gone(&it));
        listing.removed = scope.shipped.iter().filter(is_missing).cloned().collect();
        Ok(listing)
    }

    /// Goes to a top name by name, and adds it.
    fn descend_to(&mut self, top: &Top) -> io::Result<()> {
        let area = area_of(&top.path);
        if !AREAS.contains(&area) || top.links > LINKS_MAX || self.is_saved(&top.path) {
            return Ok(());
        }
        let mut is_own = area != WORK;
        let ends = top.path.match_indices('/').map(|(end, _)| end).chain([top.path.len()]);
        for end in ends {
            let (path, rest) = top.path.split_at(end);
            let place = self.scope.place(path);
            let Some(found) = self.unless_missing(path, place.symlink_metadata())? else { break };
            let Some(node) = Node::of(&place, &found) else { break };
            if path == area {
                if !node.is_dir() {
                    break;
                }
                if rest.is_empty() {
                    let is_changed = self.scope.is_since_start(node.changed);
                    self.directories.push(Directory { path: path.to_owned(), is_own, is_changed, depth: 0 });
                }
            } else if rest.is_empty() || matches!(node.kind, Kind::Link { .. }) {
                self.follow(path, &node, rest, top.rule, top.links);
                self.add(path.to_owned(), node, is_own, 0);
                break;
            } else if node.is_dir() {
                is_own |= self.scope.has_arrived(path);
                self.listing.above.insert(path.to_owned(), node);
            } else {
                break;
            }
        }
        Ok(())
    }

    fn read_directory(&mut self, directory: &Directory, rule: Rule) -> io::Result<()> {
        if muster_store::stoppable::is_stopped() {
            return Err(io::Error::other("the attempt has ended"));
        }
        if !self.read.insert(directory.path.clone()) {
            return Ok(());
        }
        let opened = std::fs::read_dir(self.scope.place(&directory.path));
        let Some(entries) = self.unless_missing(&directory.path, opened)? else { return Ok(()) };
        let mut others = OtherNames::default();
        for entry in entries {
            if self.listing.tree.len() >= ENTRIES_MAX {
                self.listing.is_cut = true;
                return Ok(());
            }
            let Some(entry) = self.unless_missing(&directory.path, entry)? else { return Ok(()) };
            self.read_entry(directory, &entry, rule, &mut others)?;
        }
        if directory.is_changed && area_of(&directory.path) == WORK {
            self.listing.others.insert(directory.path.clone(), others);
        }
        Ok(())
    }

    fn read_entry(
        &mut self,
        directory: &Directory,
        entry: &DirEntry,
        rule: Rule,
        others: &mut OtherNames,
    ) -> io::Result<()> {
        let name = entry.file_name();
        let path = format!("{}/{}", directory.path, name.to_string_lossy());
        let Some(found) = self.unless_missing(&path, entry.metadata())? else { return Ok(()) };
        let is_new = directory.is_own || self.scope.is_since_start(changed_at(&found));
        if name.to_str().is_none() || path.len() > PATH_MAX {
            self.listing.unlisted.extend(is_new.then_some(path));
            return Ok(());
        }
        let place = entry.path();
        let Some(node) = Node::of(&place, &found) else { return Ok(()) };
        let depth = directory.depth + 1;
        let is_left_out = if self.is_saved(&path) {
            true
        } else if rule == Rule::All {
            name == "__pycache__" && area_of(&path) != OUT
        } else if (is_new || node.is_dir()) && ChangedFiles::has_credentials(&place) {
            if let Kind::Link { to } = &node.kind {
                self.withheld.extend(self.scope.target_of(&path, to));
            }
            true
        } else {
            ChangedFiles::is_of_tool(&place, depth, node.is_dir())
        };
        if directory.is_changed && (is_left_out || !is_new) {
            let names = if is_left_out { &mut others.left_out } else { &mut others.shipped };
            names.insert(name_of(&path).to_owned());
        }
        if !is_left_out {
            if is_new || rule == Rule::All {
                self.follow(&path, &node, "", rule, 0);
            }
            self.add(path, node, directory.is_own, depth);
        }
        Ok(())
    }

    /// `is_own`: that of its directory.
    fn add(&mut self, path: String, mut node: Node, is_own: bool, depth: usize) {
        let is_new = is_own || self.scope.is_since_start(node.changed);
        if node.is_dir() {
            let is_own = is_own || (is_new && self.scope.has_arrived(&path));
            self.directories.push(Directory { path: path.clone(), is_own, is_changed: is_new, depth });
        }
        // The next attempt has another directory.
        if let Kind::Link { to } = &mut node.kind
            && to.starts_with('/')
            && let Some(target) = self.scope.target_of(&path, to)
        {
            *to = "../".repeat(path.matches('/').count()) + &target;
        }
        if is_new {
            self.listing.tree.insert(path, node);
        } else if node.is_dir() {
            self.listing.above.insert(path, node);
        }
    }

    /// Makes a top of the place to which a link leads, and from there `rest`.
    fn follow(&mut self, path: &str, node: &Node, rest: &str, rule: Rule, links: u32) {
        let Kind::Link { to } = &node.kind else { return };
        let target = self.scope.target_of(path, to).and_then(|target| joined(&target, rest));
        self.tops.extend(target.map(|path| Top { path, rule, links: links + 1 }));
    }

    fn is_saved(&self, path: &str) -> bool {
        self.scope.folder.as_ref().is_some_and(|folder| is_within(path, folder))
    }

    /// `None` if the entry is gone, or if the task has made it unreadable.
    fn unless_missing<T>(&mut self, path: &str, read: io::Result<T>) -> io::Result<Option<T>> {
        match read {
            Ok(value) => Ok(Some(value)),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) if is_unreadable(&error) => {
                self.listing.unlisted.insert(path.to_owned());
                Ok(None)
            }
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {path:?}: {error}"))),
        }
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Whether an error is that of one entry, and would be the same in each try.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidFilename)
}
