//! Makes a snapshot of a graded listing: holds each file that the store lacks, and proves that all of them have
//! existed together. Everything here blocks.

use super::filling::filling;
use super::holding::{Capture, Capturer, CommitFacts, SnapshotFiles};
use super::notes::FolderNotes;
use super::selection::SelectedEntry;
use super::spooling::{self, SmallFile};
use super::watcher::Watcher;
use crate::committed;
use crate::known::SMALL_MAX;
use crate::listing::{Entry, Held, Kind};
use crate::snapshot::busy::{BusyCopies, BusyFile, BusyFiles, BusyWriters, Urgency};
use crate::snapshot::held::{HeldFile, changed, is_changed, is_full};
use crate::snapshot::scan::{Node, Version};
use muster_grading::names::{FileClass, ancestors, is_scratch_of_database, is_table, name_of};
use muster_grading::{Candidate, CandidateKind, Scope};
use muster_model::training::grade::{Doubt, DoubtKind};
use muster_saving::Snapshot;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The files that SQLite and DuckDB may have beside a database at the instant of a snapshot.
const DATABASE_FILES: [&str; 5] = ["", "-journal", "-wal", "-shm", ".wal"];

impl Watcher {
    /// Holds the files of a snapshot of the last listing. `None` if it would be the last one again, unless it `is_needed`.
    ///
    /// # Errors
    /// [`changed`] if the program has changed the folder since the listing, or errors of the file system.
    pub fn capture(
        &self,
        candidate: &Candidate,
        mut snapshot: Snapshot,
        commits: &CommitFacts,
        is_needed: bool,
    ) -> io::Result<Option<(Snapshot, SnapshotFiles)>> {
        let warnings = self.listing.scan.warnings.clone();
        snapshot.doubt = snapshot.doubt.or_else(|| self.loss_of_restored(candidate));
        snapshot.lacks = warnings.first().map(ToString::to_string);
        snapshot.scan =
            if candidate.left_out.is_empty() { self.changed } else { self.changed.saturating_sub(1) };
        let mut files =
            SnapshotFiles { content: Held { warnings, ..Held::default() }, ..SnapshotFiles::default() };
        if self.place.is_shared {
            let shared = Some(self.place.path.display().to_string());
            files.content.notes = Some(FolderNotes { shared, ..FolderNotes::default() });
            return Ok(Some((snapshot, files)));
        }
        let capturer = &mut *self.capturer.borrow_mut();
        capturer.directory.prepare(&capturer.owned);
        let mut capture =
            Capture { capturer, commits, snapshot, files, open: 0, spool: None, nodes: BTreeMap::new() };
        let fingerprint = self.fill(&mut capture, candidate)?;
        let Capture { capturer, snapshot, files, .. } = capture;
        let still_mapped = self.writers.open.iter().filter(|(_, it)| it.is_mapped && !self.has_ended);
        capturer.mapped = still_mapped.map(|(path, _)| path.clone()).collect();
        let is_new = capturer.fingerprint.replace(fingerprint) != Some(fingerprint);
        Ok((is_needed || is_new).then_some((snapshot, files)))
    }

    /// The doubt about an amendment that would take data from the resumed checkpoint: the program has begun an open
    /// file again. One that continues may cut off the end of the file, so only the loss of most of it counts.
    fn loss_of_restored(&self, candidate: &Candidate) -> Option<Doubt> {
        // The other ranks cannot change the place that rank 0 has proposed.
        if candidate.kind != CandidateKind::Amendment || candidate.save.serial > 0 || self.settings.rank > 0 {
            return None;
        }
        self.start.iter().find_map(|(path, restored)| {
            let is_open_data = self.grader.is_unfinished(path) && FileClass::of(path) == FileClass::Data;
            let size = restored.as_ref()?.size;
            let is_short = is_open_data && self.listing.scan.tree.get(path)?.size() < size / 2;
            (is_short || self.is_blanked(path, size))
                .then(|| Doubt { kind: DoubtKind::Short, file: path.clone() })
        })
    }

    /// Whether a restored file of this size now has zeros in place of most of its data.
    fn is_blanked(&self, path: &str, size: u64) -> bool {
        let Some(before) = self.fillings.get(path).filter(|_| self.written.contains(path)) else {
            return false;
        };
        // The snapshot reports a file that cannot be read.
        let now = self.place.with_rights(|| filling(&self.place.path.join(path), size));
        now.is_some_and(|now| now * 2 < *before)
    }

    /// Returns what identifies the snapshot.
    fn fill(&self, capture: &mut Capture<'_>, candidate: &Candidate) -> io::Result<blake3::Hash> {
        let top = &self.place.path;
        let selected = self.place.with_rights(|| self.select(candidate));
        if self.settings.scope != Scope::Folder && (candidate.doubt.is_none() || self.has_ended) {
            let tops = self.place.with_rights(|| self.listing.tops(candidate, &self.grader, top));
            let mark = |path: &str| Some((path.to_owned(), committed::content(top, path)?));
            capture.files.marks =
                tops.into_iter().filter_map(|it| mark(if it.is_empty() { "." } else { it })).collect();
        }
        let (busy, quiet): (Vec<_>, Vec<_>) =
            selected.iter().partition(|entry| self.is_changed_in_place(entry, candidate));
        // 1. A second listing shows that the first one was of one instant.
        self.await_tick(&quiet, candidate);
        self.verify(&quiet, candidate)?;
        // 2. Hold the files as they were then.
        self.place.with_rights(|| self.hold_all(capture, &quiet))?;
        self.verify_young(&quiet)?;
        // 3. The busy files have their own instant, at which the others must still be the same.
        if !busy.is_empty() {
            let began = Instant::now();
            self.hold_busy(capture, &busy, candidate)?;
            if self.is_overtaken(&quiet, candidate, began.elapsed())? {
                let doubtful = &mut capture.snapshot.doubtful_files;
                doubtful.extend(busy.iter().map(|entry| entry.name.to_owned()));
                doubtful.sort();
                doubtful.dedup();
            }
        }
        Ok(self.finish(capture, &selected))
    }

    /// Waits until each write to these files changes its stamp, or else shows in a comparison of its content.
    fn await_tick(&self, quiet: &[SelectedEntry<'_>], candidate: &Candidate) {
        if self.has_ended || candidate.doubt.is_some() {
            return;
        }
        let until = if self.clock.is_coarse() {
            let paths = quiet.iter().map(|entry| entry.path);
            let rewritable =
                paths.filter(|it| self.grader.may_be_overwritten(it) && !self.grader.only_grows(it));
            rewritable.filter_map(|path| self.young.blind_until(path)).max()
        } else {
            (self.changed == self.scans).then(|| self.listed + self.clock.trusted_after())
        };
        if let Some(until) = until {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
    }

    /// Fails if a file of a save has other content than the scan has read, although its stamp may be the same.
    fn verify_young(&self, quiet: &[SelectedEntry<'_>]) -> io::Result<()> {
        if self.has_ended {
            return Ok(());
        }
        let mut young = quiet.iter().filter(|it| self.young.has(it.path) && !self.grader.only_grows(it.path));
        let is_rewritten = |entry: &SelectedEntry<'_>| {
            self.young.is_rewritten(entry.path, entry.node, &self.listing.place(&self.place.path, entry.path))
        };
        if self.place.with_rights(|| young.any(is_rewritten)) { Err(changed()) } else { Ok(()) }
    }

    /// The version of a busy file that was copied as `node`, some time after the listing.
    fn version_of_copy(&self, path: &str, node: &Node) -> Version {
        match self.listing.scan.tree.get(path) {
            _ if !self.clock.is_coarse() => Version::First,
            Some(listed) if listed.has_same_content(node) && !self.young.has(path) => listed.version,
            _ => Version::CopiedAfter(self.scans),
        }
    }

    /// Whether the program has changed a held save during a long copy of the busy files. Each further try could end
    /// like that, so only a short copy fails.
    fn is_overtaken(
        &self,
        quiet: &[SelectedEntry<'_>],
        candidate: &Candidate,
        took: Duration,
    ) -> io::Result<bool> {
        let is_save = candidate.kind == CandidateKind::Save && candidate.doubt.is_none();
        let is_long = took >= Duration::from_millis(self.settings.settle_ms.unsigned_abs());
        match self.verify(quiet, candidate).and_then(|()| self.verify_young(quiet)) {
            Err(error) if is_changed(&error) && is_save && is_long => Ok(true),
            verified => verified.map(|()| false),
        }
    }

    /// The entries of a snapshot.
    pub fn select(&self, candidate: &Candidate) -> Vec<SelectedEntry<'_>> {
        if self.settings.scope != Scope::Folder {
            return self.listing.newest_save(candidate, &self.grader, &self.place.path);
        }
        let tree = &self.listing.scan.tree;
        // The other ranks have only copies of what they have not written, and its writer stores it.
        let is_first = self.settings.rank == 0;
        let is_own = |path: &String| is_first || self.written.contains(path) || self.own.contains(path);
        let files = tree
            .iter()
            .filter(|(path, it)| !it.is_dir() && is_own(path) && !candidate.left_out.contains(*path));
        let used: HashSet<&str> = files.clone().flat_map(|(path, _)| ancestors(path).skip(1)).collect();
        // A program would take the directory of its next save for the newest one, even if it is empty.
        let is_begun = |path: &str| {
            let is_later = tree
                .get(path)
                .is_some_and(|node| self.clock.latest_ms(node.modified) >= candidate.save.ended_ms);
            candidate.doubt.is_none()
                && (is_later || candidate.kind == CandidateKind::Progress)
                && name_of(path).contains(|c: char| c.is_ascii_digit())
                && !used.contains(path)
                && !self.start.contains_key(path)
        };
        let dirs = tree.iter().filter(|(path, node)| {
            let is_new = is_first || !self.start.contains_key(*path);
            node.is_dir() && (used.contains(path.as_str()) || (is_new && !ancestors(path).any(is_begun)))
        });
        files.chain(dirs).map(|(path, node)| SelectedEntry { path, name: path, node }).collect()
    }

    fn is_changed_in_place(&self, entry: &SelectedEntry<'_>, candidate: &Candidate) -> bool {
        let is_written = self.grader.is_busy(entry.path)
            || (candidate.doubt.is_some() && self.grader.is_unfinished(entry.path));
        !self.has_ended && entry.node.stamp().is_some() && is_written && !self.grader.only_grows(entry.path)
    }

    /// Fails if a file of a save differs from the listing.
    fn verify(&self, quiet: &[SelectedEntry<'_>], candidate: &Candidate) -> io::Result<()> {
        if self.has_ended {
            return Ok(());
        }
        let again = self.place.with_rights(|| self.list())?.scan.tree;
        let is_same = quiet.iter().filter(|it| !it.node.is_dir()).all(|entry| {
            again.get(entry.path).is_some_and(|now| now.has_same_content(entry.node))
                || self.grader.only_grows(entry.path)
        });
        // The listing may have missed a file that is older than one that it has.
        let is_whole_folder = candidate.doubt.is_none()
            && candidate.left_out.is_empty()
            && candidate.kind != CandidateKind::Progress;
        let mut new =
            again.iter().filter(|(path, it)| !it.is_dir() && !self.listing.scan.tree.contains_key(*path));
        let may_be_older = |node: &Node| self.clock.earliest_ms(node.changed) <= self.grader.changed_ms();
        let has_missed =
            is_whole_folder && new.any(|(path, it)| !self.grader.is_busy(path) && may_be_older(it));
        if is_same && !has_missed { Ok(()) } else { Err(changed()) }
    }

    /// Holds the entries run by run, so that a disk that fills up has gone to the first ones. The caller has the
    /// rights of the task.
    fn hold_all(&self, capture: &mut Capture<'_>, quiet: &[SelectedEntry<'_>]) -> io::Result<()> {
        for run in quiet.split_inclusive(|it| it.node.stamp().is_some() && !self.is_spooled(it)) {
            let mut copies = self.spool_ahead(capture, run).into_iter().peekable();
            for (at, entry) in run.iter().enumerate() {
                if let Some((_, copy)) = copies.next_if(|(of, _)| *of == at) {
                    // The files of a spool are consecutive.
                    capture.spool = None;
                    capture.add(*entry, Some(Arc::new(copy)), true);
                } else {
                    self.hold(capture, *entry)?;
                }
            }
        }
        Ok(())
    }

    /// Whether [`Self::hold`] is sure to copy a new version of this entry into a spool.
    fn is_spooled(&self, entry: &SelectedEntry<'_>) -> bool {
        entry.node.stamp().is_some_and(|stamp| stamp.size <= SMALL_MAX)
            && (!self.grader.only_grows(entry.path)
                || (self.has_ended && !self.grader.is_unfinished(entry.path)))
    }

    /// Copies the small files of a run on several threads, if that pays. Returns the copies with their positions.
    fn spool_ahead(&self, capture: &Capture<'_>, run: &[SelectedEntry<'_>]) -> Vec<(usize, HeldFile)> {
        if run.len() < spooling::FILES_MIN {
            return Vec::new();
        }
        let mut files = Vec::new();
        for (at, entry) in run.iter().enumerate() {
            if capture.known(*entry).is_none() && self.is_spooled(entry) {
                let place = self.listing.place(&self.place.path, entry.path);
                files.push(SmallFile { at, place, node: entry.node });
            }
        }
        if files.len() < spooling::FILES_MIN {
            return Vec::new();
        }
        spooling::copy_all(&self.place, &capture.capturer.directory, &files, spooling::threads())
    }

    fn hold(&self, capture: &mut Capture<'_>, entry: SelectedEntry<'_>) -> io::Result<()> {
        if entry.node.stamp().is_none() || capture.known(entry).is_some() {
            capture.add(entry, None, true);
            return Ok(());
        }
        let place = self.listing.place(&self.place.path, entry.path);
        let has_lines = self.grader.only_grows(entry.path)
            && self.grader.is_unfinished(entry.path)
            && is_table(entry.path);
        if !has_lines && (self.has_ended || !self.grader.only_grows(entry.path)) {
            return capture.hold_quiet(
                entry,
                &place,
                !self.has_ended && self.grader.may_be_overwritten(entry.path),
            );
        }
        match capture.hold_beginning(entry, &place, has_lines) {
            Err(error) if is_full(&error) && capture.hold_quiet(entry, &place, false).is_ok() => {}
            Err(error)
                if is_full(&error) || (is_changed(&error) && FileClass::of(entry.path) == FileClass::Log) =>
            {
                capture.skip(entry)
            }
            held => held?,
        }
        Ok(())
    }

    fn hold_busy(
        &self,
        capture: &mut Capture<'_>,
        busy: &[SelectedEntry<'_>],
        candidate: &Candidate,
    ) -> io::Result<()> {
        let mut files = BusyFiles::new();
        for entry in busy {
            let is_database =
                FileClass::of(entry.path) == FileClass::Database && !is_scratch_of_database(entry.path);
            for end in DATABASE_FILES.iter().take(if is_database { usize::MAX } else { 1 }) {
                let path = format!("{}{end}", entry.path);
                let is_mapped = capture.capturer.mapped.contains(&path);
                // The copier knows files only by their stamps.
                let known = capture.known(*entry).filter(|_| end.is_empty() && !self.young.has(&path));
                let file = BusyFile {
                    place: self.listing.place(&self.place.path, &path),
                    known: known.map(|node| Node { version: Version::First, ..node.clone() }),
                    is_mapped,
                    // A database recovers from any instant, with the files beside it.
                    is_reopened: self.writers.is_reopened(&path)
                        && FileClass::of(&path) != FileClass::Database
                        && !is_mapped,
                };
                files.insert(path, file);
            }
        }
        let seen = files.keys().flat_map(|path| self.writers.seen_writing(path)).collect();
        let writers = BusyWriters { attempt: self.writers.processes.clone(), seen };
        let urgency = match candidate.kind {
            CandidateKind::Save if candidate.doubt.is_some() => Urgency::Doubtful,
            _ if candidate.is_urgent => Urgency::Now,
            _ => Urgency::Later,
        };
        let Capturer { copier, directory, .. } = capture.capturer;
        let with_rights = |work: &mut dyn FnMut()| self.place.with_rights(work);
        let copies = match copier.copy(&files, &writers, urgency, directory, &with_rights, Instant::now()) {
            Err(error) if is_full(&error) && candidate.kind == CandidateKind::Save => {
                busy.iter().for_each(|entry| capture.skip(*entry));
                BusyCopies::new()
            }
            copies => copies?,
        };
        let skipped = busy.first().map_or(0, |entry| entry.path.len() - entry.name.len());
        for (path, mut copy) in copies {
            copy.node.version = self.version_of_copy(&path, &copy.node);
            let name = &path[skipped..];
            // Without a save, nothing ties the instant of this rank to that of rank 0.
            let is_untied =
                self.settings.rank > 0 && candidate.kind == CandidateKind::Progress && copy.held.is_some();
            if (copy.is_doubtful || is_untied) && !candidate.unfinished.contains(&path) {
                capture.snapshot.doubtful_files.push(name.to_owned());
            }
            capture.add(SelectedEntry { path: &path, name, node: &copy.node }, copy.held, !copy.is_doubtful);
        }
        Ok(())
    }

    /// Completes the description of the files. Returns what identifies the snapshot.
    fn finish(&self, capture: &mut Capture<'_>, selected: &[SelectedEntry<'_>]) -> blake3::Hash {
        let Capture { snapshot, files, nodes, capturer, .. } = capture;
        let content = &mut files.content;
        let dirs = nodes.iter().filter(|(_, node)| node.is_dir());
        content.dir_times = dirs.map(|(name, node)| (name.clone(), node.modified)).collect();
        // The directories above a matching one do not match.
        let mut above: BTreeSet<&str> = BTreeSet::new();
        above.extend(nodes.keys().flat_map(|name| ancestors(name).skip(1)));
        above.retain(|path| !nodes.contains_key(*path));
        content.entries.extend(
            above.into_iter().map(|path| Entry { path: path.to_owned(), kind: Kind::Dir { mode: 0o755 } }),
        );
        content.entries.sort_by(|a, b| a.path.cmp(&b.path));
        let skipped = selected.first().map_or("", |entry| &entry.path[..entry.path.len() - entry.name.len()]);
        for entry in &mut content.entries {
            if let Kind::Link { to } = &mut entry.kind
                && let Ok(inside) = muster_host::task_paths::on_worker(Path::new(to), &self.whose.root)
                    .strip_prefix(self.place.path.join(skipped))
            {
                // The task has the path of its attempt, which the next one does not have.
                *to = format!("{}{}", "../".repeat(entry.path.matches('/').count()), inside.display());
            }
        }
        if self.settings.scope == Scope::Folder {
            content.former = self.differ.former.clone();
            let has_own_save =
                snapshot.save.serial > 0 && !snapshot.save.has_only_side_files && snapshot.doubt.is_none();
            content.notes =
                Some(FolderNotes { is_resized: self.is_resized && !has_own_save, ..self.notes(nodes) });
        }
        let mut identity = blake3::Hasher::new();
        identity.update(format!("{:?}", snapshot.doubt.as_ref().map(|doubt| doubt.kind)).as_bytes());
        for (name, node) in nodes.iter().filter(|(_, node)| !node.is_dir()) {
            let is_mapped =
                !capturer.mapped.is_empty() && capturer.mapped.contains(&format!("{skipped}{name}"));
            let mapped = if is_mapped { content.files.get(name) } else { None };
            // A copy that cannot be read fails at its upload.
            let digest = mapped.and_then(|held| held.digest().ok());
            identity.update(
                format!("{name:?}{:?}{:?}{:?}{digest:?}", node.kind, node.changed, node.version).as_bytes(),
            );
        }
        identity.finalize()
    }

    fn notes(&self, nodes: &BTreeMap<String, Node>) -> FolderNotes {
        let mut notes = FolderNotes::default();
        let is_gang = self.place.ranks > 1;
        if let Some(Node { kind: Kind::Dir { mode }, modified, .. }) = &self.listing.scan.top {
            notes.top = Some((*mode, *modified));
        }
        let mut first: HashMap<u64, &String> = HashMap::new();
        for (path, node) in nodes.iter().filter(|(_, node)| !node.is_dir()) {
            match node.stamp() {
                Some(stamp) => {
                    let original = *first.entry(stamp.ino).or_insert(path);
                    notes.hard_links.extend((original != path).then(|| (path.clone(), original.clone())));
                }
                None => drop(notes.link_times.insert(path.clone(), node.modified)),
            }
            if is_gang && !self.written.contains(path) && self.start.contains_key(path) {
                notes.inherited.insert(path.clone());
            }
        }
        if is_gang {
            let is_gone = |path: &&String| !self.listing.scan.tree.contains_key(*path);
            let gone: BTreeSet<&str> = self
                .start
                .keys()
                .chain(&self.removed)
                .chain(self.rotated.paths())
                .filter(is_gone)
                .map(String::as_str)
                .collect();
            let is_outermost = |path: &&&str| !ancestors(path).skip(1).any(|above| gone.contains(above));
            notes.removed = gone.iter().filter(is_outermost).map(|path| (*path).to_owned()).collect();
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_test::Rig;
    use crate::snapshot::PauseGate;
    use muster_saving::Moment;

    #[tokio::test]
    async fn held_save_outlasts_the_next_one_during_a_long_copy_of_busy_files() {
        let rig = Rig::watching("*.pt");
        rig.write("model.pt", "one");
        let mut watcher = Watcher::new(&rig.saver.whose, None, PauseGate::default()).unwrap();
        watcher.scan(Moment::Running).unwrap();
        let mut save = watcher.grader.present(watcher.scanned_ms);
        save.doubt = None;
        let quiet = watcher.select(&save);
        assert!(!watcher.is_overtaken(&quiet, &save, Duration::MAX).unwrap());
        rig.write("model.pt", "the next one");
        assert!(watcher.is_overtaken(&quiet, &save, Duration::MAX).unwrap());
        assert!(is_changed(&watcher.is_overtaken(&quiet, &save, Duration::ZERO).unwrap_err()));
    }

    #[tokio::test]
    async fn each_of_many_small_files_is_held_with_its_own_content() {
        let rig = Rig::new();
        let count = 2 * spooling::FILES_MIN;
        for number in 0..count {
            rig.write(&format!("checkpoint-1/{number}.bin"), &format!("{number}.bin"));
        }
        let mut watcher = Watcher::new(&rig.saver.whose, None, PauseGate::default()).unwrap();
        watcher.scan(Moment::Running).unwrap();
        let mut save = watcher.grader.present(watcher.scanned_ms);
        save.doubt = None;
        let snapshot = Snapshot::of(&save, watcher.identify(&save.save), 1, 0);
        let (_, files) = watcher.capture(&save, snapshot, &CommitFacts::default(), true).unwrap().unwrap();
        assert_eq!(files.content.files.len(), count);
        for (name, held) in &files.content.files {
            assert_eq!(held.spooled().unwrap().read().unwrap(), name_of(name).as_bytes());
        }
    }

    #[tokio::test]
    async fn file_that_is_created_again_at_its_old_size_does_not_amend_the_resumed_save() {
        for (byte, is_lost) in [("y", false), ("\0", true)] {
            let rig = Rig::watching("*.bin");
            rig.write("replay.bin", &"x".repeat(1_000));
            let mut watcher = Watcher::new(&rig.saver.whose, None, PauseGate::default()).unwrap();
            watcher.scan(Moment::Running).unwrap();
            watcher.start = crate::folder::place::Start::entries_of(&watcher.listing.scan.tree);
            watcher.fillings = crate::folder::filling::fillings(&watcher.place.path, &watcher.start);
            rig.write("replay.bin", &byte.repeat(1_000));
            let mut amendment = watcher.grader.present(watcher.scanned_ms);
            amendment.kind = CandidateKind::Amendment;
            amendment.save.serial = 0;
            assert_eq!(watcher.loss_of_restored(&amendment).is_some(), is_lost);
        }
    }
}
