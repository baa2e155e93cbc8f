//! The stored form of a tree's hosts. A tree is one log entry, which 100,000 full host names would exceed. So each
//! name has only what differs from the one before it. A compressor would not give equal rows in all releases.

use muster_format::{Decode, Encode, Read, Reader, Unreadable, Writer};
use std::collections::BTreeMap;

/// The leaf of each host, by its name in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostLeaves(pub BTreeMap<String, HostLeaf>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostLeaf {
    /// The name as its file has it, if that has capitals.
    spelling: Option<Box<str>>,
    pub leaf: u32,
}

impl HostLeaf {
    pub fn name<'a>(&'a self, key: &'a str) -> &'a str {
        self.spelling.as_deref().unwrap_or(key)
    }
}

impl HostLeaves {
    /// Returns the earlier leaf of the host.
    pub fn insert(&mut self, name: &str, leaf: u32) -> Option<u32> {
        let key = name.to_ascii_lowercase();
        let spelling = (key != name).then(|| name.into());
        self.0.insert(key, HostLeaf { spelling, leaf }).map(|earlier| earlier.leaf)
    }
}

/// The bytes that a name shares with the previous one at its start, its own bytes, those that it shares at its
/// end, and its leaf. The tags of a struct would add half of the size.
type StoredHost = (u8, Vec<u8>, u8, u32);

fn equal_bytes<'a>(pairs: impl Iterator<Item = (&'a u8, &'a u8)>) -> usize {
    pairs.take(usize::from(u8::MAX)).take_while(|(one, other)| one == other).count()
}

impl Encode for HostLeaves {
    fn put(&self, to: &mut Writer) {
        let mut stored: Vec<StoredHost> = Vec::with_capacity(self.0.len());
        let mut previous: &[u8] = &[];
        for (key, host) in &self.0 {
            let name = host.name(key).as_bytes();
            let start = equal_bytes(name.iter().zip(previous));
            let end = equal_bytes(name[start..].iter().rev().zip(previous.iter().rev()));
            stored.push((start as u8, name[start..name.len() - end].to_vec(), end as u8, host.leaf));
            previous = name;
        }
        stored.put(to);
    }
}

impl Decode for HostLeaves {
    fn take(from: &mut Reader<'_>) -> Read<Self> {
        let mut hosts = Self::default();
        let mut name = String::new();
        for (start, own, end, leaf) in from.value::<Vec<StoredHost>>()? {
            let previous = name.as_bytes();
            if usize::from(start.max(end)) > previous.len() {
                return Err(Unreadable::new("a host shares more bytes than the previous one has"));
            }
            let head = &previous[..usize::from(start)];
            let tail = &previous[previous.len() - usize::from(end)..];
            name = String::from_utf8([head, own.as_slice(), tail].concat()).map_err(Unreadable::new)?;
            hosts.insert(&name, leaf);
        }
        Ok(hosts)
    }
}
