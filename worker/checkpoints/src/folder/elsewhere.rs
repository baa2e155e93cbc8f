//! During a stop, finds a save that the program writes under another name before it gives it one that matches
//! `checkpoint.watch`. Everything here blocks.

use super::watcher::Watcher;
use crate::snapshot::scan::{Node, now_ms};
use muster_grading::Scope;
use muster_grading::names::{FileClass, is_temporary, name_of};
use muster_saving::{FolderView, Moment, ScanOrder};

/// A file that was written outside of the saves this recently is about to be moved there, ms.
const MOVED_WITHIN_MS: i64 = 1_000;
/// A program that has not written to an open file for this long keeps it open for another reason, ms.
const IDLE_MS: i64 = 60_000;

impl Watcher {
    pub(super) fn add_saves_elsewhere(&mut self, order: &ScanOrder, view: &mut FolderView) {
        let is_asked = order.moment == Moment::Running && (order.is_stopping || order.signalled_ms.is_some());
        if !is_asked || self.settings.scope == Scope::Folder {
            return;
        }
        if let Some(path) = self.unfinished_elsewhere() {
            self.elsewhere = Some((path, now_ms()));
        }
        let moving = self.elsewhere.as_ref().filter(|(_, at_ms)| now_ms() - at_ms < MOVED_WITHIN_MS);
        let Some((path, _)) = moving else { return };
        view.is_saving |= order.is_stopping;
        // Any other file in the scratch directory may be a result, which does not extend a grace period.
        view.is_writing_save |=
            order.signalled_ms.is_some() && (is_temporary(path) || !path.starts_with("scratch/"));
    }

    /// A file that does not match `watch` yet, relative to the directory of the attempt. Careful programs write a
    /// save under another name, also in the scratch directory, and rename it when it is complete.
    fn unfinished_elsewhere(&mut self) -> Option<String> {
        let root = self.whose.root.canonicalize().ok()?;
        let dir = self.whose.dir.strip_prefix(&self.whose.root).ok()?.to_str()?;
        let clock = self.clock;
        let age_ms = |node: &Node| now_ms() - clock.latest_ms(node.changed);
        let mut others = self.listing.others.iter();
        let closed = others.find(|(path, node)| is_temporary(path) && age_ms(node) < MOVED_WITHIN_MS);
        let closed = closed.map(|(path, _)| format!("{dir}/{path}"));
        // Logs are open all the time, so a file with an ordinary name counts only if it is newer than the last save.
        let saved_ms = self.grader.last_save().map_or(i64::MIN, |save| save.ended_ms);
        let open = self.writers.open_below(&root).into_iter().find_map(|file| {
            let node = Node::at(&file).filter(|node| age_ms(node) < IDLE_MS)?;
            let path = file.strip_prefix(&root).ok()?.to_str()?;
            let (top, below) = path.split_once('/')?;
            let is_elsewhere = top == "scratch" || (top == dir && self.listing.others.contains_key(below));
            let is_new = FileClass::of(below) == FileClass::Data
                && node.born.is_none_or(|born| clock.latest_ms(born) >= saved_ms);
            (is_elsewhere && (is_new || is_temporary(below) || name_of(below).starts_with('.')))
                .then(|| path.to_owned())
        });
        open.or(closed)
    }
}
