//! Copies of a save whose program overwrites it, while an earlier one waits for the store or the
//! coordinators, or is uploaded for long. The program may end while it is writing the next save, which
//! would then cost all saves since the begin of the commit.

use super::group::between;
use super::links::{self, Part, SPARE};
use super::names::since_1970;
use super::pace::EVERY_MIN;
use super::pointers::Pointers;
use super::seen::Due;
use super::stalled::open_at_signal;
use super::torn::is_closed;
use super::{Next, Parts, Watch};
use crate::CommitError;
use crate::committed::content;
use crate::protocol::Commit;
use crate::saver::{Saver, Whose};
use crate::writing::Writing;
use muster_host::capacity::free_disk;
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::checkpoint::Sha256;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

/// The directory for copies that are not complete yet.
pub const NEW: &str = ".muster-next";
/// Files are copied only if the disk has free space for this many copies. The program needs space
/// for its next save.
const SPACE: u64 = 3;
/// The pause after a copy is at least this many times as long as the copy took, because large files
/// need the disk for long.
const PAUSE: u32 = 10;
/// A commit that takes longer than this can outlast several saves.
const LONG: Duration = Duration::from_secs(10);

impl Saver {
    /// Commits a save of the running task. If this has to wait, newer saves in the same files are
    /// copied meanwhile.
    pub(super) async fn commit_and_copy(
        self: &Arc<Self>,
        watch: &mut Watch,
        next: &Next,
        commit: Commit,
    ) -> Result<u64, CommitError> {
        let mut committing = std::pin::pin!(self.commit(commit));
        let mut pause = (watch.settle / 2).max(EVERY_MIN);
        let since = Instant::now();
        loop {
            tokio::select! {
                done = &mut committing => return done,
                () = sleep(pause) => {}
            }
            if self.is_held_up() || since.elapsed() >= LONG {
                let began = Instant::now();
                watch.copy_newer(&self.whose, &next.due).await;
                pause = pause.max(began.elapsed().saturating_mul(PAUSE));
            }
        }
    }
}

/// The copies, in the directory [`SPARE`].
#[derive(Debug)]
pub struct Copied {
    pub due: Due,
    pub marks: Parts,
    /// The files that the program writes in each save, and when it wrote them.
    pub files: Vec<(String, Modified)>,
}

/// What to copy.
struct Order {
    dir: PathBuf,
    due: Due,
    /// As [`super::seen::Seen::marks`] lists them.
    marks: Vec<(String, Sha256, bool)>,
    /// The files that the program writes in each save.
    files: Vec<String>,
    pointers: Pointers,
    /// For how long several files must not have changed, because the pause between two of them can
    /// be short.
    settle: Duration,
    /// When the program wrote the last save that is known.
    last: Modified,
}

impl Order {
    /// Copies the files into [`NEW`]. `None` if there is no newer save, or if it is not finished.
    /// Blocks.
    fn copy(self) -> Option<Copied> {
        let Self { dir, due, marks, files, pointers, settle, last } = self;
        // 1. Look for a newer save.
        let mut written = Vec::new();
        let mut size = 0;
        for path in files {
            let found = dir.join(&path).metadata().ok()?;
            size += found.len();
            written.push((path, since_1970(found.modified().ok()?)?));
        }
        let newest = written.iter().map(|(_, at)| *at).max()?;
        let passed = between(newest, since_1970(SystemTime::now())?);
        let is_finished = (written.len() == 1 || passed >= settle)
            && written.iter().all(|(path, _)| is_closed(&dir.join(path)));
        if newest <= last || !is_finished || free_disk(&dir) / SPACE < size {
            return None;
        }
        // 2. Copy it. The files are from one save only if none has changed meanwhile.
        let mark = |(path, _, is_minor): (String, Sha256, bool)| {
            let mark = content(&dir, &path)?;
            Some((path, mark, is_minor))
        };
        let marks: Vec<(String, Sha256, bool)> = marks.into_iter().map(mark).collect::<Option<_>>()?;
        let part = |mark: &(String, Sha256, bool)| {
            let part = Part::of(mark);
            let is_written = written.iter().any(|(path, _)| *path == part.path);
            Part { copied_max: if is_written { u64::MAX } else { part.copied_max }, ..part }
        };
        let parts: Vec<Part> = marks.iter().map(part).collect();
        let is_copied = links::create(&dir, NEW, &parts, &[]).is_ok() && links::are_current(&dir, &marks);
        if !is_copied || !pointers.missing().is_empty() {
            links::remove(&dir, NEW);
            return None;
        }
        let marks = marks.into_iter().map(|(path, mark, _)| (path, mark)).collect();
        let saved = (Instant::now(), newest, due.saved.2);
        Some(Copied { due: Due { saved, ..due }, marks, files: written })
    }
}

impl Watch {
    /// Copies the files of `due` if the program has saved to them again since, and since the last
    /// copy.
    async fn copy_newer(&mut self, whose: &Whose, due: &Due) {
        // The ranks of a gang share no save that is overwritten.
        let files = self.seen.written_again(due).filter(|files| !files.is_empty() && !self.is_gang);
        let Some(files) = files else { return };
        let order = Order {
            dir: whose.dir.clone(),
            due: due.clone(),
            marks: self.seen.marks(due),
            files,
            pointers: self.pointers(whose, due),
            settle: self.settle,
            last: self.spare.as_ref().map_or(due.saved.1, |spare| spare.due.saved.1.max(due.saved.1)),
        };
        let root = whose.root.clone();
        let copy = move || {
            let dir = order.dir.clone();
            let copied = order.copy()?;
            // A signal may have closed the files.
            let cut = [open_at_signal(&root, &dir), Writing::interrupted(&root, &dir)].concat();
            if copied.files.iter().any(|(path, _)| cut.contains(path)) {
                links::remove(&dir, NEW);
                return None;
            }
            Some(copied)
        };
        let copied = muster_proto::tasks::blocking(copy).await;
        let Some(copied) = copied.unwrap_or_default() else { return };
        // If the task ends during the copy, the last one stays.
        links::remove(&whose.dir, SPARE);
        let is_kept = std::fs::rename(whose.dir.join(NEW), whose.dir.join(SPARE)).is_ok();
        self.spare = Some(copied).filter(|_| is_kept);
    }

    /// A save was committed, so older copies are not needed.
    pub(super) fn drop_spare(&mut self, dir: &Path, committed: &Due) {
        if self.spare.take_if(|spare| spare.due.saved <= committed.saved).is_some() {
            links::remove(dir, SPARE);
        }
    }
}

/// Selects copies of the `overwritten` files instead of links, if the disk has space for them. Blocks.
pub fn with_copies(dir: &Path, parts: Vec<Part>, overwritten: &[String]) -> Vec<Part> {
    let size = |path: &String| dir.join(path).metadata().map_or(0, |found| found.len());
    if overwritten.is_empty() || free_disk(dir) / SPACE < overwritten.iter().map(size).sum::<u64>() {
        return parts;
    }
    let part = |part: Part| {
        let is_copied = overwritten.contains(&part.path);
        Part { copied_max: if is_copied { u64::MAX } else { part.copied_max }, ..part }
    };
    parts.into_iter().map(part).collect()
}
