//! Holds the folder as it is after a complete save, so that the program can go on during the upload. Files
//! that the store does not have get a hard link or a copy in a directory of the worker, which is below the
//! checkpoint directory. Everything here blocks.

use super::identity::SaveId;
use super::naming::Class;
use super::notes::FolderNotes;
use super::results::Portion;
use super::scan::{Node, ancestors, ms, name_of};
use super::tracker::Tracker;
use crate::known::Base;
use crate::listing::{Entry, Held, Kind, Listing, Stamp};
use muster_blobs::times;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Begin of the names of these directories.
pub(super) const HELD: &str = ".muster-held-";
/// The first files of at most this size are copied, because the program may overwrite them.
const SMALL: u64 = 8 << 20;
const SMALL_FILES_MAX: usize = 64;
/// How often and after which pause a small file is copied again if the program is just rewriting it.
const TRIES: u32 = 5;
const PAUSE: Duration = Duration::from_millis(10);

/// The folder at one moment.
#[derive(Debug)]
pub(super) struct Hold {
    pub id: SaveId,
    /// The last step in the metrics of the task.
    pub reported: Option<u64>,
    /// The last file of the save, and when it was written, ms since 1970.
    pub name: String,
    pub ended_ms: i64,
    /// It has the work of the program up to this time.
    pub written: SystemTime,
    /// The last look that had found a change.
    pub look: u64,
    pub made: Instant,
    pub listing: Arc<Listing>,
    /// The files of the folder that it has whole, as they are there.
    pub originals: BTreeMap<String, Stamp>,
    pub dir: PathBuf,
    /// The inodes that have a link here, and the size of the copies.
    pub linked: Vec<u64>,
    pub copied: u64,
}

/// What a hold needs to know of the commits.
#[derive(Debug, Clone, Default)]
pub(super) struct Holding {
    /// The newest committed files of this rank, and the look that they are from.
    pub stored: Option<(Arc<Base>, u64)>,
    /// A file has changed during its upload, so a link is not enough.
    pub copies_all: bool,
}

/// Which entries a hold has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Not those that the program has begun for its next save.
    LastSave,
    /// There is no save. Of the result files, only the portions in [`Tracker::results`].
    Results,
    All,
}

fn changed() -> io::Error {
    io::Error::from(io::ErrorKind::Interrupted)
}

impl Tracker {
    /// Whether the folder still has the last complete save, and the next one has only added to it.
    pub fn has_last_save(&self) -> bool {
        let is_there =
            |path: &String| self.now.tree.contains_key(path) && !self.round.files.contains_key(path);
        self.round.files.values().all(|written| written.is_new || written.class == Class::Description)
            && self.save.as_ref().is_some_and(|save| !save.is_superseded && save.files.keys().all(is_there))
    }

    /// Holds the folder in the new directory `dir`.
    ///
    /// # Errors
    /// [`io::ErrorKind::Interrupted`] or [`io::ErrorKind::NotFound`] if the program has changed it since the
    /// last look, or errors of the file system.
    pub fn hold(&mut self, dir: PathBuf, scope: Scope, holding: &Holding, is_gang: bool) -> io::Result<Hold> {
        let mut linked = Vec::new();
        let held = self.place.with_rights(|| {
            let held = self.hold_in(&dir, scope, holding, is_gang, &mut linked);
            if held.is_err() {
                let _ = std::fs::remove_dir_all(&dir);
            }
            held
        });
        self.touched.extend(&linked);
        let (listing, copied) = held?;
        let save = self.save.as_ref();
        let last = save
            .and_then(|save| save.files.iter().max_by_key(|(_, it)| (it.class == Class::Data, it.last_ms)));
        let is_all = match scope {
            Scope::LastSave => self.round.files.is_empty(),
            Scope::Results => self.has_all_results(),
            Scope::All => true,
        };
        let original = |entry: &Entry| {
            let Kind::File { stamp, .. } = &entry.kind else { return None };
            let original = self.now.tree.get(&entry.path)?.stamp()?;
            (original.size == stamp.size).then(|| (entry.path.clone(), *original))
        };
        let originals = listing.entries.iter().filter_map(original).collect();
        let saved = save
            .filter(|save| scope == Scope::LastSave && save.ended_ms > 0)
            .map(|save| SystemTime::UNIX_EPOCH + Duration::from_millis(save.ended_ms.unsigned_abs()));
        Ok(Hold {
            id: save.map(|save| save.id.clone()).unwrap_or_default(),
            reported: save.and_then(|save| save.reported),
            name: last.map(|(path, _)| path).or(self.results.keys().next_back()).cloned().unwrap_or_default(),
            ended_ms: save.map_or(0, |save| save.ended_ms),
            written: saved.unwrap_or_else(SystemTime::now),
            look: if is_all { self.changed } else { self.changed - 1 },
            made: Instant::now(),
            listing: Arc::new(listing),
            originals,
            dir,
            linked,
            copied,
        })
    }

    /// Removes the directory of a hold that is no longer needed.
    pub fn release(&mut self, hold: &Hold) {
        self.touched.extend(&hold.linked);
        // The directory of the attempt is removed later in any case.
        let _ = self.place.with_rights(|| std::fs::remove_dir_all(&hold.dir));
    }

    /// Returns the listing, and the size of the copies.
    fn hold_in(
        &self,
        dir: &Path,
        scope: Scope,
        holding: &Holding,
        is_gang: bool,
        linked: &mut Vec<u64>,
    ) -> io::Result<(Listing, u64)> {
        std::fs::DirBuilder::new().mode(0o700).create(dir)?;
        let mut held = Held::default();
        held.notes.history = self.history.clone();
        if self.place.is_shared {
            held.notes.shared = Some(self.place.path.display().to_string());
            return Ok((Listing::held(dir, &self.place.path, held)?, 0));
        }
        let selected = self.select(scope);
        // Logs come last, because a program expects them to be at least as long as at its save.
        let (logs, saved): (Vec<_>, Vec<_>) = selected.iter().partition(|(path, node)| {
            self.traces.contains_key(*path) && matches!(self.class(path, node), Class::Log | Class::Temporary)
        });
        let mut copied = 0;
        let mut copies = 0;
        let mut taken = Vec::new();
        for (number, &&(path, node)) in saved.iter().chain(&logs).enumerate() {
            let mut kind = node.kind.clone();
            if let Kind::File { stamp, .. } = &mut kind {
                let is_log = number >= saved.len();
                let trace = self.traces.get(path);
                let stored =
                    holding.stored.as_ref().filter(|(_, look)| trace.is_none_or(|it| it.look <= *look));
                let stored =
                    stored.and_then(|(base, _)| base.file(path)).filter(|file| file.size == stamp.size);
                let (from, to) = (self.place.path.join(path), dir.join(number.to_string()));
                if let Some(stored) =
                    stored.filter(|_| !is_log || Node::at(&from).is_some_and(|now| now.kind == node.kind))
                {
                    held.stored.insert(path.clone(), stored.sha256);
                } else {
                    let is_small = stamp.size <= SMALL && copies < SMALL_FILES_MAX;
                    let changes = holding.copies_all || trace.is_some_and(|trace| trace.is_overwritten);
                    let portion = self.results.get(path).filter(|_| scope == Scope::Results);
                    if let Some(portion) = portion {
                        let size = if let Portion::Beginning(size) = portion { *size } else { stamp.size };
                        *stamp = copy(&open(&from)?, &to, &Stamp { size, ..*stamp })?;
                    } else if is_log {
                        *stamp = copy_log(&from, &to)?;
                    } else if is_small || changes || std::fs::hard_link(&from, &to).is_err() {
                        *stamp = copy_or_link(&from, &to, stamp)?;
                        copies += 1;
                    }
                    if node.stamp().is_some_and(|it| it.ino == stamp.ino) {
                        linked.push(stamp.ino);
                    } else {
                        copied += stamp.size;
                    }
                    let is_exact = !is_log || matches!(portion, Some(Portion::Version(_)));
                    taken.extend(Some((path, node)).filter(|_| is_exact));
                    held.names.insert(path.clone(), number.to_string());
                    held.former.extend(trace.and_then(|it| Some((path.clone(), it.former.clone()?))));
                }
            }
            if let Kind::Link { to } = &mut kind
                && let Ok(inside) = Path::new(to).strip_prefix(&self.place.path)
            {
                // The task has the path of its attempt, which the next one does not have.
                *to = format!("{}{}", "../".repeat(path.matches('/').count()), inside.display());
            }
            held.entries.push(Entry { path: path.clone(), kind });
        }
        // Files of two saves do not belong together.
        let own = self
            .save
            .iter()
            .flat_map(|save| save.files.keys())
            .filter_map(|path| self.now.tree.get_key_value(path));
        let is_current = |(path, node): (&String, &Node)| {
            Node::at(&self.place.path.join(path)).is_some_and(|now| now.kind == node.kind)
        };
        if !taken.into_iter().chain(own.filter(|(path, _)| !held.names.contains_key(*path))).all(is_current) {
            return Err(changed());
        }
        held.dir_times = selected
            .iter()
            .filter(|(_, it)| it.is_dir())
            .map(|(path, it)| ((*path).clone(), it.modified))
            .collect();
        held.warnings.clone_from(&self.now.warnings);
        self.describe(&mut held.notes, &selected, is_gang);
        Ok((Listing::held(dir, &self.place.path, held)?, copied))
    }

    /// The entries of a hold, sorted by path.
    fn select(&self, scope: Scope) -> Vec<(&String, &Node)> {
        let ended_ms = self.save.as_ref().filter(|_| scope == Scope::LastSave).map(|save| save.ended_ms);
        let is_results = scope == Scope::Results;
        let is_next = |path: &String, node: &Node| {
            if is_results {
                return self.results.get(path) == Some(&Portion::Nothing)
                    || (self.traces.contains_key(path) && self.class(path, node) == Class::Temporary);
            }
            let Some(ended_ms) = ended_ms.filter(|_| self.traces.contains_key(path)) else { return false };
            self.round.files.get(path).is_some_and(|written| written.is_new)
                || (self.class(path, node) == Class::Temporary && ms(node.changed) >= ended_ms)
        };
        // The other ranks have only copies of what they have not written, and rank 0 has these too.
        let is_own =
            |path: &String| self.rank == 0 || self.traces.contains_key(path) || self.own.contains(path);
        let files = self
            .now
            .tree
            .iter()
            .filter(|(path, node)| !node.is_dir() && is_own(path) && !is_next(path, node));
        let mut selected: Vec<(&String, &Node)> = files.collect();
        // A program would take the directory of its next save for the newest one, even if it is empty.
        let saves = selected.iter().filter(|(path, node)| {
            let is_kept = if is_results {
                self.results.contains_key(*path)
            } else {
                self.class(path, node) != Class::Log
            };
            is_kept || !self.traces.contains_key(*path)
        });
        let used: HashSet<&str> = saves.flat_map(|(path, _)| ancestors(path).skip(1)).collect();
        let is_begun = |(path, node): &(&String, &Node)| {
            let is_later = is_results
                || ended_ms.is_some_and(|ended_ms| ms(node.born.unwrap_or(node.modified)) >= ended_ms);
            let is_numbered = name_of(path).contains(|c: char| c.is_ascii_digit());
            node.is_dir()
                && is_later
                && is_numbered
                && !used.contains(path.as_str())
                && !self.start.contains_key(*path)
        };
        let begun: HashSet<&str> =
            self.now.tree.iter().filter(is_begun).map(|(path, _)| path.as_str()).collect();
        let needed: HashSet<&str> = selected.iter().flat_map(|(path, _)| ancestors(path).skip(1)).collect();
        let is_kept = |path: &String| {
            self.rank == 0 || needed.contains(path.as_str()) || !self.start.contains_key(path)
        };
        let dirs: Vec<_> =
            self.now.tree.iter().filter(|(path, node)| node.is_dir() && is_kept(path)).collect();
        selected.extend(dirs);
        selected.retain(|(path, _)| begun.is_empty() || !ancestors(path).any(|above| begun.contains(above)));
        selected.sort_by_key(|(path, _)| *path);
        selected
    }

    fn describe(&self, notes: &mut FolderNotes, selected: &[(&String, &Node)], is_gang: bool) {
        if let Some(Node { kind: Kind::Dir { mode }, modified, .. }) = &self.now.top {
            notes.top = Some((*mode, *modified));
        }
        let mut first: HashMap<u64, &String> = HashMap::new();
        for &(path, node) in selected.iter().filter(|(_, node)| !node.is_dir()) {
            match node.stamp() {
                Some(stamp) => {
                    let original = *first.entry(stamp.ino).or_insert(path);
                    notes.hard_links.extend((original != path).then(|| (path.clone(), original.clone())));
                }
                None => drop(notes.link_times.insert(path.clone(), node.modified)),
            }
            if is_gang && !self.traces.contains_key(path) {
                notes.inherited.insert(path.clone());
            }
        }
        if is_gang {
            let is_gone = |path: &&String| !self.now.tree.contains_key(*path);
            let gone: BTreeSet<&str> =
                self.start.keys().chain(&self.removed).filter(is_gone).map(String::as_str).collect();
            let is_outermost = |path: &&&str| !ancestors(path).skip(1).any(|above| gone.contains(above));
            notes.removed = gone.iter().filter(is_outermost).map(|path| (*path).to_owned()).collect();
        }
    }
}

/// Copies the first `size` bytes, and gives the copy the time of the original. Returns its stamp.
fn copy(from: &File, to: &Path, original: &Stamp) -> io::Result<Stamp> {
    let mut copy = File::options().write(true).create(true).truncate(true).mode(0o600).open(to)?;
    if io::copy(&mut from.take(original.size), &mut copy)? < original.size {
        return Err(changed());
    }
    times::set(to, original.modified);
    Stamp::of_file(&copy)
}

pub(super) fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
}

/// Without space for a copy, the upload of a link succeeds if it ends before the next save.
fn copy_or_link(from: &Path, to: &Path, stamp: &Stamp) -> io::Result<Stamp> {
    match open(from).and_then(|file| copy(&file, to, stamp)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            let _ = std::fs::remove_file(to);
            std::fs::hard_link(from, to).map(|()| *stamp).map_err(|_| error)
        }
        copied => copied,
    }
}

/// Copies what a log has now. A file that the program rewrites is copied between two versions, if possible.
fn copy_log(from: &Path, to: &Path) -> io::Result<Stamp> {
    for tries in 1.. {
        let file = open(from)?;
        let before = Stamp::of_file(&file)?;
        let copied = copy(&file, to, &before);
        let is_whole = before.size > SMALL || (before.size > 0 && Stamp::of_file(&file)? == before);
        let is_settled = before.size == 0
            && ms(before.modified) + 1_000 < super::scan::ms_of(std::time::SystemTime::now());
        if tries == TRIES || (copied.is_ok() && (is_whole || is_settled)) {
            return copied;
        }
        std::thread::sleep(PAUSE);
    }
    Err(changed())
}
