//! Recognizes whole pickles, the format of Python objects. A pickle ends with an instruction of its own.
//! Since version 4, it consists of frames and large objects that state their sizes, so little is read.

use super::{number, read};
use std::fs::File;
use std::io;

/// The first instruction, with the version, and the last one.
const BEGIN: u8 = 0x80;
const STOP: u8 = b'.';
/// The size of the instructions that follow.
const FRAME: u8 = 0x95;
/// Size of the parts that are read, bytes, and what an instruction needs of them at most without its
/// data.
const PART: u64 = 64 << 10;
const NEEDED: u64 = 1 << 10;
/// Maximum number of instructions outside of frames. A file with more is not read to its end.
const INSTRUCTIONS_MAX: usize = 1 << 20;

/// What follows the code of an instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Argument {
    /// This number of bytes.
    Bytes(usize),
    /// A size with this number of bytes, and data of that size.
    Sized(usize),
    /// This number of lines.
    Lines(usize),
}

/// The argument of an instruction. `None` if the code is unknown.
pub fn argument(code: u8) -> Option<Argument> {
    Some(match code {
        b'K' | b'h' | b'q' | 0x80 | 0x82 => Argument::Bytes(1),
        b'M' | 0x83 => Argument::Bytes(2),
        b'J' | b'j' | b'r' | 0x84 => Argument::Bytes(4),
        b'G' | 0x95 => Argument::Bytes(8),
        b'U' | b'C' | 0x8A | 0x8C => Argument::Sized(1),
        b'T' | b'B' | b'X' | 0x8B => Argument::Sized(4),
        0x8D | 0x8E | 0x96 => Argument::Sized(8),
        b'I' | b'L' | b'F' | b'S' | b'V' | b'P' | b'g' | b'p' => Argument::Lines(1),
        b'c' | b'i' => Argument::Lines(2),
        b'.' | b'(' | b'0' | b'1' | b'2' | b'N' | b'Q' | b'R' | b'a' | b'b' | b'd' | b'}' | b'e' | b'l'
        | b']' | b'o' | b's' | b't' | b')' | b'u' => Argument::Bytes(0),
        0x81 | 0x85..=0x89 | 0x8F..=0x94 | 0x97 | 0x98 => Argument::Bytes(0),
        _ => return None,
    })
}

/// How much of its content a file has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// It ends within an object, or is empty.
    Cut,
    /// It is in another format, has more than pickles, or too much to read.
    Unknown,
}

/// Whether a file consists of whole pickles.
///
/// # Errors
/// The file cannot be read.
pub fn extent(file: &File, size: u64) -> io::Result<Extent> {
    if size > 0 && read(file, 0, 1)? != [BEGIN] {
        return Ok(Extent::Unknown);
    }
    let mut parts = Parts { file, size, start: 0, bytes: Vec::new() };
    let (mut at, mut is_between) = (0, true);
    for _ in 0..INSTRUCTIONS_MAX {
        if at >= size {
            let is_whole = at == size && size > 0 && is_between;
            return Ok(if is_whole { Extent::Whole } else { Extent::Cut });
        }
        let bytes = parts.rest(at)?;
        let is_last = at + bytes.len() as u64 >= size;
        let (code, rest) = (bytes[0], &bytes[1..]);
        if is_between && code != BEGIN {
            return Ok(Extent::Unknown);
        }
        let length = match argument(code) {
            // The last frame has the last instruction.
            Some(Argument::Bytes(_)) if code == FRAME => {
                let end = at.saturating_add(9).saturating_add(number(rest, 0, 8));
                is_between = end <= size && parts.ends_at(end)?;
                at = end;
                continue;
            }
            Some(Argument::Bytes(length)) => length as u64,
            Some(Argument::Sized(before)) => (before as u64).saturating_add(number(rest, 0, before)),
            Some(Argument::Lines(count)) => {
                let mut ends = rest.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
                let Some((end, _)) = ends.nth(count - 1) else {
                    return Ok(if is_last { Extent::Cut } else { Extent::Unknown });
                };
                end as u64 + 1
            }
            None => return Ok(Extent::Unknown),
        };
        is_between = code == STOP;
        at = at.saturating_add(1).saturating_add(length);
    }
    Ok(Extent::Unknown)
}

/// The part of a file that was read last.
struct Parts<'a> {
    file: &'a File,
    size: u64,
    start: u64,
    bytes: Vec<u8>,
}

impl Parts<'_> {
    /// The bytes from `at`, which is inside the file: enough for an instruction without its data.
    fn rest(&mut self, at: u64) -> io::Result<&[u8]> {
        let end = self.start + self.bytes.len() as u64;
        if at < self.start || at >= end || (end < self.size && end - at < NEEDED) {
            self.bytes = read(self.file, at, PART.min(self.size - at))?;
            self.start = at;
        }
        Ok(&self.bytes[usize::try_from(at - self.start).map_err(io::Error::other)?..])
    }

    /// Whether a pickle ends before `end`, where the file ends or another pickle begins.
    fn ends_at(&self, end: u64) -> io::Result<bool> {
        let around = read(self.file, end - 1, 2_u64.min(self.size - end + 1))?;
        Ok(around[0] == STOP && around.get(1).is_none_or(|next| *next == BEGIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent_of(bytes: &[u8]) -> Extent {
        let mut file = tempfile::tempfile().unwrap();
        io::Write::write_all(&mut file, bytes).unwrap();
        extent(&file, bytes.len() as u64).unwrap()
    }

    /// What `pickle.dumps({"epoch": 13})` writes in versions 2 and 4.
    const OLD: &[u8] = b"\x80\x02}q\0X\x05\0\0\0epochq\x01K\rs.";
    const NEW: &[u8] = b"\x80\x04\x95\x0e\0\0\0\0\0\0\0}\x94\x8c\x05epoch\x94K\rs.";

    #[test]
    fn pickle_is_whole_only_with_its_last_byte() {
        // An object of 64 KiB is outside of the frames.
        let large = [
            b"\x80\x04\x95\x04\0\0\0\0\0\0\0}\x94K\x01B\0\0\x01\0".as_slice(),
            &[b'.'; 1 << 16],
            b"\x95\x04\0\0\0\0\0\0\0\x94sN.",
        ]
        .concat();
        let global = b"\x80\x02cnumpy.core.multiarray\n_reconstruct\nq\0.".to_vec();
        for pickle in [OLD.to_vec(), NEW.to_vec(), large, global] {
            assert_eq!(extent_of(&pickle), Extent::Whole, "{:?}", &pickle[..20]);
            let both = [pickle.clone(), pickle.clone()].concat();
            assert_eq!(extent_of(&both), Extent::Whole, "two objects in one file");
            for missing in [1, 2, 5, pickle.len() - 3, pickle.len()] {
                let cut = &pickle[..pickle.len() - missing];
                assert_eq!(extent_of(cut), Extent::Cut, "{missing} of {}", pickle.len());
            }
        }
        assert_eq!(extent_of(b"epoch 13"), Extent::Unknown);
        assert_eq!(extent_of(&[NEW, b"more"].concat()), Extent::Unknown, "joblib adds arrays");
    }
}
