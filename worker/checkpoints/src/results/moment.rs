//! Observes the results once, and tells whether that was one moment. Everything here blocks. Out of scope: how often
//! that is tried, and whether the program is paused ([`super::capture`]).
//!
//! ```text
//! listing │ times of the hot files │ writers │ busy files are kept │ times of the hot files │ listing
//! ```
//!
//! If both pairs are equal, all entries were like that in the middle. The inner pair is short, so a few files that
//! change all the time need no pause among many that rest.

use super::debts::Beginning;
use super::holding::Copies;
use super::listing::{ResultListing, is_unreadable};
use super::places::Scope;
use crate::snapshot::PauseTerms;
use crate::snapshot::held::{HeldFile, digest, is_changed, is_full, open_original};
use crate::snapshot::scan::{Node, now_ms};
use crate::snapshot::writers::{Access, Accesses};
use muster_grading::names::{FileClass, is_table};
use muster_host::attempt_processes::AttemptProcesses;
use muster_saving::results::Writer;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// A file that has changed this recently may well change again before it is held, ms.
const RECENT_MS: i64 = 50;
/// Limits for the busy files that are kept without need: their number, and the size of each copy and of all, bytes.
const BUSY_MAX: usize = 128;
const COPY_MAX: u64 = 1 << 20;
const COPIES_MAX: u64 = 8 << 20;

/// What earlier observations have shown of the files.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// They have changed during an observation.
    pub hot: BTreeSet<String>,
    /// They have changed in another way than by growth before they were held, so they are copied at the moment.
    pub in_place: BTreeSet<String>,
}

/// A busy file as it was at the moment.
#[derive(Debug)]
pub(super) enum KeptFile {
    Copy(Arc<HeldFile>),
    /// It outlasts a rename or a removal, and shows later whether the file has only grown.
    Open {
        file: File,
        beginning: Beginning,
    },
}

#[derive(Debug)]
pub(super) struct Moment {
    pub listing: ResultListing,
    pub accesses: Accesses,
    pub kept: HashMap<String, KeptFile>,
    /// Its beginning, ms since 1970.
    pub at_ms: i64,
    /// The entries that have changed meanwhile, and the files that have appeared.
    pub changed: BTreeSet<String>,
    pub late: BTreeSet<String>,
    /// Nothing but logs has changed.
    pub is_still: bool,
}

pub(super) struct Observer<'a> {
    pub scope: &'a Scope,
    /// `None` after the end of the last one.
    pub processes: Option<&'a AttemptProcesses>,
    pub activity: &'a Activity,
    pub copies: &'a mut Copies,
    /// Whether a version of a file is held or stored already.
    pub is_known: &'a dyn Fn(&str, &Node) -> bool,
}

impl Moment {
    pub fn writer(&self, path: &str) -> Writer {
        match self.accesses.open.get(path) {
            Some(Access::Appending) => Writer::Appending,
            Some(Access::Writing | Access::Mapped) => Writer::Open,
            // Its writer may have closed it only after the listing.
            None if self.changed.contains(path) => Writer::Open,
            None if self.accesses.is_complete => Writer::Gone,
            None => Writer::Unknown,
        }
    }

    pub fn is_mapped(&self, path: &str) -> bool {
        self.accesses.open.get(path) == Some(&Access::Mapped)
    }

    /// Whether a file that has its old bytes at three places, and more, has only grown.
    pub fn may_grow(&self, path: &str) -> bool {
        is_table(path)
            || FileClass::of(path).only_grows()
            || self.accesses.open.get(path) == Some(&Access::Appending)
    }

    /// Opens the best source for the content of a file. It needs the rights of the task.
    pub fn open(&self, scope: &Scope, path: &str) -> io::Result<File> {
        match self.kept.get(path) {
            Some(KeptFile::Copy(copy)) => Ok(File::from(copy.open()?)),
            Some(KeptFile::Open { file, .. }) => file.try_clone(),
            None => open_original(&scope.place(path)),
        }
    }

    /// Compares a listed entry with what it is `now`.
    fn compare(&mut self, path: &str, now: Option<&Node>) {
        let Some(listed) = self.listing.tree.get(path).filter(|listed| Some(*listed) != now) else { return };
        let has_grown = now.is_some_and(|now| now.is_same_file(listed) && now.size() > listed.size());
        // No program reads its log back.
        self.is_still &= has_grown && FileClass::of(path) == FileClass::Log;
        self.note_change(path);
    }

    fn note_change(&mut self, path: &str) {
        self.changed.insert(path.to_owned());
        if matches!(self.kept.get(path), Some(KeptFile::Copy(_))) {
            self.kept.remove(path);
        }
    }
}

impl Observer<'_> {
    pub fn observe(&mut self, pause: Option<PauseTerms>) -> io::Result<Moment> {
        let scope = self.scope;
        // 1. List all entries.
        let mut listing = ResultListing::of(scope)?;
        let has_files = listing.files().next().is_some();
        if has_files {
            self.copies.prepare(scope);
        }
        // 2. Read the times of the hot files again.
        let hot = self.activity.hot.iter().map(String::as_str);
        let hot: BTreeSet<&str> =
            scope.with_rights(|| hot.filter(|path| refresh(scope, &mut listing, path)).collect());
        // 3. Search the writers, and keep the files that may not last.
        let at_ms = now_ms();
        let accesses = match self.processes {
            Some(processes) if has_files => Accesses::search(processes, listing.files()),
            _ => Accesses::default(),
        };
        let mut moment = Moment {
            listing,
            accesses,
            kept: HashMap::new(),
            at_ms,
            changed: BTreeSet::new(),
            late: BTreeSet::new(),
            is_still: true,
        };
        if self.processes.is_none() {
            return Ok(moment);
        }
        scope.with_rights(|| self.keep_busy(&mut moment, pause))?;
        if pause.is_some_and(|pause| pause.is_whole && Instant::now() < pause.deadline) {
            return Ok(moment);
        }
        // 4. Compare the hot files, and then all other entries.
        scope.with_rights(|| {
            compare_copies(scope, &mut moment);
            for path in &hot {
                moment.compare(path, Node::at(&scope.place(path)).as_ref());
            }
        });
        compare_listing(&mut moment, &ResultListing::of(scope)?, &hot);
        Ok(moment)
    }

    fn keep_busy(&mut self, moment: &mut Moment, pause: Option<PauseTerms>) -> io::Result<()> {
        let clock = self.copies.system.clock;
        let mut kept = HashMap::new();
        let mut bytes_left = COPIES_MAX;
        for (path, node) in moment.listing.files() {
            let is_mapped = moment.is_mapped(path);
            let needs_copy = is_mapped || self.activity.in_place.contains(path);
            let is_busy = self.activity.hot.contains(path)
                || moment.accesses.open.contains_key(path)
                || clock.latest_ms(node.changed) + RECENT_MS >= moment.at_ms;
            let is_wanted = needs_copy || (is_busy && kept.len() < BUSY_MAX);
            if !is_wanted || (!is_mapped && (self.is_known)(path, node)) {
                continue;
            }
            let is_copied = needs_copy || (!moment.may_grow(path) && node.size() <= COPY_MAX.min(bytes_left));
            if is_copied {
                bytes_left = bytes_left.saturating_sub(node.size());
            }
            match self.keep(path, node, is_copied, pause) {
                Ok(file) => {
                    kept.insert(path.to_owned(), file);
                }
                // The comparison shows a change, and holding the file meets the other errors again.
                Err(error) if is_unheld(&error) => {}
                Err(error) => return Err(error),
            }
        }
        moment.kept = kept;
        Ok(())
    }

    fn keep(
        &mut self,
        path: &str,
        node: &Node,
        is_copied: bool,
        pause: Option<PauseTerms>,
    ) -> io::Result<KeptFile> {
        let place = self.scope.place(path);
        let file = open_original(&place)?;
        let Some(stamp) = node.stamp().filter(|_| is_copied) else {
            return Ok(KeptFile::Open { beginning: Beginning::of(&file, node.size())?, file });
        };
        let is_wanted = || match pause {
            Some(pause) => Instant::now() < pause.deadline,
            None => Node::at(&place).as_ref() == Some(node),
        };
        Ok(KeptFile::Copy(Arc::new(self.copies.copy(&file, stamp, &is_wanted)?)))
    }
}

/// Whether an error means that the file is no longer the listed one. A link or a socket may have its name.
pub(super) fn is_outdated(error: &io::Error) -> bool {
    is_changed(error)
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::IsADirectory)
        || matches!(error.raw_os_error(), Some(libc::ELOOP | libc::ENOTDIR | libc::ENXIO | libc::ESPIPE))
}

/// Whether an error keeps only one file from being held.
pub(super) fn is_unheld(error: &io::Error) -> bool {
    is_outdated(error)
        || is_full(error)
        || is_unreadable(error)
        || error.kind() == io::ErrorKind::FileTooLarge
}

/// Replaces a listed file by its version of now. Returns whether both are files.
fn refresh(scope: &Scope, listing: &mut ResultListing, path: &str) -> bool {
    let Some(listed) = listing.tree.get_mut(path).filter(|node| node.stamp().is_some()) else { return false };
    let Some(now) = Node::at(&scope.place(path)).filter(|node| node.stamp().is_some()) else { return false };
    *listed = now;
    true
}

/// Reads each copied file again, because a write can be under way when its time is read, and a map shows no time.
fn compare_copies(scope: &Scope, moment: &mut Moment) {
    let differs = |path: &str, kept: &KeptFile| match kept {
        KeptFile::Copy(copy) => !has_same_bytes(scope, path, copy),
        KeptFile::Open { .. } => false,
    };
    let changed: Vec<String> =
        moment.kept.iter().filter(|(path, kept)| differs(path, kept)).map(|(path, _)| path.clone()).collect();
    for path in changed {
        moment.is_still = false;
        moment.note_change(&path);
    }
}

/// A file that cannot be read is not known to be the same.
pub(super) fn has_same_bytes(scope: &Scope, path: &str, copy: &HeldFile) -> bool {
    let now = open_original(&scope.place(path)).and_then(|file| digest(&file));
    now.is_ok_and(|now| copy.digest().is_ok_and(|copied| copied == now))
}

fn compare_listing(moment: &mut Moment, second: &ResultListing, hot: &BTreeSet<&str>) {
    let first = &moment.listing;
    let differing = first.tree.iter().filter(|(path, node)| second.tree.get(*path) != Some(*node));
    let differing: Vec<String> =
        differing.map(|(path, _)| path).filter(|path| !hot.contains(path.as_str())).cloned().collect();
    let has_new = second.tree.keys().any(|path| !first.tree.contains_key(path));
    let late = second.files().map(|(path, _)| path).filter(|path| !first.tree.contains_key(*path));
    moment.late = late.map(str::to_owned).collect();
    moment.is_still &= !has_new && first.others == second.others && first.removed == second.removed;
    for path in differing {
        moment.compare(&path, second.tree.get(&path));
    }
}
