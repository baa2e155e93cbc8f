//! Recognizes files that a program has not finished writing, because a stop interrupted it. Many
//! formats state their own size, or where their parts are. Little is read, whatever the size of the
//! file.

use super::pickle::{self, Extent};
use super::torch;
use super::whole_copy::is_open;
use std::cmp::Ordering;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The end of a ZIP archive: a record of this size, followed by a comment.
const ZIP_END: usize = 22;
const ZIP_COMMENT_MAX: usize = 0xFFFF;
/// Before that, large archives and those of PyTorch have a record with numbers of 64 bits, and a
/// record with its place.
const ZIP64_END: usize = 56;
const ZIP64_PLACE: usize = 20;
/// Larger lists are not read, bytes.
const LIST_MAX: u64 = 64 << 20;
const HDF5: &[u8] = b"\x89HDF\r\n\x1a\n";
/// The number of bytes after which the last field of interest of an HDF5 file has ended.
const HDF5_HEAD: usize = 52;
/// A file that lacks less than this fraction of the usual size may be complete, and also one that
/// lacks only a few bytes, such as a digit in a text.
const LACKS_FRACTION: u64 = 50;
const LACKS_BYTES: u64 = 16;
/// An empty file can have this many blocks of 512 bytes for its attributes.
const EMPTY_BLOCKS_MAX: u64 = 256;

/// What the content of a file says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Whole,
    /// The program has closed the file. If an exception interrupted it, parts can be missing.
    Closed,
    Torn,
    /// The format does not tell, or not completely.
    Unknown,
}

/// What is known about the save that has written a file.
#[derive(Debug, Clone, Copy)]
pub struct Save {
    /// Files that have not changed since then are from an earlier save. If one of them is torn, the
    /// program does not need it, because it went on.
    pub since: SystemTime,
    /// When the task was asked to stop, if it has ended since. A file that had not changed for
    /// `settle` was complete.
    pub stopped: Option<SystemTime>,
    pub settle: Duration,
}

/// Whether the file at `path` is incomplete. `usual`: the size of the last complete file of this
/// kind. Blocks.
pub fn is_torn(path: &Path, usual: Option<u64>, save: Save) -> bool {
    let look = || -> io::Result<bool> {
        let file = File::open(path)?;
        let found = file.metadata()?;
        let modified = found.modified()?;
        // The program is opening the file to overwrite it. On ext4 it is empty at once, but until its blocks
        // are free, it has its old times and no process has it open.
        if found.len() == 0 && found.blocks() > EMPTY_BLOCKS_MAX && usual.is_some_and(|usual| usual > 0) {
            return Ok(true);
        }
        if modified < save.since {
            return Ok(false);
        }
        match (content(path, &file)?, save.stopped, usual) {
            (Content::Torn, ..) => Ok(true),
            // The program was writing the file when it had to stop, did not create it again after
            // that, and wrote less than usual.
            (Content::Closed | Content::Unknown, Some(stopped), Some(usual))
                if modified + save.settle >= stopped =>
            {
                // Some file systems do not know when a file was created.
                let is_older = found.created().unwrap_or(modified) < stopped;
                let least = usual - (usual / LACKS_FRACTION).max(LACKS_BYTES).min(usual);
                Ok(is_older && found.len() < least)
            }
            _ => Ok(false),
        }
    };
    // Errors also occur at the upload, which reports them.
    look().unwrap_or(false)
}

/// Whether the program has finished writing the file at `path`. If its format does not tell that, no
/// process may have it open. Blocks.
pub fn is_closed(path: &Path) -> bool {
    match File::open(path).and_then(|file| content(path, &file)) {
        Ok(Content::Whole | Content::Closed) => true,
        Ok(Content::Unknown) => !is_open(path),
        Ok(Content::Torn) | Err(_) => false,
    }
}

/// Whether the format of the file at `path` shows that the program had written all of it, unless an
/// exception has interrupted it. Blocks.
pub fn has_end(path: &Path) -> bool {
    extent(path, SystemTime::UNIX_EPOCH) == Some(Extent::Whole)
}

/// Whether the ended program had written all of the file at `path`: its format shows that, or it is as large
/// as the last complete file of its kind. An error can interrupt a program that then closes its files, so
/// the end of a ZIP archive or HDF5 file counts only if a signal has `killed` the program. Blocks.
pub fn is_whole(path: &Path, usual: Option<u64>, was_killed: bool) -> bool {
    let look = || -> io::Result<bool> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        let is_usual = usual.is_some_and(|usual| size > 0 && size >= usual - usual / LACKS_FRACTION);
        Ok(match content(path, &file)? {
            Content::Whole => true,
            Content::Torn => false,
            Content::Closed => was_killed || is_usual,
            Content::Unknown => match pickle::extent(&file, size)? {
                Extent::Whole => true,
                Extent::Cut => false,
                Extent::Unknown => is_usual,
            },
        })
    };
    look().unwrap_or(false)
}

/// How much of the file at `path` was written, as far as its format shows it. `None` if it cannot be read,
/// or has not changed `since` then. Blocks.
pub fn extent(path: &Path, since: SystemTime) -> Option<Extent> {
    let look = || -> io::Result<Option<Extent>> {
        let file = File::open(path)?;
        let found = file.metadata()?;
        if found.modified()? < since {
            return Ok(None);
        }
        Ok(Some(match content(path, &file)? {
            Content::Whole | Content::Closed => Extent::Whole,
            Content::Torn => Extent::Cut,
            Content::Unknown => pickle::extent(&file, found.len())?,
        }))
    };
    look().ok().flatten()
}

fn content(path: &Path, file: &File) -> io::Result<Content> {
    let size = file.metadata()?.len();
    let mut head = [0; HDF5_HEAD];
    let length = usize::try_from(size).unwrap_or(usize::MAX).min(HDF5_HEAD);
    file.read_exact_at(&mut head[..length], 0)?;
    if head.starts_with(b"PK\x03\x04") {
        zip(file, size)
    } else if head.starts_with(HDF5) {
        Ok(hdf5(&head, size))
    } else if path.extension().is_some_and(|end| end == "safetensors") && head[8] == b'{' {
        safetensors(file, number(&head, 0, 8), size)
    } else {
        Ok(Content::Unknown)
    }
}

/// A ZIP archive ends with the list of its parts. If an exception interrupts the program, it often
/// writes this list before it ends, and only the archives of PyTorch show what is missing.
fn zip(file: &File, size: u64) -> io::Result<Content> {
    let longest = ZIP_END + ZIP_COMMENT_MAX + ZIP64_END + ZIP64_PLACE;
    let length = usize::try_from(size).unwrap_or(usize::MAX).min(longest);
    let mut tail = vec![0; length];
    let before = size - length as u64;
    file.read_exact_at(&mut tail, before)?;
    let is_end = |at: &usize| tail[*at..].starts_with(b"PK\x05\x06");
    let Some(end) = (0..=length.saturating_sub(ZIP_END)).rev().find(is_end) else {
        return Ok(Content::Torn);
    };
    let large = end.checked_sub(ZIP64_PLACE + ZIP64_END).filter(|at| {
        tail[*at..].starts_with(b"PK\x06\x06") && tail[at + ZIP64_END..].starts_with(b"PK\x06\x07")
    });
    let (end, list_size, list_at) = match large {
        Some(at) => (at, number(&tail, at + 40, 8), number(&tail, at + 48, 8)),
        None => (end, number(&tail, end + 12, 4), number(&tail, end + 16, 4)),
    };
    let found_at = (before + end as u64).checked_sub(list_size);
    match found_at {
        None => Ok(Content::Torn),
        Some(found_at) if found_at < list_at => Ok(Content::Torn),
        // Some files consist of several archives, whose numbers begin in each of them.
        Some(found_at) if found_at > list_at || list_size > LIST_MAX => Ok(Content::Unknown),
        Some(_) => match torch::content(file, &read(file, list_at, list_size)?)? {
            Content::Unknown => Ok(Content::Closed),
            content => Ok(content),
        },
    }
}

/// An HDF5 file begins with its size. A program that has not closed it may not have updated that.
fn hdf5(head: &[u8; HDF5_HEAD], size: u64) -> Content {
    let (number_size, is_open, base) = match head[8] {
        0 => (head[13], head[20] & 1 == 1, 24),
        1 => (head[13], head[20] & 1 == 1, 28),
        2 | 3 => (head[9], head[11] & 1 == 1, 12),
        _ => return Content::Unknown,
    };
    let end = number(head, base + 16, 8);
    let is_usual = number_size == 8 && number(head, base, 8) == 0;
    match end.cmp(&size) {
        _ if !is_usual => Content::Unknown,
        Ordering::Equal if is_open => Content::Unknown,
        Ordering::Equal => Content::Closed,
        Ordering::Less if !is_open => Content::Unknown,
        Ordering::Less | Ordering::Greater => Content::Torn,
    }
}

/// Safetensors begin with the size of a JSON object, which has the place of each tensor after it.
fn safetensors(file: &File, list_size: u64, size: u64) -> io::Result<Content> {
    if list_size > LIST_MAX {
        return Ok(Content::Unknown);
    }
    if size < 8 + list_size {
        return Ok(Content::Torn);
    }
    let list: serde_json::Value = serde_json::from_slice(&read(file, 8, list_size)?).unwrap_or_default();
    let end = |tensor: &serde_json::Value| tensor.get("data_offsets")?.get(1)?.as_u64();
    let ends = list.as_object().map(|tensors| tensors.values().filter_map(end).max().unwrap_or(0));
    let is_whole = ends.is_some_and(|end| size == (8 + list_size).saturating_add(end));
    Ok(if is_whole { Content::Whole } else { Content::Torn })
}

/// Reads a part of a file.
pub fn read(file: &File, at: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(size).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}

/// The number in `size` bytes, which begin with the lowest one. Bytes that do not exist are 0.
pub fn number(bytes: &[u8], at: usize, size: usize) -> u64 {
    let digits = bytes.iter().skip(at).take(size).rev();
    digits.fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ZIP archive with these parts, uncompressed.
    fn archive(parts: &[(&str, &[u8])]) -> Vec<u8> {
        let (mut file, mut list): (Vec<u8>, Vec<u8>) = (Vec::new(), Vec::new());
        for &(name, bytes) in parts {
            let at = u32::try_from(file.len()).unwrap().to_le_bytes();
            let size = u32::try_from(bytes.len()).unwrap().to_le_bytes();
            let length = u8::try_from(name.len()).unwrap();
            file.extend([b"PK\x03\x04".as_slice(), &[0; 14], &size, &size, &[length, 0, 0, 0]].concat());
            file.extend([name.as_bytes(), bytes].concat());
            list.extend(
                [b"PK\x01\x02".as_slice(), &[0; 16], &size, &size, &[length], &[0; 13], &at].concat(),
            );
            list.extend(name.as_bytes());
        }
        let (at, size) = (u32::try_from(file.len()).unwrap(), u32::try_from(list.len()).unwrap());
        let end = [b"PK\x05\x06".as_slice(), &[0; 8], &size.to_le_bytes(), &at.to_le_bytes(), &[0; 2]];
        [file, list, end.concat()].concat()
    }

    /// The content of a file with this name and these bytes.
    fn content_of(name: &str, bytes: &[u8]) -> Content {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        content(&path, &File::open(&path).unwrap()).unwrap()
    }

    #[test]
    fn torn_archive_lacks_its_end_or_tensors() {
        // What `torch.save` writes for two tensors, without their types and sizes.
        let storage = |name: u8| {
            [
                b"(X\x07\0\0\0storageq\0ctorch\nFloatStorage\nq\x01X\x01\0\0\0".as_slice(),
                &[name],
                b"q\x02X\x03\0\0\0cpuq\x03K\x03tq\x04Q",
            ]
            .concat()
        };
        let pickle = [b"\x80\x02".as_slice(), &storage(b'0'), &storage(b'1'), b"."].concat();
        let parts: [(&str, &[u8]); 3] = [("m/data.pkl", &pickle), ("m/data/0", b"one"), ("m/data/1", b"two")];
        let whole = archive(&parts);
        assert_eq!(content_of("m.pt", &whole), Content::Whole);
        assert_eq!(content_of("m.pt", &whole[..whole.len() - 1]), Content::Torn);
        assert_eq!(content_of("m.pt", &archive(&parts[..2])), Content::Torn);
        assert_eq!(content_of("m.npz", &archive(&parts[1..])), Content::Closed, "not from PyTorch");
        let both = [whole.clone(), whole].concat();
        assert_eq!(content_of("0.distcp", &both), Content::Unknown, "each tensor has an archive");
    }

    #[test]
    fn torn_file_has_another_size_than_it_states() {
        let list = br#"{"__metadata__":{"a":"b"},"w":{"dtype":"U8","shape":[4],"data_offsets":[0,4]}}"#;
        let tensors = [(list.len() as u64).to_le_bytes().as_slice(), list, b"1234"].concat();
        for (length, expected) in [(0, Content::Whole), (1, Content::Torn), (9, Content::Torn)] {
            let bytes = &tensors[..tensors.len() - length];
            assert_eq!(content_of("w.safetensors", bytes), expected, "{length} are missing");
        }
        assert_eq!(content_of("w.safetensors", b"some text"), Content::Unknown);
        // The program has closed the file, or still has it open.
        for (is_open, end, expected) in [
            (0, 100, Content::Closed),
            (0, 99, Content::Unknown),
            (0, 101, Content::Torn),
            (1, 100, Content::Unknown),
            (1, 48, Content::Torn),
        ] {
            for version in 0..4 {
                let mut bytes = [HDF5, &[version], &[0; 91]].concat();
                let (number_size, flags, base) =
                    [(13, 20, 24), (13, 20, 28), (9, 11, 12), (9, 11, 12)][usize::from(version)];
                (bytes[number_size], bytes[flags], bytes[base + 16]) = (8, is_open, end);
                assert_eq!(content_of("w.h5", &bytes), expected, "{version} {is_open} {end}");
            }
        }
    }

    #[test]
    fn torn_file_is_empty_and_still_has_its_blocks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let settle = Duration::from_secs(5);
        let save = Save { since: SystemTime::now() + settle, stopped: None, settle };
        let size = 1 << 20;
        assert!(!is_torn(file.path(), Some(size), save), "a program may save an empty file");
        if let Err(error) = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, size) {
            return muster_skip::skip(format!("this file system cannot reserve blocks: {error}"));
        }
        assert!(is_torn(file.path(), Some(size), save));
        assert!(!is_torn(file.path(), Some(0), save), "it is empty in each save");
    }

    #[test]
    fn torn_file_of_another_format_is_shorter_than_usual_after_a_stop() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("w.ckpt");
        std::fs::write(&path, [7_u8; 300]).unwrap();
        let (now, settle) = (SystemTime::now(), Duration::from_secs(5));
        let [before, soon, late] = [now - settle, now + settle / 2, now + settle * 3];
        for (since, stopped, usual, expected) in [
            (before, Some(soon), Some(400), true),
            (before, Some(soon), Some(310), false),
            (before, Some(soon), Some(10), false),
            (before, Some(soon), None, false),
            (before, None, Some(400), false),
            // It was written after the signal, or long before.
            (before, Some(before), Some(400), false),
            (before, Some(late), Some(400), false),
            // The program has saved again since.
            (soon, Some(soon), Some(400), false),
        ] {
            let save = Save { since, stopped, settle };
            assert_eq!(is_torn(&path, usual, save), expected, "{usual:?} {save:?}");
        }
    }
}
