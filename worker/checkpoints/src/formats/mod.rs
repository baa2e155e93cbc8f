//! Recognizes files that a program has not finished writing. Many formats state their own size, or where their
//! parts are. Little is read, whatever the size of the file. Everything here blocks.

mod pickle;
mod torch;

use muster_grading::Form;
use pickle::Extent;
use std::cmp::Ordering;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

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
/// An empty file can have this many blocks of 512 bytes for its attributes.
const EMPTY_BLOCKS_MAX: u64 = 256;
/// The first and the last bytes of a JSON file that are searched for its brackets.
const JSON_PIECE: u64 = 256;

/// What the content of the `file` with the name `path` says about itself.
pub fn form(path: &Path, file: &File) -> io::Result<Form> {
    let found = file.metadata()?;
    // The program is opening the file to overwrite it. On ext4 it is empty at once, but until its blocks are
    // free, it has its old times and no process has it open.
    if found.len() == 0 && found.blocks() > EMPTY_BLOCKS_MAX {
        return Ok(Form::Torn);
    }
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    Ok(match (extension, content(path, file)?) {
        // It consists of several archives and other objects.
        ("distcp", _) => Form::Unknown,
        ("json", Form::Unknown) => json(file, found.len())?,
        (_, Form::Unknown) => match pickle::extent(file, found.len())? {
            Extent::Whole => Form::Whole,
            // Other formats only begin with a pickle.
            Extent::Cut if matches!(extension, "pkl" | "pickle") => Form::Torn,
            Extent::Cut | Extent::Unknown => Form::Unknown,
        },
        (_, form) => form,
    })
}

/// Python writes `NaN`, so a parser would refuse whole files.
fn json(file: &File, size: u64) -> io::Result<Form> {
    let piece = size.min(JSON_PIECE);
    let head = read(file, 0, piece)?;
    let tail = read(file, size - piece, piece)?;
    let is_begun = matches!(head.trim_ascii().first(), Some(b'{' | b'['));
    let lacks_end = !matches!(tail.trim_ascii().last(), None | Some(b'}' | b']'));
    Ok(if is_begun && lacks_end { Form::Torn } else { Form::Unknown })
}

fn content(path: &Path, file: &File) -> io::Result<Form> {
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
        Ok(Form::Unknown)
    }
}

/// A ZIP archive ends with the list of its parts. If an exception interrupts the program, it often
/// writes this list before it ends, and only the archives of PyTorch show what is missing.
fn zip(file: &File, size: u64) -> io::Result<Form> {
    let longest = ZIP_END + ZIP_COMMENT_MAX + ZIP64_END + ZIP64_PLACE;
    let length = usize::try_from(size).unwrap_or(usize::MAX).min(longest);
    let mut tail = vec![0; length];
    let before = size - length as u64;
    file.read_exact_at(&mut tail, before)?;
    let is_end = |at: &usize| tail[*at..].starts_with(b"PK\x05\x06");
    let Some(end) = (0..=length.saturating_sub(ZIP_END)).rev().find(is_end) else {
        return Ok(Form::Torn);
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
        None => Ok(Form::Torn),
        Some(found_at) if found_at < list_at => Ok(Form::Torn),
        // Some files consist of several archives, whose numbers begin in each of them.
        Some(found_at) if found_at > list_at || list_size > LIST_MAX => Ok(Form::Unknown),
        Some(_) => match torch::content(file, &read(file, list_at, list_size)?)? {
            Form::Unknown => Ok(Form::Closed),
            content => Ok(content),
        },
    }
}

/// An HDF5 file begins with its size. A program that has not closed it may not have updated that.
fn hdf5(head: &[u8; HDF5_HEAD], size: u64) -> Form {
    let (number_size, is_open, base) = match head[8] {
        0 => (head[13], head[20] & 1 == 1, 24),
        1 => (head[13], head[20] & 1 == 1, 28),
        2 | 3 => (head[9], head[11] & 1 == 1, 12),
        _ => return Form::Unknown,
    };
    let end = number(head, base + 16, 8);
    let is_usual = number_size == 8 && number(head, base, 8) == 0;
    match end.cmp(&size) {
        _ if !is_usual => Form::InPlace,
        Ordering::Equal if is_open => Form::InPlace,
        Ordering::Equal => Form::Closed,
        Ordering::Less if !is_open => Form::InPlace,
        Ordering::Less | Ordering::Greater => Form::Unflushed,
    }
}

/// Safetensors begin with the size of a JSON object, which has the place of each tensor after it.
fn safetensors(file: &File, list_size: u64, size: u64) -> io::Result<Form> {
    if list_size > LIST_MAX {
        return Ok(Form::Unknown);
    }
    if size < 8 + list_size {
        return Ok(Form::Torn);
    }
    let list: serde_json::Value = serde_json::from_slice(&read(file, 8, list_size)?).unwrap_or_default();
    let end = |tensor: &serde_json::Value| tensor.get("data_offsets")?.get(1)?.as_u64();
    let ends = list.as_object().map(|tensors| tensors.values().filter_map(end).max().unwrap_or(0));
    let is_whole = ends.is_some_and(|end| size == (8 + list_size).saturating_add(end));
    Ok(if is_whole { Form::Whole } else { Form::Torn })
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
    fn content_of(name: &str, bytes: &[u8]) -> Form {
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
        assert_eq!(content_of("m.pt", &whole), Form::Whole);
        assert_eq!(content_of("m.pt", &whole[..whole.len() - 1]), Form::Torn);
        assert_eq!(content_of("m.pt", &archive(&parts[..2])), Form::Torn);
        assert_eq!(content_of("m.npz", &archive(&parts[1..])), Form::Closed, "not from PyTorch");
        let both = [whole.clone(), whole].concat();
        assert_eq!(content_of("0.distcp", &both), Form::Unknown, "each tensor has an archive");
    }

    #[test]
    fn torn_file_has_another_size_than_it_states() {
        let list = br#"{"__metadata__":{"a":"b"},"w":{"dtype":"U8","shape":[4],"data_offsets":[0,4]}}"#;
        let tensors = [(list.len() as u64).to_le_bytes().as_slice(), list, b"1234"].concat();
        for (length, expected) in [(0, Form::Whole), (1, Form::Torn), (9, Form::Torn)] {
            let bytes = &tensors[..tensors.len() - length];
            assert_eq!(content_of("w.safetensors", bytes), expected, "{length} are missing");
        }
        assert_eq!(content_of("w.safetensors", b"some text"), Form::Unknown);
        // The program has closed the file, or still has it open.
        for (is_open, end, expected) in [
            (0, 100, Form::Closed),
            (0, 99, Form::InPlace),
            (0, 101, Form::Unflushed),
            (1, 100, Form::InPlace),
            (1, 48, Form::Unflushed),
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
        let file = tempfile::tempfile().unwrap();
        let path = Path::new("w.bin");
        assert_eq!(form(path, &file).unwrap(), Form::Unknown, "a program may save an empty file");
        if let Err(error) = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, 1 << 20) {
            return muster_skip::skip(format!("this file system cannot reserve blocks: {error}"));
        }
        assert_eq!(form(path, &file).unwrap(), Form::Torn);
    }

    #[test]
    fn torn_pickle_or_json_lacks_its_end() {
        // What `pickle.dumps({"epoch": 13})` writes.
        let pickle = b"\x80\x02}q\0X\x05\0\0\0epochq\x01K\rs.".as_slice();
        for (name, bytes, expected) in [
            ("a.pkl", pickle, Form::Whole),
            ("a.pkl", &pickle[..9], Form::Torn),
            ("a.bin", &pickle[..9], Form::Unknown),
            ("a.json", b"{\"loss\": NaN}\n", Form::Unknown),
            ("a.json", b"{\"loss\": ", Form::Torn),
        ] {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(bytes, 0).unwrap();
            assert_eq!(form(Path::new(name), &file).unwrap(), expected, "{name} {bytes:?}");
        }
    }
}
