//! What a look tells about the times of a change, compared with the look before.

use super::Look;
use super::entries::{has_rewritten, is_replaced, stamp};
use crate::listing::{Entry, Kind};
use crate::watch::found::Found;
use crate::watch::group;
use muster_model::artifacts::tree::times::Modified;
use std::time::Duration;
use tokio::time::Instant;

/// A file that has become longer by this many bytes since the last look is being saved.
const GROWTH: u64 = 16 << 20;

/// When the program began to write a file. Of a file that is written again in place, only the time
/// of the last look is known.
pub(super) fn begun(
    old: Option<&Look>,
    found: &Found,
    looked: Option<(Instant, Modified)>,
    is_open: bool,
) -> Modified {
    let created = found.file.and_then(|file| file.created);
    let begun = match old {
        // The file may be older than this agent, and may have been written again since.
        None => looked.and(created),
        Some(old) if is_replaced(&old.entries, &found.entries) => created,
        // The program goes on after a pause.
        Some(old) if is_open && (!old.is_file || is_larger(old, found)) => Some(old.begun),
        Some(old) if is_longer(old, found) && looked.is_some_and(|(at, _)| at == old.saved.0) => {
            Some(old.begun)
        }
        Some(_) => looked.map(|(_, wall)| wall),
    };
    begun.map_or(found.modified, |begun| begun.min(found.modified))
}

/// When the oldest file was written that the first look has found. It may be older than its
/// content.
pub(super) fn first_written(found: &Found) -> Option<Modified> {
    let modified = |entry: &Entry| match &entry.kind {
        Kind::File { stamp, .. } => Some(stamp.modified),
        Kind::Dir { .. } | Kind::Link { .. } => None,
    };
    match found.file {
        Some(file) => file.created,
        None => found.entries.iter().filter_map(modified).min(),
    }
}

/// Since when new content has not changed. The watch does not look while another checkpoint is
/// uploaded, so the time of its newest file counts if that is after the last look.
pub(super) fn unchanged_since(
    now: Instant,
    wall: Option<Modified>,
    looked: Option<(Instant, Modified)>,
    modified: Modified,
) -> Instant {
    let is_since = |wall: &Modified| looked.is_some_and(|(_, before)| before < modified) && modified < *wall;
    let ago = wall.filter(is_since).map(|wall| group::between(modified, wall));
    ago.and_then(|ago| now.checked_sub(ago)).unwrap_or(now)
}

/// Whether a single file has become so much longer that it is still being written. A complete one
/// grows little from save to save. A large one grows by a small part from look to look, without a pause.
fn is_longer(old: &Look, found: &Found) -> bool {
    let size = |entries: &[Entry]| stamp(entries).map_or(0, |stamp| stamp.size);
    let before = size(&old.entries);
    let least = if group::continues(old.saved.1, found.modified) { 0 } else { (before / 64).min(GROWTH) };
    size(&found.entries) > before + least
}

/// Whether the program has written into the same file again within `settle`, and does not only continue to
/// write it.
pub(super) fn is_overwritten(old: &Look, found: &Found, settle: Duration) -> bool {
    let (before, at) = (old.saved.1, found.modified);
    let is_again = !group::continues(before, at) || !is_longer(old, found);
    let is_same = old.is_file && !is_replaced(&old.entries, &found.entries);
    is_same && (old.is_overwritten || (is_again && group::between(before, at) <= settle))
}

fn is_larger(old: &Look, found: &Found) -> bool {
    let size = |entries: &[Entry]| stamp(entries).map_or(0, |stamp| stamp.size);
    size(&found.entries) > size(&old.entries)
}

/// Whether the program has written to a file again that was not committed, or to one in a
/// directory, and does not only continue to write it.
pub(super) fn is_again(old: &Look, found: &Found) -> bool {
    let is_rewritten = || {
        if old.is_file { !is_longer(old, found) } else { has_rewritten(&old.entries, &found.entries) }
    };
    !old.is_done && is_rewritten()
}
