//! Copies a file to or from a directory in one pass and in order. Threads share reading, hashing and writing.

use crate::digest::{Digests, Hashes};
use crate::disk::is_known;
use crate::limits::{DIRECT_PIECE_BYTES, PIECE_BYTES, SYNC_AFTER_BYTES};
use bytes::{Buf, BytesMut};
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::checkpoint::Sha256;
use rustix::fs::{OFlags, fcntl_setfl};
use sha2::Digest as _;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{channel, sync_channel};
use std::thread::ScopedJoinHandle;

/// The size of a piece, and the maximum number of pieces in memory.
type Pieces = (usize, usize);
const CACHED: Pieces = (PIECE_BYTES, 10);
const DIRECT: Pieces = (DIRECT_PIECE_BYTES, 4);
/// The size of a huge page.
pub(crate) const HUGE_BYTES: usize = 2 << 20;

/// Reasons why a copy is incomplete.
#[derive(Debug)]
pub(crate) enum CopyError {
    Read(io::Error),
    Write(io::Error),
    /// The source is shorter or longer than expected.
    Length,
    Stopped,
}

impl CopyError {
    pub(crate) fn of_read(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Length } else { Self::Read(error) }
    }
}

/// What a thread does with each piece. An error is one of a write.
type Step<'a> = &'a mut (dyn FnMut(&[u8]) -> io::Result<()> + Send);

/// Copies `from`, which must have exactly `size` bytes, into the store. Blocks until the copy is complete
/// or `stop` is set. The disk works during the copy, so the caller's sync has little left.
pub(crate) fn copy_in(
    from: &mut dyn Read,
    to: &File,
    size: u64,
    hashes: Hashes,
    stop: &AtomicBool,
) -> Result<Digests, CopyError> {
    let mut blake3 = blake3::Hasher::new();
    let mut sha256 = (hashes == Hashes::Both).then(sha2::Sha256::new);
    let mut feed_blake3 = |piece: &[u8]| -> io::Result<()> {
        blake3::Hasher::update(&mut blake3, piece);
        Ok(())
    };
    let mut feed_sha256 = |piece: &[u8]| -> io::Result<()> {
        if let Some(hasher) = &mut sha256 {
            sha2::Digest::update(hasher, piece);
        }
        Ok(())
    };
    let mut fast: Step<'_> = &mut feed_blake3;
    let mut slow: Step<'_> = &mut feed_sha256;
    // The longer step has a thread to itself.
    if hashes == Hashes::Blake3 {
        std::mem::swap(&mut fast, &mut slow);
    }
    // The bytes have to reach the disk anyway. A detour through the page cache takes five times the
    // processor time, and displaces the data of tasks.
    if size > SYNC_AFTER_BYTES && is_known(to) && begin_direct(to) {
        let write: Step<'_> = &mut |piece| write_direct(to, piece);
        pipe(from, size, stop, DIRECT, fast, &mut [slow, write])?;
        end_direct(to).map_err(CopyError::Write)?;
    } else {
        copy_cached(from, to, size, stop, fast, slow)?;
    }
    let sha256 = sha256.map(|hasher| Sha256(hasher.finalize().into()));
    Ok(Digests { sha256, blake3: BlobId(*blake3::Hasher::finalize(&blake3).as_bytes()) })
}

/// Writes past the page cache. From the first write that the system rejects or shortens, such as that of an
/// incomplete block at the end, it uses the cache.
fn write_direct(mut to: &File, piece: &[u8]) -> io::Result<()> {
    let written = match to.write(piece) {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Interrupted) => 0,
        written => written?,
    };
    if written < piece.len() {
        end_direct(to)?;
    }
    to.write_all(&piece[written..])
}

pub(crate) fn begin_direct(file: &File) -> bool {
    #[cfg(not(target_os = "linux"))]
    return false;
    #[cfg(target_os = "linux")]
    fcntl_setfl(file, OFlags::DIRECT).is_ok()
}

pub(crate) fn end_direct(file: &File) -> io::Result<()> {
    fcntl_setfl(file, OFlags::empty()).map_err(io::Error::from)
}

/// Copies through the page cache, and passes the bytes to both hashes. A third thread syncs what is written
/// so far.
fn copy_cached(
    from: &mut dyn Read,
    mut to: &File,
    size: u64,
    stop: &AtomicBool,
    fast: Step<'_>,
    slow: Step<'_>,
) -> Result<(), CopyError> {
    std::thread::scope(|scope| {
        let (wake, woken) = sync_channel::<()>(1);
        let sync = move || woken.iter().try_for_each(|()| to.sync_data());
        let syncing = (size > SYNC_AFTER_BYTES).then(|| scope.spawn(sync));
        let mut unsynced = 0;
        let mut write = move |piece: &[u8]| -> io::Result<()> {
            if unsynced >= SYNC_AFTER_BYTES {
                unsynced = 0;
                // If the disk is slower, one sync is already due.
                let _ = wake.try_send(());
            }
            unsynced += piece.len() as u64;
            fast(piece)?;
            to.write_all(piece)
        };
        let copied = pipe(from, size, stop, CACHED, &mut write, &mut [slow]);
        // This ends the third thread. Its error counts, because the system reports a failed write once.
        drop(write);
        copied.and(syncing.map_or(Ok(()), joined).map_err(CopyError::Write))
    })
}

/// Copies `from` out of the store, as [`copy_in`], and returns its SHA-256. Does not sync.
pub(crate) fn copy_out(
    from: &mut dyn Read,
    to: &mut (dyn Write + Send),
    size: u64,
    stop: &AtomicBool,
) -> Result<Sha256, CopyError> {
    let mut hasher = sha2::Sha256::new();
    let write: Step<'_> = &mut |piece| to.write_all(piece);
    let hash: Step<'_> = &mut |piece| {
        hasher.update(piece);
        Ok(())
    };
    pipe(from, size, stop, CACHED, write, &mut [hash])?;
    Ok(Sha256(hasher.finalize().into()))
}

/// Reads exactly `size` bytes in pieces. Each goes to `first` on this thread, then through the `later`
/// steps, which have one thread each.
fn pipe(
    from: &mut dyn Read,
    size: u64,
    stop: &AtomicBool,
    (piece_bytes, pieces_max): Pieces,
    first: Step<'_>,
    later: &mut [Step<'_>],
) -> Result<(), CopyError> {
    let mut left = size;
    let mut next = |mut piece: BytesMut| {
        if stop.load(Ordering::Relaxed) {
            return Err(CopyError::Stopped);
        }
        piece.truncate(usize::try_from(left).unwrap_or(piece_bytes));
        from.read_exact(&mut piece).map_err(CopyError::of_read)?;
        left -= piece.len() as u64;
        first(&piece).map_err(CopyError::Write)?;
        Ok(piece)
    };
    if size <= piece_bytes as u64 {
        let piece = next(BytesMut::zeroed(size as usize))?;
        for step in later {
            step(&piece[..]).map_err(CopyError::Write)?;
        }
    } else {
        std::thread::scope(|scope| {
            // The pieces go round. A thread that fails breaks the ring, which ends the others.
            let (give, mut used) = channel::<BytesMut>();
            let mut threads = Vec::new();
            for step in later {
                let (pass, passed) = channel();
                let take = std::mem::replace(&mut used, passed);
                threads.push(scope.spawn(move || -> io::Result<()> {
                    for piece in take {
                        step(&piece[..])?;
                        let _ = pass.send(piece);
                    }
                    Ok(())
                }));
            }
            let mut fresh = (0..pieces_max).map(|_| new_piece(piece_bytes));
            for _ in 0..size.div_ceil(piece_bytes as u64) {
                let free = used.try_recv().ok().or_else(|| fresh.next()).or_else(|| used.recv().ok());
                let Some(piece) = free else { break };
                if give.send(next(piece)?).is_err() {
                    break;
                }
            }
            drop(give);
            threads.into_iter().try_for_each(joined).map_err(CopyError::Write)
        })?;
    }
    if from.read(&mut [0]).map_err(CopyError::Read)? == 0 { Ok(()) } else { Err(CopyError::Length) }
}

/// Memory for a piece. That for direct writes has to be aligned to the blocks of the disk. In huge pages it is
/// also contiguous, so the disk gets a few large segments instead of a thousand small ones.
pub(crate) fn new_piece(bytes: usize) -> BytesMut {
    if bytes < HUGE_BYTES {
        return BytesMut::zeroed(bytes);
    }
    let mut piece = BytesMut::zeroed(bytes + HUGE_BYTES);
    piece.advance(HUGE_BYTES - piece.as_ptr().addr() % HUGE_BYTES);
    piece.truncate(bytes);
    // SAFETY: the range belongs to `piece`, and the advice does not change its bytes. Without huge pages the call
    // fails, and the writes are only slower.
    #[cfg(target_os = "linux")]
    unsafe {
        libc::madvise(piece.as_mut_ptr().cast(), bytes, libc::MADV_HUGEPAGE)
    };
    piece
}

/// The result of a thread. Its panic continues on this one.
pub(crate) fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Seek;

    static GO: AtomicBool = AtomicBool::new(false);

    fn content(mut file: File) -> Vec<u8> {
        file.rewind().unwrap();
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn copy_hashes_the_bytes_that_it_writes() {
        let synced = SYNC_AFTER_BYTES as usize + PIECE_BYTES + 7;
        for size in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, synced, synced - 7] {
            let bytes: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
            let (sha256, blake3) = (Sha256(sha2::Sha256::digest(&bytes).into()), BlobId::of(&bytes));
            let to = tempfile::tempfile().unwrap();
            let digests = copy_in(&mut &bytes[..], &to, size as u64, Hashes::Both, &GO).unwrap();
            assert_eq!(digests, Digests { sha256: Some(sha256), blake3 });
            assert!(content(to) == bytes, "{size}");
            let mut back = Vec::<u8>::new();
            assert_eq!(copy_out(&mut &bytes[..], &mut back, size as u64, &GO).unwrap(), sha256);
            assert!(back == bytes, "{size}");
        }
    }

    #[test]
    fn copy_fails_on_wrong_length_and_on_stop() {
        let to = tempfile::tempfile().unwrap();
        for (bytes, size) in
            [(5, 6), (5, 4), (1, 0), (2 * PIECE_BYTES + 1, 2 * PIECE_BYTES), (PIECE_BYTES, 2 * PIECE_BYTES)]
        {
            let copied = copy_in(&mut &vec![7_u8; bytes][..], &to, size as u64, Hashes::Both, &GO);
            assert!(matches!(copied, Err(CopyError::Length)), "{bytes}");
        }
        let stopped = copy_in(&mut io::repeat(0), &to, 1 << 30, Hashes::Both, &AtomicBool::new(true));
        assert!(matches!(stopped, Err(CopyError::Stopped)));
    }

    #[test]
    fn copy_reports_a_failed_write_of_either_thread() {
        let read_only = File::open(tempfile::NamedTempFile::new().unwrap()).unwrap();
        let copied = copy_out(&mut io::repeat(0), &mut &read_only, 1 << 30, &GO);
        assert!(matches!(copied, Err(CopyError::Write(_))));
        let copied = copy_in(&mut io::repeat(0), &read_only, 1 << 30, Hashes::Both, &GO);
        assert!(matches!(copied, Err(CopyError::Write(_))));
    }

    #[test]
    fn large_copy_through_the_cache_writes_every_byte() {
        let bytes: Vec<u8> =
            (0..SYNC_AFTER_BYTES as usize + PIECE_BYTES + 7).map(|n| (n % 251) as u8).collect();
        let to = tempfile::tempfile().unwrap();
        copy_cached(&mut &bytes[..], &to, bytes.len() as u64, &GO, &mut |_| Ok(()), &mut |_| Ok(())).unwrap();
        assert!(content(to) == bytes);
    }
}
