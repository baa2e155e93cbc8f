//! Keeps the content of one file for a snapshot: as a copy, as an open file, or by the digest under which the store
//! has it. Everything here blocks.

use super::place::SavesRecord;
use super::selection::{FolderListing, SelectedEntry};
use crate::committed;
use crate::known::{Base, SMALL_MAX};
use crate::listing::{Entry, Held, Kind, Stamp};
use crate::saver::Whose;
use crate::snapshot::PauseGate;
use crate::snapshot::busy::BusyCopier;
use crate::snapshot::held::{CopyDirectory, HeldFile, changed, is_full, open_original, whole_lines};
use crate::snapshot::scan::Node;
use crate::snapshot::spool::SpoolWriter;
use muster_grading::names::FileClass;
use muster_host::file_system::OpenFiles;
use muster_model::jobs::checkpoint::Sha256;
use muster_saving::{NewestCommit, Snapshot};
use muster_store::Digest;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A smaller file is always copied, bytes. A larger one is only kept open if the program does not overwrite it.
const SMALL: u64 = 8 << 20;
/// Maximum number of files that one snapshot keeps open.
const OPEN_MAX: usize = 64;
/// The same after the exit of the program, when no further snapshots pile up.
const OPEN_AT_END_MAX: usize = 256;

/// The files of the folder that the newest checkpoint has, by path.
pub(crate) type StoredFiles = HashMap<String, StoredFile>;

#[derive(Debug)]
pub(crate) struct StoredFile {
    pub name: String,
    pub node: Node,
    pub digest: Digest,
}

/// The files of a [`Snapshot`].
#[derive(Debug, Default)]
pub(crate) struct SnapshotFiles {
    pub content: Held,
    /// The files of the folder that it has whole, as they are there, with their names in it.
    pub(super) sources: HashMap<String, (String, Node)>,
    /// With `watch` alone: what [`committed`] records.
    pub(super) marks: Vec<(String, Sha256)>,
}

impl SnapshotFiles {
    /// The files of the folder that its checkpoint has.
    pub fn stored_in(&self, base: &Base) -> StoredFiles {
        let stored = self.sources.iter().filter_map(|(path, (name, node))| {
            let digest = base.file(name)?.digest();
            Some((path.clone(), StoredFile { name: name.clone(), node: node.clone(), digest }))
        });
        stored.collect()
    }

    /// Records its commit in the directory of the attempt. Without that, a restarted agent commits it again.
    pub fn record(&self, root: &Path, newest: NewestCommit, is_complete: bool) {
        let stamps = self.sources.iter().filter_map(|(path, (_, node))| Some((path.clone(), *node.stamp()?)));
        let files = if is_complete { stamps.collect() } else { SavesRecord::read(root).files };
        let habits = self.content.habits.clone().unwrap_or_default();
        SavesRecord { habits, files, newest: Some(newest) }.write(root);
        if !self.marks.is_empty() {
            committed::record_all(root, &self.marks, newest.address.step);
        }
    }
}

/// What a snapshot needs to know of the commits.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommitFacts {
    pub stored: Option<Arc<StoredFiles>>,
    /// A file has changed during its upload, so each one needs a copy.
    pub copies_all: bool,
    pub open_files: OpenFiles,
    /// Cancelled when the last process of the program has ended.
    pub exited: CancellationToken,
}

impl CommitFacts {
    /// Whether a file of this size cannot just stay open, beside the `open` ones of its snapshot.
    fn needs_copy(&self, size: u64, open: usize, may_be_overwritten: bool) -> bool {
        if self.copies_all || size < SMALL {
            return true;
        }
        if self.exited.is_cancelled() {
            open >= OPEN_AT_END_MAX
        } else {
            may_be_overwritten || !self.can_stay_open(open)
        }
    }

    /// Whether a file can stay open while the program runs, beside the `open` ones. A program that notices that
    /// fails when it removes the directory of an old save.
    fn can_stay_open(&self, open: usize) -> bool {
        open < OPEN_MAX && (self.open_files == OpenFiles::Unnoticed || self.exited.is_cancelled())
    }
}

/// What one snapshot leaves for the next one.
#[derive(Debug)]
pub(super) struct Capturer {
    pub directory: CopyDirectory,
    /// The checkpoint directory, whose owner is the user of the task.
    pub owned: PathBuf,
    pub copier: BusyCopier,
    /// The last held version of each file, until the store has it.
    cache: HashMap<String, (Node, Arc<HeldFile>)>,
    /// The files that were mapped since the last snapshot. Their times prove nothing.
    pub mapped: HashSet<String>,
    /// Identifies the content and the grade of the last snapshot.
    pub fingerprint: Option<blake3::Hash>,
}

impl Capturer {
    pub fn new(whose: &Whose, pauses: PauseGate) -> Self {
        Self {
            directory: CopyDirectory::new(&whose.root),
            owned: whose.dir.clone(),
            copier: BusyCopier::new(pauses),
            cache: HashMap::new(),
            mapped: HashSet::new(),
            fingerprint: None,
        }
    }

    /// The sum of all pauses.
    pub fn delay(&self) -> Duration {
        self.copier.delay
    }

    /// Forgets the copies that the store has, or whose originals are gone.
    pub fn tidy(&mut self, listing: &FolderListing, stored: Option<&StoredFiles>, is_idle: bool) {
        self.cache.retain(|path, (node, _)| {
            let is_stored = stored.map_or(is_idle, |all| all.get(path).is_some_and(|it| it.node == *node));
            !is_stored && listing.scan.tree.get(path) == Some(node)
        });
    }

    pub fn close(&mut self) {
        self.cache.clear();
        self.directory.remove();
    }
}

/// A snapshot in the making.
pub(super) struct Capture<'a> {
    pub capturer: &'a mut Capturer,
    pub commits: &'a CommitFacts,
    pub snapshot: Snapshot,
    pub files: SnapshotFiles,
    pub open: usize,
    pub spool: Option<SpoolWriter>,
    /// The entries by their names in the checkpoint, as the folder has them.
    pub nodes: BTreeMap<String, Node>,
}

impl Capture<'_> {
    /// The version of a file that needs no new copy. A new link can hide a write, so all times must be the same.
    pub fn known(&self, entry: SelectedEntry<'_>) -> Option<&Node> {
        let stored = self
            .commits
            .stored
            .as_ref()
            .and_then(|all| all.get(entry.path))
            .filter(|it| it.name == entry.name);
        let cached = self
            .capturer
            .cache
            .get(entry.path)
            .filter(|(_, held)| held.is_copy() || !self.commits.copies_all);
        let mut known = stored.map(|it| &it.node).into_iter().chain(cached.map(|(node, _)| node));
        known.find(|known| *known == entry.node).filter(|_| !self.capturer.mapped.contains(entry.path))
    }

    /// Adds an entry. A file without `held` content is the [`Self::known`] version.
    pub fn add(&mut self, entry: SelectedEntry<'_>, held: Option<Arc<HeldFile>>, is_whole: bool) {
        let SelectedEntry { path, name, node } = entry;
        let content = &mut self.files.content;
        let mut kind = node.kind.clone();
        if let Kind::File { stamp, .. } = &mut kind {
            let stored = self.commits.stored.as_ref().and_then(|all| all.get(path));
            let stored = stored.filter(|it| held.is_none() && it.name == name && it.node == *node);
            let cached = || self.capturer.cache.get(path).map(|(_, held)| held.clone());
            if let Some(stored) = stored {
                content.stored.insert(name.to_owned(), stored.digest);
            } else if let Some(held) = held.or_else(cached) {
                *stamp = held.stamp;
                self.snapshot.copied += if held.is_copy() { stamp.size } else { 0 };
                if is_whole {
                    self.capturer.cache.insert(path.to_owned(), (node.clone(), held.clone()));
                }
                content.files.insert(name.to_owned(), held);
            }
            if is_whole {
                self.files.sources.insert(path.to_owned(), (name.to_owned(), node.clone()));
            }
        }
        content.entries.push(Entry { path: name.to_owned(), kind });
        self.nodes.insert(name.to_owned(), node.clone());
    }

    /// Holds a file that no process writes. `is_copied`: its content may not last until the upload.
    pub fn hold_quiet(&mut self, entry: SelectedEntry<'_>, place: &Path, is_copied: bool) -> io::Result<()> {
        let file = open_original(place)?;
        let is_listed =
            || Node::of(place, &file.metadata().ok()?).filter(|now| now.has_same_content(entry.node));
        let stamp = is_listed().and_then(|now| now.stamp().copied()).ok_or_else(changed)?;
        let commits = self.commits;
        let open = self.open;
        // A program that saves for a stop exits during the copy, and the next attempt should not wait for the rest.
        let needs_copy = || commits.needs_copy(stamp.size, open, is_copied);
        let is_wanted = || needs_copy() && is_listed().is_some();
        let directory = &mut self.capturer.directory;
        let copied = if stamp.size <= SMALL_MAX {
            Some(directory.copy_small(&mut self.spool, &file, &stamp))
        } else {
            needs_copy().then(|| directory.copy(&file, &stamp, &is_wanted))
        };
        let copy = match copied {
            // Without space for a copy, the upload succeeds if it ends before the next save.
            Some(Err(error)) if !needs_copy() || (is_full(&error) && commits.can_stay_open(open)) => None,
            copy => copy.transpose()?,
        };
        is_listed().ok_or_else(changed)?;
        self.open += usize::from(copy.is_none());
        self.add(entry, Some(Arc::new(copy.unwrap_or_else(|| HeldFile::original(file, stamp)))), true);
        Ok(())
    }

    /// Holds what a file that only grows had at the listing. `has_lines`: a line without its end is left out.
    pub fn hold_beginning(
        &mut self,
        entry: SelectedEntry<'_>,
        place: &Path,
        has_lines: bool,
    ) -> io::Result<()> {
        let file = open_original(place)?;
        let listed = entry.node.stamp().ok_or_else(changed)?;
        let has_beginning =
            || Stamp::of_file(&file).is_ok_and(|now| now.ino == listed.ino && now.size >= listed.size);
        let size = if has_lines { whole_lines(&file, listed.size)? } else { listed.size };
        let copy = self.capturer.directory.copy(&file, &Stamp { size, ..*listed }, &has_beginning)?;
        if !has_beginning() {
            return Err(changed());
        }
        self.add(entry, Some(Arc::new(copy)), size == listed.size);
        Ok(())
    }

    /// Leaves a file as the last checkpoint has it, because it cannot be copied. A save must not wait for it.
    pub fn skip(&mut self, entry: SelectedEntry<'_>) {
        let commits = self.commits;
        if let Some(stored) =
            commits.stored.as_ref().and_then(|all| all.get(entry.path)).filter(|it| it.name == entry.name)
        {
            self.add(SelectedEntry { node: &stored.node, ..entry }, None, true);
        }
        if FileClass::of(entry.path) != FileClass::Log {
            self.snapshot.doubtful_files.push(entry.name.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_file_that_the_program_would_notice_is_copied_until_its_exit() {
        let commits = CommitFacts { open_files: OpenFiles::Noticed, ..CommitFacts::default() };
        assert!(commits.needs_copy(SMALL, 0, false) && !commits.can_stay_open(0));
        commits.exited.cancel();
        assert!(!commits.needs_copy(SMALL, 0, false));
    }

    #[test]
    fn copy_of_a_large_file_is_needless_once_the_program_has_exited() {
        let commits = CommitFacts::default();
        assert!(commits.needs_copy(SMALL, 0, true) && commits.needs_copy(SMALL, OPEN_MAX, false));
        commits.exited.cancel();
        assert!(!commits.needs_copy(SMALL, OPEN_MAX, true));
        assert!(commits.needs_copy(SMALL, OPEN_AT_END_MAX, false));
    }
}
