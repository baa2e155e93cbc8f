//! Keeps empty sets of directories for later attempts, and removes those that no attempt needs.
//! Out of scope: whether a set is empty (`untouched`).

use super::{Dirs, left};
use crate::shim::protocol::Token;
use muster_model::ids::JobId;
use std::path::PathBuf;

/// Maximum number of empty directory sets that are kept for reuse.
pub(super) const SPARE_MAX: usize = 128;

/// An empty set of directories.
#[derive(Debug)]
pub(super) struct SpareSet {
    pub root: PathBuf,
    /// The job whose sandbox had it. `None` if it has never belonged to another user than the worker's.
    pub job: Option<JobId>,
}

impl SpareSet {
    fn remove(self) {
        if let Err(error) = left::remove(&self.root) {
            tracing::warn!(dir = %self.root.display(), %error, "cannot remove spare directories");
        }
    }
}

impl Dirs {
    /// Replaces [`Dirs::remove`] for an attempt that has left its directories untouched, unless it
    /// returns false. It does not use the file system: the next attempt renames them, or [`Dirs::tidy`].
    #[must_use]
    pub fn reuse(&self, token: Token) -> bool {
        let Ok(mut spare) = self.spare.try_lock() else { return false };
        let has_room = spare.len() < SPARE_MAX;
        if has_room {
            let root = self.root(token);
            let job = self.sandboxed.lock().remove(&root);
            spare.push(SpareSet { root, job });
        }
        has_room
    }

    /// Takes the names of their attempts from the spare sets. Removes those that their job has not needed since
    /// the last call.
    pub(super) fn tidy_spares(&self) {
        let mut spare = self.spare();
        let is_unneeded = |set: &SpareSet| set.job.is_some() && set.root.starts_with(&self.spares);
        let (unneeded, others): (Vec<_>, Vec<_>) = spare.drain(..).partition(is_unneeded);
        *spare = others;
        for set in spare.iter_mut().filter(|set| !set.root.starts_with(&self.spares)) {
            let place = self.next_spare();
            if std::fs::rename(&set.root, &place).is_ok() {
                set.root = place;
            }
        }
        drop(spare);
        unneeded.into_iter().for_each(SpareSet::remove);
    }

    /// Removes the oldest set of another job if there is no room for one of `job`.
    pub(super) fn evict_spare(&self, job: JobId) {
        let mut spare = self.spare();
        let oldest = spare.iter().position(|set| set.job.is_some_and(|other| other != job));
        if let Some(at) = oldest.filter(|_| spare.len() >= SPARE_MAX) {
            let set = spare.remove(at);
            drop(spare);
            set.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::AttemptDirs;
    use super::*;

    #[test]
    fn sandbox_directories_are_reused_only_by_their_job_and_then_removed() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        let is_reused = |dirs: std::io::Result<AttemptDirs>| dirs.unwrap().root.join("mark").exists();
        std::fs::write(all.prepare_sandboxed(1, JobId(7)).unwrap().root.join("mark"), "").unwrap();
        assert!(all.reuse(1));
        assert!(!is_reused(all.prepare(2)));
        assert!(!is_reused(all.prepare_sandboxed(3, JobId(8))));
        all.tidy();
        assert!(is_reused(all.prepare_sandboxed(4, JobId(7))));
        assert!(all.reuse(4));
        all.tidy();
        all.tidy();
        assert!(!all.root(4).exists());
        assert_eq!(std::fs::read_dir(&all.spares).unwrap().count(), 0);
    }

    #[test]
    fn sandbox_directories_of_earlier_jobs_make_room() {
        let top = tempfile::tempdir().unwrap();
        let all = Dirs::open(top.path()).unwrap();
        let last = SPARE_MAX as u64;
        for token in 0..=last {
            all.prepare_sandboxed(token, JobId(token)).unwrap();
            assert_eq!(all.reuse(token), token < last);
        }
        all.remove(last).unwrap();
        assert!(!all.root(0).exists() && all.root(1).exists());
    }
}
