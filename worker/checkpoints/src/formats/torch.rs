//! Recognizes incomplete archives of PyTorch. If an exception interrupts `torch.save`, for example
//! because a handler of SIGTERM calls `sys.exit`, the archive is valid but lacks tensors. Its part
//! `data.pkl`, which is written first, refers to all of them.

use super::pickle::{Argument, argument};
use super::{number, read};
use muster_grading::Form;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;

/// The name of the part with the references, and the directory of the tensors next to it.
const REFERENCES: &str = "data.pkl";
const TENSORS: &str = "data/";
/// Larger references contain data too, and are not read, bytes.
const REFERENCES_MAX: u64 = 64 << 20;
/// Size of the fields before the name of a part, in the list and before the part itself.
const LISTED: usize = 46;
const HEADER: u64 = 30;

/// Whether a ZIP archive with this `list` of its parts has all tensors. Unknown if it is not from
/// PyTorch.
pub fn content(file: &File, list: &[u8]) -> io::Result<Form> {
    let parts = parts(list);
    let mut tops = parts.iter().filter_map(|(name, part)| Some((name.strip_suffix(REFERENCES)?, part)));
    // Not `metadata.pkl`.
    let references = tops.find(|(top, _)| top.is_empty() || top.ends_with('/'));
    let Some((top, (at, size))) = references else { return Ok(Form::Unknown) };
    if *size > REFERENCES_MAX {
        return Ok(Form::Unknown);
    }
    let header = read(file, *at, HEADER)?;
    let begin = at + HEADER + number(&header, 26, 2) + number(&header, 28, 2);
    let pickle = read(file, begin, *size)?;
    let Some(tensors) = tensors(&pickle) else { return Ok(Form::Unknown) };
    let is_there = |tensor: &&str| parts.contains_key(&format!("{top}{TENSORS}{tensor}"));
    Ok(if tensors.iter().all(is_there) { Form::Whole } else { Form::Torn })
}

/// The parts of an archive: their names, places and sizes.
fn parts(list: &[u8]) -> BTreeMap<String, (u64, u64)> {
    let (mut parts, mut rest) = (BTreeMap::new(), list);
    while rest.starts_with(b"PK\x01\x02") && rest.len() >= LISTED {
        let length = |at: usize| usize::from(u16::from_le_bytes([rest[at], rest[at + 1]]));
        let (name, others) = (length(28), length(30) + length(32));
        let Some(text) = rest.get(LISTED..LISTED + name) else { break };
        // References that are compressed are not read.
        let size = if length(10) == 0 { number(rest, 24, 4) } else { u64::MAX };
        parts.insert(String::from_utf8_lossy(text).into_owned(), (number(rest, 42, 4), size));
        rest = rest.get(LISTED + name + others..).unwrap_or_default();
    }
    parts
}

/// The names of the tensors to which a pickle refers: each reference is a tuple with the name as
/// its only text of digits. `None` if the pickle has an unknown instruction.
fn tensors(pickle: &[u8]) -> Option<Vec<&str>> {
    let (mut tensors, mut name, mut at) = (Vec::new(), None, 0_usize);
    loop {
        let code = *pickle.get(at)?;
        at += 1;
        // The size of a value can precede it.
        let sized = |bytes: usize| usize::try_from(number(pickle, at, bytes)).ok()?.checked_add(bytes);
        let lines = |count: usize| {
            let mut ends = pickle.iter().enumerate().skip(at).filter(|(_, byte)| **byte == b'\n');
            Some(ends.nth(count - 1)?.0 + 1 - at)
        };
        let length = match code {
            b'.' => return Some(tensors),
            b'(' => {
                name = None;
                0
            }
            b'Q' => {
                tensors.extend(name.take());
                0
            }
            b'X' | 0x8C | 0x8D => {
                let before = match code {
                    b'X' => 4,
                    0x8C => 1,
                    _ => 8,
                };
                let length = sized(before)?;
                let bytes = pickle.get(at + before..at.checked_add(length)?)?;
                let text = std::str::from_utf8(bytes).unwrap_or_default();
                if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
                    name = Some(text);
                }
                length
            }
            code => match argument(code)? {
                Argument::Bytes(length) => length,
                Argument::Sized(before) => sized(before)?,
                Argument::Lines(count) => lines(count)?,
            },
        };
        at = at.checked_add(length)?;
    }
}
