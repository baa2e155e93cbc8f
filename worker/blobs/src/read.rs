//! Reads files into chunks, also while other programs write to them.
//!
//! A file is stored as it was at one moment. It is read at its present length, so a log that grows
//! is stored up to there. If it changes in another way, it is read again. The bytes are read once to
//! hash them and once more when a missing chunk is sent. Small files, and files that do not stop
//! changing, are therefore copied, to memory or to a temporary file.

use crate::BlobError;
use bytes::Bytes;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::CHUNK_BYTES;
use muster_model::artifacts::tree::times::Modified;
use muster_store::stoppable::is_stopped;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// How often a file that changes is read. The last content counts.
const READS_MAX: usize = 3;
/// Files up to this size are kept in memory, up to a total of `MEMORY_MAX` bytes.
const SMALL: u64 = 64 << 10;
const MEMORY_MAX: u64 = 64 << 20;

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
}

/// Reads the files of one directory.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// Files that changed since this time are copied, because they may change again.
    changing_since: Option<SystemTime>,
    in_memory: u64,
    copies: Option<Copies>,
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

impl Reader {
    pub fn new(changing_since: Option<SystemTime>) -> Self {
        Self { changing_since, ..Self::default() }
    }

    /// Reads the regular file at `path`.
    ///
    /// # Errors
    /// [`BlobError::Absent`] if it no longer exists, or it cannot be read. [`BlobError::Stopped`] if nothing waits
    /// for it any more.
    pub fn read(&mut self, path: &Path) -> Result<Content, BlobError> {
        let meta = |file: &File| file.metadata().map_err(BlobError::file("read", path));
        for reads in 1..=READS_MAX {
            let mut file = open(path)?;
            let before = meta(&file)?;
            if !before.is_file() {
                return Err(BlobError::Changed { path: path.to_owned() });
            }
            let is_last = reads == READS_MAX;
            let copies = is_last || self.changing_since.is_some_and(|since| changed_since(&before, since));
            let content = self.read_once(path, &mut file, &before, copies)?;
            let after = meta(&file)?;
            let is_same = match after.len() > before.len() {
                true => begins_with(&file, &content),
                false => modified(&after) == modified(&before),
            };
            if is_last || (content.size == before.len() && is_same) {
                return Ok(content);
            }
        }
        Err(BlobError::Changed { path: path.to_owned() })
    }

    fn read_once(
        &mut self,
        path: &Path,
        file: &mut File,
        meta: &Metadata,
        copies: bool,
    ) -> Result<Content, BlobError> {
        let in_memory = meta.len() <= SMALL && self.in_memory + meta.len() <= MEMORY_MAX;
        let (mut size, mut chunks, mut buffer) = (0, Vec::new(), Vec::new());
        while size < meta.len() {
            if is_stopped() {
                return Err(BlobError::Stopped);
            }
            buffer.clear();
            let wanted = (meta.len() - size).min(CHUNK_BYTES as u64);
            // Else a small file takes several reads.
            buffer.reserve(wanted as usize);
            let read = file.by_ref().take(wanted).read_to_end(&mut buffer);
            let length = read.map_err(BlobError::file("read", path))?;
            if length == 0 {
                break;
            }
            let source = if in_memory {
                self.in_memory += length as u64;
                Some(Source::Memory(Bytes::copy_from_slice(&buffer)))
            } else if copies {
                self.copy(&buffer)
            } else {
                None
            };
            let source =
                source.unwrap_or_else(|| Source::File { path: path.to_owned(), offset: size, length });
            chunks.push((BlobId::of(&buffer), source));
            size += length as u64;
            if (length as u64) < wanted {
                break;
            }
        }
        Ok(Content { mode: meta.permissions().mode() & 0o777, modified: modified(meta), size, chunks })
    }

    /// Copies bytes to the temporary file. `None` if that is impossible, for example because the
    /// disk is full.
    fn copy(&mut self, bytes: &[u8]) -> Option<Source> {
        if self.copies.is_none() {
            self.copies = Copies::create().ok();
        }
        let copies = self.copies.as_mut()?;
        copies.file.write_all_at(bytes, copies.end).ok()?;
        let source = Source::Copy { file: copies.file.clone(), offset: copies.end, length: bytes.len() };
        copies.end += bytes.len() as u64;
        Some(source)
    }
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
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes.into())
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
        let mut reader = Reader::new(Some(SystemTime::UNIX_EPOCH));
        let second = reader.read(&path).unwrap();
        std::fs::write(&path, "new").unwrap();
        let (id, source) = &first.chunks[0];
        assert!(matches!(source.read(*id), Err(BlobError::Changed { .. })));
        assert_eq!((second.size, text(&second)), (old.len() as u64, old));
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
