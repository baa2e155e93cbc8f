//! Collects what is known about the end of a task, before its last save is judged.

use super::seen::End;
use super::torn::is_whole;
use super::{Watch, When};
use crate::saver::{Saver, Whose};
use crate::writing::Writing;
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

impl Saver {
    /// Tells the watch how the task has ended.
    pub(super) fn tell_end(&self, watch: &mut Watch, when: When) {
        let (ended, stopped) = (*self.ended.lock(), *self.stopped.lock());
        watch.end = End {
            signalled: Writing::read(&self.whose.root),
            unseen: ended.filter(|_| watch.is_first),
            is_single: watch.pattern.is_single(),
            was_killed: self.was_killed.load(Ordering::Relaxed),
            whole: BTreeSet::new(),
        };
        let end = &watch.end;
        // Without an agent, only the shim has stopped the task, and nothing stops one that runs out of
        // memory. A file that it was writing at that moment can be torn too.
        let is_cut = when == When::Ended { complete: false } && (end.signalled.is_some() || end.was_killed);
        let last = end.signalled.as_ref().map(|signalled| signalled.at).or(ended);
        watch.stopped = stopped.or_else(|| last.filter(|_| is_cut).map(time_of));
    }
}

impl Watch {
    /// Finds the files of the last save that are whole, as far as their formats and sizes show it.
    pub(super) async fn look_for_ends(&mut self, whose: &Whose) {
        let Some(newest) = self.seen.newest() else { return };
        let (dir, was_killed) = (whose.dir.clone(), self.end.was_killed);
        let files = self.seen.files(&newest).into_iter();
        let files: Vec<(String, Option<u64>)> =
            files.map(|(path, name, _)| (path, self.seen.usual_size(&name))).collect();
        let look = move || -> BTreeSet<String> {
            let whole =
                files.into_iter().filter(|(path, usual)| is_whole(&dir.join(path), *usual, was_killed));
            whole.map(|(path, _)| path).collect()
        };
        self.end.whole = muster_proto::tasks::blocking(look).await.unwrap_or_default();
    }
}

/// The time of a file on the wall clock.
pub fn time_of((seconds, nanos): Modified) -> SystemTime {
    let since = Duration::new(u64::try_from(seconds).unwrap_or(0), nanos);
    UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
}
