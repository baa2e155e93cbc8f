//! Compares the entries of a file or directory with those of the last look.

use crate::listing::{Entry, Kind, Stamp};
use crate::watch::names::is_text;
use std::collections::BTreeMap;

/// What the entries are, by path.
pub fn kinds(entries: &[Entry]) -> BTreeMap<&str, &Kind> {
    entries.iter().map(|entry| (entry.path.as_str(), &entry.kind)).collect()
}

/// The stamp of a single file.
pub fn stamp(entries: &[Entry]) -> Option<&Stamp> {
    match entries {
        [Entry { kind: Kind::File { stamp, .. }, .. }] => Some(stamp),
        _ => None,
    }
}

/// Whether `entries` has a file, directory or link that `old` does not have. Modes do not count.
pub fn has_new(old: &[Entry], entries: &[Entry]) -> bool {
    let old = kinds(old);
    entries.iter().any(|entry| match (old.get(entry.path.as_str()), &entry.kind) {
        (Some(Kind::Dir { .. }), Kind::Dir { .. }) => false,
        (Some(Kind::File { stamp: old, .. }), Kind::File { stamp, .. }) => old != stamp,
        (Some(Kind::Link { to: old }), Kind::Link { to }) => old != to,
        _ => true,
    })
}

/// The same without texts, unless `entries` has nothing else.
pub fn has_new_data(old: &[Entry], entries: &[Entry]) -> bool {
    let is_data = |entry: &&Entry| !matches!(entry.kind, Kind::Dir { .. }) && !is_text(&entry.path);
    let data: Vec<Entry> = entries.iter().filter(is_data).cloned().collect();
    data.is_empty() || has_new(old, &data)
}

/// Whether `entries` has a file of `old` with new content that is not longer.
pub fn has_rewritten(old: &[Entry], entries: &[Entry]) -> bool {
    let old = kinds(old);
    entries.iter().any(|entry| match (old.get(entry.path.as_str()), &entry.kind) {
        (Some(Kind::File { stamp: old, .. }), Kind::File { stamp, .. }) => {
            old != stamp && stamp.size <= old.size
        }
        _ => false,
    })
}

/// Whether a single file was replaced by another one, and not written again.
pub fn is_replaced(old: &[Entry], entries: &[Entry]) -> bool {
    let inode = |entries: &[Entry]| stamp(entries).map(|stamp| stamp.ino);
    inode(old).is_some() && inode(old) != inode(entries)
}
