//! Reads a file on several threads, computes its BLAKE3 hash, and copies it in the same pass. Each thread takes
//! whole segments, so the disk has several requests at once. Everything here blocks. Out of scope: SHA-256 and
//! streams, which need their bytes in order ([`crate::copy`]).

use crate::copy::{CopyError, HUGE_BYTES, begin_direct, copy_in, end_direct, joined, new_piece};
use crate::digest::{Digests, Hashes};
use crate::disk::is_known;
use crate::limits::{COPY_THREADS_MAX, COPY_THREADS_MIN, DIRECT_FROM_BYTES, PIECE_BYTES};
use crate::segments::{self, SegmentHash, SegmentHasher};
use muster_model::artifacts::blob::BlobId;
use std::fs::File;
use std::io::{self, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Direct reads and writes have whole blocks of the disk.
const BLOCK_BYTES: usize = 4 << 10;

static THREADS: LazyLock<usize> = LazyLock::new(|| {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(COPY_THREADS_MIN, COPY_THREADS_MAX)
});

/// Copies `from`, which must have exactly `size` bytes, to the new file `to` of the store. The caller syncs it.
pub(crate) fn store_file(
    mut from: &File,
    to: &File,
    size: u64,
    hashes: Hashes,
    stop: &AtomicBool,
) -> Result<Digests, CopyError> {
    // Other file systems, such as mounted buckets, may only accept writes in order.
    if !(hashes == Hashes::Blake3 && size >= DIRECT_FROM_BYTES && is_known(to) && begin_direct(to)) {
        from.rewind().map_err(CopyError::Read)?;
        return copy_in(&mut from, to, size, hashes, stop);
    }
    // Writes that extend a file wait for each other. If the disk is full, they report that too.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fallocate(to, rustix::fs::FallocateFlags::empty(), 0, size);
    let target = OpenFile { file: to, is_direct: true };
    let blake3 = Pass { from: OpenFile::cached(from), to: Some(target), size, stop }.run()?;
    // The last write has filled its block.
    to.set_len(size).and_then(|()| end_direct(to)).map_err(CopyError::Write)?;
    Ok(Digests { sha256: None, blake3 })
}

/// Copies the file `from` of the store, which must have exactly `size` bytes, to `to`. Does not sync.
pub(crate) fn fetch_file(from: &File, to: &File, size: u64, stop: &AtomicBool) -> Result<BlobId, CopyError> {
    // Otherwise the page cache gets the bytes twice, and new pages cost more processor time than all other work.
    let is_direct =
        size >= DIRECT_FROM_BYTES && is_known(from) && !is_cached(from, size) && begin_direct(from);
    Pass { from: OpenFile { file: from, is_direct }, to: Some(OpenFile::cached(to)), size, stop }.run()
}

/// The hash of a file, which must have exactly `size` bytes.
pub(crate) fn hash_file(file: &File, size: u64) -> Result<BlobId, CopyError> {
    let stop = crate::stoppable::flag();
    Pass { from: OpenFile::cached(file), to: None, size, stop: &stop }.run()
}

/// Whether the middle of a file is in the page cache. The question itself loads that page, so the further readers
/// of a file share the cache.
#[cfg(target_os = "linux")]
fn is_cached(file: &File, size: u64) -> bool {
    let mut byte = [0_u8];
    let mut buffers = [io::IoSliceMut::new(&mut byte)];
    rustix::io::preadv2(file, &mut buffers, size / 2, rustix::io::ReadWriteFlags::NOWAIT).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn is_cached(_file: &File, _size: u64) -> bool {
    true
}

#[derive(Clone, Copy)]
struct OpenFile<'a> {
    file: &'a File,
    /// It bypasses the page cache.
    is_direct: bool,
}

impl<'a> OpenFile<'a> {
    fn cached(file: &'a File) -> Self {
        Self { file, is_direct: false }
    }

    /// Reads `length` bytes into the beginning of `piece`.
    fn read(self, piece: &mut [u8], length: usize, at: u64) -> io::Result<()> {
        if self.is_direct {
            let read = self.file.read_at(&mut piece[..length.next_multiple_of(BLOCK_BYTES)], at);
            if self.is_complete(read, length)? {
                return Ok(());
            }
        }
        self.file.read_exact_at(&mut piece[..length], at)
    }

    /// Writes at least the first `length` bytes of `piece`.
    fn write(self, piece: &[u8], length: usize, at: u64) -> io::Result<()> {
        if self.is_direct {
            let written = self.file.write_at(&piece[..length.next_multiple_of(BLOCK_BYTES)], at);
            if self.is_complete(written, length)? {
                return Ok(());
            }
        }
        self.file.write_all_at(&piece[..length], at)
    }

    /// Whether a direct call has moved `length` bytes. If the system has rejected or shortened it, the file uses
    /// the page cache from then on.
    fn is_complete(self, moved: io::Result<usize>, length: usize) -> io::Result<bool> {
        match moved {
            Ok(bytes) if bytes >= length => Ok(true),
            Err(error)
                if !matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Interrupted) =>
            {
                Err(error)
            }
            _ => end_direct(self.file).map(|()| false),
        }
    }
}

/// One pass over the bytes of a file.
struct Pass<'a> {
    from: OpenFile<'a>,
    to: Option<OpenFile<'a>>,
    size: u64,
    stop: &'a AtomicBool,
}

impl Pass<'_> {
    fn run(self) -> Result<BlobId, CopyError> {
        let ranges = segments::ranges(self.size);
        let next = AtomicUsize::new(0);
        let work = || self.take_segments(&ranges, &next);
        let hashes = std::thread::scope(|scope| -> Result<Vec<SegmentHash>, CopyError> {
            // The other threads do the work of one that the system refuses.
            let others: Vec<_> = (1..ranges.len().min(*THREADS))
                .filter_map(|_| std::thread::Builder::new().spawn_scoped(scope, work).ok())
                .collect();
            let mut hashes = work()?;
            for other in others {
                hashes.extend(joined(other)?);
            }
            Ok(hashes)
        })?;
        let found = self.from.file.metadata().map_err(CopyError::Read)?.len();
        if found == self.size { Ok(segments::root(hashes)) } else { Err(CopyError::Length) }
    }

    /// The work of one thread. After an error, it leaves no segments for the others.
    fn take_segments(
        &self,
        ranges: &[Range<u64>],
        next: &AtomicUsize,
    ) -> Result<Vec<SegmentHash>, CopyError> {
        let is_direct = self.from.is_direct || self.to.is_some_and(|to| to.is_direct);
        let mut piece =
            new_piece(if is_direct { HUGE_BYTES } else { self.size.min(PIECE_BYTES as u64) as usize });
        let mut hashes = Vec::new();
        while let Some(range) = ranges.get(next.fetch_add(1, Ordering::Relaxed)) {
            let hash = self.pass_segment(range, &mut piece);
            hashes.push(hash.inspect_err(|_| next.store(ranges.len(), Ordering::Relaxed))?);
        }
        Ok(hashes)
    }

    fn pass_segment(&self, range: &Range<u64>, piece: &mut [u8]) -> Result<SegmentHash, CopyError> {
        let mut hasher = SegmentHasher::new(range.start, self.size);
        for at in range.clone().step_by(piece.len()) {
            if self.stop.load(Ordering::Relaxed) {
                return Err(CopyError::Stopped);
            }
            let length = piece.len().min((range.end - at) as usize);
            self.from.read(piece, length, at).map_err(CopyError::of_read)?;
            hasher.update(&piece[..length]);
            if let Some(to) = self.to {
                to.write(piece, length, at).map_err(CopyError::Write)?;
            }
        }
        Ok(hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PART_BYTES;

    static GO: AtomicBool = AtomicBool::new(false);

    #[test]
    fn parallel_copy_keeps_each_byte_in_both_directions() {
        let top = tempfile::tempdir().unwrap();
        let open = |name: &str| File::open(top.path().join(name)).unwrap();
        let create = |name: &str| File::create(top.path().join(name)).unwrap();
        let all = b"1234567".repeat(PART_BYTES as usize / 3);
        for size in [0, 1, DIRECT_FROM_BYTES, 2 * PART_BYTES + 4_099] {
            let bytes = &all[..size as usize];
            let blake3 = BlobId::of(bytes);
            std::fs::write(top.path().join("own"), bytes).unwrap();

            let stored = store_file(&open("own"), &create("stored"), size, Hashes::Blake3, &GO).unwrap();
            let fetched = fetch_file(&open("stored"), &create("back"), size, &GO).unwrap();

            assert_eq!((stored, fetched), (Digests { sha256: None, blake3 }, blake3), "{size}");
            assert!(std::fs::read(top.path().join("back")).unwrap() == bytes, "{size}");
        }
    }

    #[test]
    fn parallel_copy_fails_on_wrong_length_failed_write_and_stop() {
        let size = 2 * PART_BYTES;
        let file = tempfile::tempfile().unwrap();
        file.set_len(size).unwrap();
        for wrong in [0, size - 1, size + 1] {
            assert!(matches!(hash_file(&file, wrong), Err(CopyError::Length)), "{wrong}");
        }
        let read_only = File::open(tempfile::NamedTempFile::new().unwrap()).unwrap();
        assert!(matches!(fetch_file(&file, &read_only, size, &GO), Err(CopyError::Write(_))));
        assert!(matches!(
            fetch_file(&file, &read_only, size, &AtomicBool::new(true)),
            Err(CopyError::Stopped)
        ));
    }
}
