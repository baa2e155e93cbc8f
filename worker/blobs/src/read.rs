//! Reads files into chunks, also while other programs write to them.
//!
//! A file is stored as it was at one moment. It is read at its present length, so a log that grows
//! is stored up to there. If it changes in another way, it is read again. The bytes are read once to
//! hash them and once more when a missing chunk is sent. Small files, and files that do not stop
//! changing, are therefore copied, to memory or to a temporary file.

use crate::memory::{Hashed, Stamp};
use crate::{BlobError, HashMemory, parallel};
use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::CHUNK_BYTES;
use muster_model::artifacts::tree::times::Modified;
use muster_store::stoppable::is_stopped;
use parking_lot::Mutex;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

/// How often a file that changes is read. The last content counts.
const READS_MAX: usize = 3;
/// Files up to this size are kept in memory, up to a total of `MEMORY_MAX` bytes.
const SMALL: u64 = 64 << 10;
const MEMORY_MAX: u64 = 64 << 20;
/// Several threads read a file with more bytes, each this many at once.
pub(crate) const THREAD_BYTES: u64 = 8 << 20;
/// The first line of a file that stands for a large one of Git LFS, and the maximum size of such a file.
const LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
const LFS_POINTER_MAX: u64 = 1024;

/// The source of a blob's bytes.
#[derive(Debug, Clone)]
pub enum Source {
    Memory(Bytes),
    File {
        path: PathBuf,
        offset: u64,
        length: usize,
    },
    /// A part of the temporary file with copies.
    Copy {
        file: Arc<File>,
        offset: u64,
        length: usize,
    },
}

/// The content of a file.
#[derive(Debug)]
pub(crate) struct Content {
    pub mode: u32,
    pub modified: Modified,
    pub size: u64,
    pub chunks: Vec<(BlobId, Source)>,
    pub is_lfs_pointer: bool,
}

/// Reads the files of one directory.
#[derive(Debug, Default)]
pub(crate) struct Reader<'a> {
    /// Files that changed since this time are copied, because they may change again.
    changing_since: Option<SystemTime>,
    memory: Option<&'a HashMemory>,
    /// The bytes of all small files so far.
    small_bytes: AtomicU64,
    copies: Mutex<Option<Copies>>,
}

/// Where the bytes of a file are when they are sent.
#[derive(Debug, Clone, Copy)]
enum Keeping {
    Memory,
    Copy,
    InPlace,
}

/// A temporary file without a name.
#[derive(Debug)]
struct Copies {
    file: Arc<File>,
    end: u64,
}

impl Source {
    /// The number of bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File { length, .. } | Self::Copy { length, .. } => *length,
        }
    }

    /// Reads the bytes and verifies their hash.
    ///
    /// # Errors
    /// The file no longer exists, cannot be read, or has changed since it was packed.
    pub fn read(&self, id: BlobId) -> Result<Bytes, BlobError> {
        let (bytes, path) = match self {
            Self::Memory(bytes) => return Ok(bytes.clone()),
            Self::File { path, offset, length } => (read_at(&open(path)?, *offset, *length), path.as_path()),
            Self::Copy { file, offset, length } => (read_at(file, *offset, *length), Path::new("a copy")),
        };
        match bytes {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(BlobError::Changed { path: path.to_owned() })
            }
            Err(error) => Err(BlobError::file("read", path)(error)),
            Ok(bytes) if BlobId::of(&bytes) != id => Err(BlobError::Changed { path: path.to_owned() }),
            Ok(bytes) => Ok(bytes),
        }
    }
}

impl Content {
    fn new(meta: &Metadata, chunks: Vec<(BlobId, Source)>, is_lfs_pointer: bool) -> Self {
        let size = chunks.iter().map(|(_, source)| source.length() as u64).sum();
        Self {
            mode: meta.permissions().mode() & 0o777,
            modified: modified(meta),
            size,
            chunks,
            is_lfs_pointer,
        }
    }

    fn remembered(path: &Path, meta: &Metadata, hashed: Hashed) -> Self {
        let in_place = |(id, (offset, length))| (id, Source::File { path: path.to_owned(), offset, length });
        let chunks = hashed.chunks.into_iter().zip(spans(meta.len())).map(in_place).collect();
        Self::new(meta, chunks, hashed.is_lfs_pointer)
    }

    fn hashed(&self) -> Hashed {
        Hashed {
            chunks: self.chunks.iter().map(|(id, _)| *id).collect(),
            is_lfs_pointer: self.is_lfs_pointer,
        }
    }
}

impl<'a> Reader<'a> {
    pub fn new(changing_since: Option<SystemTime>, memory: Option<&'a HashMemory>) -> Self {
        Self { changing_since, memory, ..Self::default() }
    }

    pub fn has_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// The content of the regular file at `path`, if the result of its `lstat` is enough to know it.
    pub fn recall(&self, path: &Path, meta: &Metadata) -> Option<Content> {
        Some(Content::remembered(path, meta, self.memory_for(meta)?.recall(Stamp::of(meta), false)?))
    }

    /// A file that keeps changing needs a copy, and not only its hashes.
    fn memory_for(&self, meta: &Metadata) -> Option<&'a HashMemory> {
        self.memory.filter(|_| !self.is_changing(meta))
    }

    fn is_changing(&self, meta: &Metadata) -> bool {
        self.changing_since.is_some_and(|since| changed_since(meta, since))
    }

    /// Reads the regular file at `path`.
    ///
    /// # Errors
    /// [`BlobError::Absent`] if it no longer exists, or it cannot be read. [`BlobError::Stopped`] if nothing waits
    /// for it any more.
    pub fn read(&self, path: &Path) -> Result<Content, BlobError> {
        let meta = |file: &File| file.metadata().map_err(BlobError::file("read", path));
        for reads in 1..=READS_MAX {
            let file = open(path)?;
            let before = meta(&file)?;
            if !before.is_file() {
                return Err(BlobError::Changed { path: path.to_owned() });
            }
            let (memory, stamp) = (self.memory_for(&before), Stamp::of(&before));
            if let Some(hashed) = memory.and_then(|memory| memory.recall(stamp, true)) {
                return Ok(Content::remembered(path, &before, hashed));
            }
            let settled = memory.and_then(|memory| memory.settled(&file, stamp, SystemTime::now()));
            let is_last = reads == READS_MAX;
            let content = self.read_once(path, &file, &before, self.keeping(&before, is_last))?;
            let after = meta(&file)?;
            let is_whole = content.size == before.len();
            if is_whole && let (Some(memory), Some(settled)) = (memory, &settled) {
                memory.remember(settled, Stamp::of(&after), content.hashed());
            }
            let is_same = match after.len() > before.len() {
                true => begins_with(&file, &content),
                // A writer can restore the time of the last write.
                false => Stamp::of(&after) == stamp,
            };
            if is_last || (is_whole && is_same) {
                return Ok(content);
            }
        }
        Err(BlobError::Changed { path: path.to_owned() })
    }

    fn keeping(&self, meta: &Metadata, is_last: bool) -> Keeping {
        let size = meta.len();
        if size <= SMALL && self.small_bytes.fetch_add(size, Ordering::Relaxed) + size <= MEMORY_MAX {
            Keeping::Memory
        } else if is_last || self.is_changing(meta) {
            Keeping::Copy
        } else {
            Keeping::InPlace
        }
    }

    fn read_once(
        &self,
        path: &Path,
        file: &File,
        meta: &Metadata,
        keeping: Keeping,
    ) -> Result<Content, BlobError> {
        let read = |&(offset, wanted): &(u64, usize)| {
            if is_stopped() {
                return Err(BlobError::Stopped);
            }
            let bytes = read_up_to(file, offset, wanted).map_err(BlobError::file("read", path))?;
            let (id, length) = (BlobId::of(&bytes), bytes.len());
            let is_lfs_pointer = meta.len() <= LFS_POINTER_MAX && bytes.starts_with(LFS_POINTER);
            let kept = match keeping {
                Keeping::Memory => Some(Source::Memory(bytes.into())),
                Keeping::Copy => self.copy(&bytes),
                Keeping::InPlace => None,
            };
            let source = kept.unwrap_or_else(|| Source::File { path: path.to_owned(), offset, length });
            Ok((id, source, is_lfs_pointer))
        };
        let spans: Vec<(u64, usize)> = spans(meta.len()).collect();
        let (mut chunks, mut is_lfs_pointer) = (Vec::new(), false);
        for chunk in parallel::map(&spans, THREAD_BYTES as usize / CHUNK_BYTES, read) {
            let (id, source, is_pointer) = chunk?;
            let length = source.length();
            is_lfs_pointer |= is_pointer;
            if length > 0 {
                chunks.push((id, source));
            }
            // The file ends here, also if it was cut and has grown again meanwhile.
            if length < CHUNK_BYTES {
                break;
            }
        }
        Ok(Content::new(meta, chunks, is_lfs_pointer))
    }

    /// Copies bytes to the temporary file. `None` if that is impossible, for example because the
    /// disk is full.
    fn copy(&self, bytes: &[u8]) -> Option<Source> {
        let mut copies = self.copies.lock();
        if copies.is_none() {
            *copies = Copies::create().ok();
        }
        let copies = copies.as_mut()?;
        copies.file.write_all_at(bytes, copies.end).ok()?;
        let source = Source::Copy { file: copies.file.clone(), offset: copies.end, length: bytes.len() };
        copies.end += bytes.len() as u64;
        Some(source)
    }
}

/// The offset and the length of each chunk of a file.
fn spans(size: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..size)
        .step_by(CHUNK_BYTES)
        .map(move |offset| (offset, (size - offset).min(CHUNK_BYTES as u64) as usize))
}

impl Copies {
    fn create() -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("muster-{:016x}", rand::random::<u64>()));
        let mut options = std::fs::OpenOptions::new();
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        std::fs::remove_file(&path)?;
        Ok(Self { file: Arc::new(file), end: 0 })
    }
}

/// Whether the file still has the bytes that were read from it. A log that has grown does, and a file
/// that was written again does not.
fn begins_with(file: &File, content: &Content) -> bool {
    let mut offset = 0;
    content.chunks.iter().all(|(id, source)| {
        let at = offset;
        offset += source.length() as u64;
        !is_stopped() && read_at(file, at, source.length()).is_ok_and(|bytes| BlobId::of(&bytes) == *id)
    })
}

/// Opens a file, but never follows a link. Opening a pipe does not block.
fn open(path: &Path) -> Result<File, BlobError> {
    let mut options = std::fs::OpenOptions::new();
    options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_CLOEXEC);
    options.open(path).map_err(BlobError::file("read", path))
}

fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let bytes = read_up_to(file, offset, length)?;
    if bytes.len() == length { Ok(bytes.into()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Returns fewer bytes only at the end of the file.
fn read_up_to(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let (mut bytes, mut filled) = (vec![0; length], 0);
    while filled < length {
        match file.read_at(&mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Time of the last write.
pub(crate) fn modified(meta: &Metadata) -> Modified {
    (meta.mtime(), u32::try_from(meta.mtime_nsec()).unwrap_or(0))
}

/// A change also counts if a program has set the time of the last write back.
fn changed_since(meta: &Metadata, since: SystemTime) -> bool {
    let since = since.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let since = i64::try_from(since).unwrap_or(i64::MAX);
    meta.mtime() >= since || meta.ctime() >= since
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn text(content: &Content) -> Vec<u8> {
        content.chunks.iter().flat_map(|(id, source)| source.read(*id).unwrap()).collect()
    }

    #[test]
    fn file_that_grows_is_stored_as_it_was() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("log");
        std::fs::write(&path, vec![b'x'; 100_000]).unwrap();
        let content = Reader::default().read(&path).unwrap();
        assert!(matches!(content.chunks[0].1, Source::File { .. }), "a larger file is not copied");
        File::options().append(true).open(&path).unwrap().write_all(b"more").unwrap();
        assert_eq!(text(&content), vec![b'x'; 100_000]);
    }

    #[test]
    fn file_that_was_written_again_is_no_log_that_grows() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("state");
        let old: Vec<u8> = (0..CHUNK_BYTES + 9).map(|n| n as u8).collect();
        std::fs::write(&path, &old).unwrap();
        let (content, file) = (Reader::default().read(&path).unwrap(), open(&path).unwrap());
        File::options().append(true).open(&path).unwrap().write_all(b"more").unwrap();
        assert!(begins_with(&file, &content));
        std::fs::write(&path, vec![b'x'; old.len() + 9]).unwrap();
        assert!(!begins_with(&file, &content));
        // The first chunk is the same.
        std::fs::write(&path, [&old[..CHUNK_BYTES], &[b'x'; 99]].concat()).unwrap();
        assert!(!begins_with(&file, &content));
    }

    #[test]
    fn file_that_changes_again_is_copied() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("state");
        let old: Vec<u8> = (0..CHUNK_BYTES + 9).map(|n| n as u8).collect();
        std::fs::write(&path, &old).unwrap();
        let first = Reader::default().read(&path).unwrap();
        let reader = Reader::new(Some(SystemTime::UNIX_EPOCH), None);
        let second = reader.read(&path).unwrap();
        std::fs::write(&path, "new").unwrap();
        let (id, source) = &first.chunks[0];
        assert!(matches!(source.read(*id), Err(BlobError::Changed { .. })));
        assert_eq!((second.size, text(&second)), (old.len() as u64, old));
    }

    #[test]
    fn large_file_is_read_by_several_threads_in_order() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("model");
        let chunks = (0..2 * THREAD_BYTES as usize / CHUNK_BYTES).map(|n| vec![n as u8; CHUNK_BYTES]);
        let chunks: Vec<Vec<u8>> = chunks.chain([vec![b'x'; 9]]).collect();
        std::fs::write(&path, chunks.concat()).unwrap();
        let content = Reader::default().read(&path).unwrap();
        assert_eq!(content.hashed().chunks, chunks.iter().map(|it| BlobId::of(it)).collect::<Vec<_>>());
        assert_eq!(content.size, 2 * THREAD_BYTES + 9);
    }

    #[test]
    fn small_file_is_kept_in_memory() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("small");
        std::fs::write(&path, "old").unwrap();
        let content = Reader::default().read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(text(&content), b"old");
        assert!(matches!(Reader::default().read(&path), Err(BlobError::Absent { .. })));
    }
}
