//! Copies a file to or from a directory in one pass. Two threads share reading, hashing and writing, so
//! that each has about half of the work.

use crate::digest::{Check, Digests, Hashers};
use crate::limits::{PIECE_BYTES, SYNC_AFTER_BYTES};
use sha2::Digest as _;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{channel, sync_channel};
use std::thread::ScopedJoinHandle;

/// Maximum number of pieces that wait for the second thread.
const AHEAD: usize = 8;

/// Reasons why a copy is incomplete.
#[derive(Debug)]
pub(crate) enum CopyError {
    Read(io::Error),
    Write(io::Error),
    /// The source is shorter or longer than expected.
    Length,
    Stopped,
}

/// What a thread does with each piece. An error is one of a write.
type Step<'a> = &'a mut (dyn FnMut(&[u8]) -> io::Result<()> + Send);

/// Copies `from`, which must have exactly `size` bytes, into the store. Blocks until the copy is complete
/// or `stop` is set. A third thread syncs what is written so far, so the caller's sync has little left.
pub(crate) fn copy_in(
    from: &mut dyn Read,
    mut to: &File,
    size: u64,
    stop: &AtomicBool,
) -> Result<Digests, CopyError> {
    let mut hashers = Hashers::default();
    let Hashers { sha256, blake3 } = &mut hashers;
    std::thread::scope(|scope| {
        let (wake, woken) = sync_channel::<()>(1);
        let sync = move || woken.iter().try_for_each(|()| to.sync_data());
        let syncing = (size > SYNC_AFTER_BYTES).then(|| scope.spawn(sync));
        let mut unsynced = 0;
        let mut write = move |piece: &[u8]| {
            if unsynced >= SYNC_AFTER_BYTES {
                unsynced = 0;
                // If the disk is slower, one sync is already due.
                let _ = wake.try_send(());
            }
            unsynced += piece.len() as u64;
            blake3::Hasher::update(blake3, piece);
            to.write_all(piece)
        };
        let copied = pipe(from, size, stop, &mut write, &mut |piece| {
            sha256.update(piece);
            Ok(())
        });
        // This ends the third thread. Its error counts, because the system reports a failed write once.
        drop(write);
        copied.and(syncing.map_or(Ok(()), joined).map_err(CopyError::Write))
    })?;
    Ok(hashers.finish())
}

/// Copies `from` out of the store, as [`copy_in`], and passes the bytes to `check`. Does not sync.
pub(crate) fn copy_out(
    from: &mut dyn Read,
    mut to: &File,
    size: u64,
    check: &mut Check,
    stop: &AtomicBool,
) -> Result<(), CopyError> {
    let is_slow = matches!(check, Check::Sha256(..));
    let write: Step<'_> = &mut |piece| to.write_all(piece);
    let hash: Step<'_> = &mut |piece| {
        check.update(piece);
        Ok(())
    };
    // The longer step has a thread to itself.
    if is_slow { pipe(from, size, stop, write, hash) } else { pipe(from, size, stop, hash, write) }
}

/// Reads exactly `size` bytes in pieces. Each goes to `first` on this thread, then to `second` on another.
fn pipe(
    from: &mut dyn Read,
    size: u64,
    stop: &AtomicBool,
    first: Step<'_>,
    second: Step<'_>,
) -> Result<(), CopyError> {
    let mut left = size;
    let mut next = |mut piece: Vec<u8>| {
        if stop.load(Ordering::Relaxed) {
            return Err(CopyError::Stopped);
        }
        piece.resize(usize::try_from(left).unwrap_or(PIECE_BYTES).min(PIECE_BYTES), 0);
        from.read_exact(&mut piece).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => CopyError::Length,
            _ => CopyError::Read(error),
        })?;
        left -= piece.len() as u64;
        first(&piece).map_err(CopyError::Write)?;
        Ok(piece)
    };
    if size <= PIECE_BYTES as u64 {
        second(&next(Vec::new())?).map_err(CopyError::Write)?;
    } else {
        std::thread::scope(|scope| {
            let (give, take) = sync_channel::<Vec<u8>>(AHEAD);
            let (give_back, used) = channel();
            let other = scope.spawn(move || {
                for piece in take {
                    second(&piece)?;
                    // The receiver is gone after an error.
                    let _ = give_back.send(piece);
                }
                Ok(())
            });
            for _ in 0..size.div_ceil(PIECE_BYTES as u64) {
                if give.send(next(used.try_recv().unwrap_or_default())?).is_err() {
                    break;
                }
            }
            drop(give);
            joined(other).map_err(CopyError::Write)
        })?;
    }
    if from.read(&mut [0]).map_err(CopyError::Read)? == 0 { Ok(()) } else { Err(CopyError::Length) }
}

/// The result of a thread. Its panic continues on this one.
pub(crate) fn joined(thread: ScopedJoinHandle<'_, io::Result<()>>) -> io::Result<()> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;
    use muster_core::model::blob::BlobId;
    use muster_core::model::checkpoint::Sha256;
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
        for size in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, synced] {
            let bytes: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
            let (sha256, blake3) = (Sha256(sha2::Sha256::digest(&bytes).into()), BlobId::of(&bytes));
            let to = tempfile::tempfile().unwrap();
            assert_eq!(copy_in(&mut &bytes[..], &to, size as u64, &GO).unwrap(), Digests { sha256, blake3 });
            assert!(content(to) == bytes, "{size}");
            for (digest, is_right) in [
                (Digest::Sha256(sha256), true),
                (Digest::Blake3(blake3), true),
                (Digest::Sha256(Sha256(blake3.0)), false),
                (Digest::Blake3(BlobId(sha256.0)), false),
            ] {
                let (to, mut check) = (tempfile::tempfile().unwrap(), Check::new(digest));
                copy_out(&mut &bytes[..], &to, size as u64, &mut check, &GO).unwrap();
                assert!(content(to) == bytes && check.finish("k").is_ok() == is_right, "{size} {digest:?}");
            }
        }
    }

    #[test]
    fn copy_fails_on_wrong_length_and_on_stop() {
        let to = tempfile::tempfile().unwrap();
        for (bytes, size) in
            [(5, 6), (5, 4), (1, 0), (2 * PIECE_BYTES + 1, 2 * PIECE_BYTES), (PIECE_BYTES, 2 * PIECE_BYTES)]
        {
            let copied = copy_in(&mut &vec![7_u8; bytes][..], &to, size as u64, &GO);
            assert!(matches!(copied, Err(CopyError::Length)), "{bytes}");
        }
        let stopped = copy_in(&mut io::repeat(0), &to, 1 << 30, &AtomicBool::new(true));
        assert!(matches!(stopped, Err(CopyError::Stopped)));
    }

    #[test]
    fn copy_reports_a_failed_write_of_either_thread() {
        let read_only = File::open(tempfile::NamedTempFile::new().unwrap()).unwrap();
        for digest in [Digest::Sha256(Sha256::default()), Digest::Blake3(BlobId([0; 32]))] {
            let copied = copy_out(&mut io::repeat(0), &read_only, 1 << 30, &mut Check::new(digest), &GO);
            assert!(matches!(copied, Err(CopyError::Write(_))), "{digest:?}");
        }
    }
}
