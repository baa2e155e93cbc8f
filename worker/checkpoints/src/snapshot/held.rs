//! Keeps the content of a file until its upload: as a copy in a directory of the worker, or as an open descriptor,
//! which outlasts a rename or a removal. On NFS it would keep the program from removing its directory.

use super::removal::OpenDirectory;
use super::spool::{SpoolWriter, SpooledCopy};
use crate::listing::Stamp;
use rustix::fs::{Mode, OFlags, Timespec, Timestamps};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The directory for the copies, in that of the attempt. Earlier releases had several with this prefix.
const DIRECTORY: &str = ".muster-held";
const RESULTS_DIRECTORY: &str = ".muster-held-results";
const OWN: &str = ".muster-";
/// A long copy looks after each piece of this size whether it is still of use, bytes.
const PIECE: u64 = 16 << 20;
/// The end of a line is searched in pieces of this size, bytes.
const LINE_PIECE: u64 = 64 << 10;
/// Copies leave this much of the disk to the program, besides the space for its next version of the file.
pub(crate) const SPARE: u64 = 16 << 20;

/// Whether the worker has created a directory with this name among the files of a task.
#[must_use]
pub fn is_own_directory(name: &str) -> bool {
    name.starts_with(OWN)
}

/// Opens a file of the program, which may have put a link or a pipe in its place.
pub(crate) fn open_original(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
}

/// The error for a file that is not what the listing has.
pub(crate) fn changed() -> io::Error {
    io::ErrorKind::Interrupted.into()
}

pub(crate) fn is_changed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::NotFound)
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The content of one file. A copy is removed when the last snapshot with it is gone.
#[derive(Debug)]
pub struct HeldFile {
    pub stamp: Stamp,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Copy { dir: Arc<OpenDirectory>, name: String },
    Spooled(SpooledCopy),
    Original(File),
}

impl HeldFile {
    /// Holds a file without a copy. Its upload fails if the program writes to it.
    pub(crate) fn original(file: File, stamp: Stamp) -> Self {
        Self { stamp, content: Content::Original(file) }
    }

    pub(crate) fn is_copy(&self) -> bool {
        !matches!(self.content, Content::Original(_))
    }

    pub(crate) fn spooled(&self) -> Option<&SpooledCopy> {
        if let Content::Spooled(copy) = &self.content { Some(copy) } else { None }
    }

    /// Opens it for another reader, which has its own position. A [spooled](Self::spooled) copy has no file of its own.
    pub(crate) fn open(&self) -> rustix::io::Result<OwnedFd> {
        let how = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match &self.content {
            Content::Copy { dir, name } => {
                rustix::fs::openat(&dir.fd, name.as_str(), how | OFlags::NOFOLLOW, Mode::empty())
            }
            Content::Spooled(_) => Err(rustix::io::Errno::NOTSUP),
            Content::Original(file) => {
                rustix::fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()), how, Mode::empty())
            }
        }
    }

    pub(crate) fn digest(&self) -> io::Result<blake3::Hash> {
        match self.spooled() {
            Some(copy) => Ok(blake3::hash(&copy.read()?)),
            None => digest(&File::from(self.open()?)),
        }
    }
}

impl Drop for HeldFile {
    fn drop(&mut self) {
        if let Content::Copy { dir, name } = &self.content {
            dir.remove(name, self.stamp.size);
        }
    }
}

pub(crate) fn digest(mut file: &File) -> io::Result<blake3::Hash> {
    file.rewind()?;
    Ok(blake3::Hasher::new().update_reader(file)?.finalize())
}

/// The directory with the copies of one attempt.
#[derive(Debug)]
pub(crate) struct CopyDirectory {
    path: PathBuf,
    /// `None` if it could not be created, as on a full disk.
    dir: Option<Arc<OpenDirectory>>,
    count: AtomicU64,
}

impl CopyDirectory {
    pub fn new(root: &Path) -> Self {
        Self { path: root.join(DIRECTORY), dir: None, count: AtomicU64::new(0) }
    }

    /// The one for results, whose copies have another life than those of a save.
    pub fn for_results(root: &Path) -> Self {
        Self { path: root.join(RESULTS_DIRECTORY), dir: None, count: AtomicU64::new(0) }
    }

    /// Creates the directory for the user who owns `like`, unless it exists. It needs the rights of the worker.
    pub fn prepare(&mut self, like: &Path) {
        if self.dir.is_none() {
            self.dir =
                self.create(like).inspect_err(|error| tracing::debug!(%error, "no place for copies")).ok();
        }
    }

    fn create(&self, like: &Path) -> io::Result<Arc<OpenDirectory>> {
        // An earlier agent may have left copies.
        self.remove();
        rustix::fs::mkdir(&self.path, Mode::RWXU)?;
        let how = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = rustix::fs::open(&self.path, how, Mode::empty())?;
        // The copies are made with the rights of the task.
        let owner = like.symlink_metadata()?;
        if owner.uid() != rustix::process::geteuid().as_raw() {
            std::os::unix::fs::fchown(&dir, Some(owner.uid()), None)?;
        }
        OpenDirectory::new(dir).map(Arc::new)
    }

    /// Removes the directory, unless that takes long. It then goes with that of the attempt.
    pub fn remove(&self) {
        if self.dir.as_deref().is_some_and(OpenDirectory::has_backlog) {
            return;
        }
        // Usually, there is none.
        let _ = std::fs::remove_dir_all(&self.path);
    }

    /// Creates the next file, and returns it with its name.
    fn create_file(&self, dir: &OpenDirectory) -> io::Result<(String, File)> {
        let name = (self.count.fetch_add(1, Ordering::Relaxed) + 1).to_string();
        let how = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&dir.fd, name.as_str(), how, Mode::RUSR | Mode::WUSR)?;
        Ok((name, file.into()))
    }

    /// Copies a small file into the spool of a snapshot, or into a new one that takes its place.
    pub fn copy_small(
        &self,
        spool: &mut Option<SpoolWriter>,
        from: &File,
        original: &Stamp,
    ) -> io::Result<HeldFile> {
        let writer = match spool.take().filter(SpoolWriter::has_room) {
            Some(writer) => writer,
            None => {
                let dir = self.dir.clone().ok_or(io::ErrorKind::StorageFull)?;
                let (name, file) = self.create_file(&dir)?;
                SpoolWriter::new(dir, name, file)?
            }
        };
        let copy = spool.insert(writer).add(from, original.size)?;
        Ok(HeldFile { stamp: *original, content: Content::Spooled(copy) })
    }

    /// Copies the first `original.size` bytes, and gives the copy the time of the original. `is_wanted` is asked
    /// between the pieces of a large file.
    pub fn copy(
        &mut self,
        mut from: &File,
        original: &Stamp,
        is_wanted: &dyn Fn() -> bool,
    ) -> io::Result<HeldFile> {
        let dir = self.dir.clone().ok_or(io::ErrorKind::StorageFull)?;
        // A copy must not be the reason why the program cannot save.
        if original.size >= PIECE && muster_host::capacity::free_disk(&self.path) < 2 * original.size + SPARE
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let (name, mut copy) = self.create_file(&dir)?;
        let mut held = HeldFile { stamp: *original, content: Content::Copy { dir, name } };
        from.rewind()?;
        let mut left = original.size;
        while left > 0 {
            let copied = io::copy(&mut from.take(left.min(PIECE)), &mut copy)?;
            left -= copied;
            if copied == 0 || (left > 0 && (muster_store::stoppable::is_stopped() || !is_wanted())) {
                return Err(changed());
            }
        }
        let time = Timespec { tv_sec: original.modified.0, tv_nsec: original.modified.1.into() };
        rustix::fs::futimens(&copy, &Timestamps { last_access: time, last_modification: time })?;
        held.stamp = Stamp::of_file(&copy)?;
        Ok(held)
    }
}

/// The size of the whole lines in the first `size` bytes.
pub(crate) fn whole_lines(file: &File, size: u64) -> io::Result<u64> {
    let mut end = size;
    while end > 0 {
        let start = end.saturating_sub(LINE_PIECE);
        let mut piece = vec![0; (end - start) as usize];
        file.read_exact_at(&mut piece, start).map_err(|_| changed())?;
        if let Some(at) = piece.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}
