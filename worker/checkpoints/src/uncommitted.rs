//! Tells the user of a task without `checkpoint.watch` that nothing commits its saves. Many users
//! expect that files in `$MUSTER_CHECKPOINT_DIR` survive by themselves.
//!
//! They are not committed automatically, because the program may do that later. Its steps would
//! then be refused, and the next attempt could get files that the program does not regard as
//! complete.

use crate::saver::Saver;
use crate::snapshot::scan::{ms, since_1970};
use muster_grading::names::{FileClass, is_temporary, role_of};
use muster_host::file_clock::FileClock;
use muster_host::running_stderr;
use muster_model::artifacts::tree::times::Modified;
use muster_model::sort::Order;
use muster_saving::Summary;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

/// Minimum and maximum time between two looks at the checkpoint directory of a running task, ms. Within
/// these limits, the time is a quarter of the task's age.
const EVERY_MIN_MS: u64 = 1_000;
const EVERY_MAX_MS: u64 = 10_000;
/// A program that commits its saves has begun to do so this long after the first one, ms, and before it
/// saves again.
const COMMITS_WITHIN_MS: u64 = 10_000;
/// A program that begins a file within this time after another one is still saving, ms.
const PAUSE_MS: i64 = 500;

/// The looks at the checkpoint directory of a running task.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// Boot time (ms) of the next one.
    next: u64,
    /// Boot time (ms) of the first one that has found a save.
    since: Option<u64>,
    /// What the last one has found.
    files: Files,
}

/// Files that may be saves, by path.
type Files = BTreeMap<String, SavedFile>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SavedFile {
    ino: u64,
    size: u64,
    created: Modified,
    modified: Modified,
}

impl Saver {
    /// Looks for saves of the running task that nothing commits, if it is time for that. The log of
    /// the task names them once. `now` and `started` are boot times, ms.
    pub fn look_for_uncommitted(self: &Arc<Self>, now: u64, started: u64) {
        let mut looks = self.looks.lock();
        let commits = self.whose.spec.is_watched() || self.whose.resumed.is_some();
        if commits || now < looks.next || self.summary().has_saves {
            return;
        }
        let pause = (now.saturating_sub(started) / 4).clamp(EVERY_MIN_MS, EVERY_MAX_MS);
        looks.next = now.saturating_add(pause);
        drop(looks);
        let saver = self.clone();
        tokio::task::spawn_blocking(move || {
            if let Some(hint) = saver.uncommitted(now) {
                saver.give(&hint);
            }
        });
    }

    /// The hint about saves, as soon as it is certain that the program does not commit them. Blocks.
    fn uncommitted(&self, now: u64) -> Option<String> {
        let files = saved_in(&self.whose.dir);
        let count = files.len();
        if count == 0 {
            return None;
        }
        let is_certain = {
            let mut looks = self.looks.lock();
            let first = *looks.since.get_or_insert(now);
            let has_next = has_next(&looks.files, &files);
            looks.files = files;
            has_next || now.saturating_sub(first) >= COMMITS_WITHIN_MS
        };
        if !is_certain || self.summary().has_saves || self.whose.has_committed() {
            return None;
        }
        *self.looks.lock() = Looks { next: u64::MAX, ..Looks::default() };
        Some(format!(
            "{} not committed, so no other attempt can use them; set `checkpoint.watch`, or `--checkpoint` \
             of `muster run`, or run `muster checkpoint commit` after each save",
            counted(count, ["is", "are"])
        ))
    }

    /// Writes a hint to the stderr of the running task. Blocks.
    fn give(&self, hint: &str) {
        tracing::info!(token = %self.whose.token, hint, "the saves of a task are not committed");
        if let Err(error) = running_stderr::write(&self.whose.processes, &format!("[muster] {hint}")) {
            tracing::debug!(token = %self.whose.token, %error, "cannot write to the stderr of a running task");
        }
    }

    /// The saves of an ended task that nothing has committed, for its log. `None` if there are
    /// none, or if the program commits by itself.
    pub async fn never_committed(&self) -> Option<String> {
        let commits = |summary: &Summary| summary.has_saves || summary.step.is_some();
        if self.whose.spec.is_watched() || commits(&self.summary()) {
            return None;
        }
        let dir = self.whose.dir.clone();
        let files = muster_proto::tasks::blocking(move || saved_in(&dir).len()).await.unwrap_or_default();
        (files > 0).then(|| {
            format!(
                "{} never committed, so no attempt can continue from them; submit the job with \
                 `checkpoint.watch`, or with `--checkpoint` of `muster run`",
                counted(files, ["was", "were"])
            )
        })
    }
}

/// The files in a checkpoint directory that may be saves. Blocks.
fn saved_in(dir: &Path) -> Files {
    let is_save = |path: &&str| !is_temporary(path) && !FileClass::of(path).only_grows();
    let saved = |entry: walkdir::DirEntry| {
        let found = entry.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let path = entry.path().strip_prefix(dir).ok()?.to_str().filter(is_save)?;
        let modified = since_1970(found.modified().ok()?)?;
        // Some file systems do not know this.
        let created = found.created().ok().and_then(since_1970).unwrap_or(modified);
        Some((path.to_owned(), SavedFile { ino: found.ino(), size: found.len(), created, modified }))
    };
    walkdir::WalkDir::new(dir).min_depth(1).into_iter().flatten().filter_map(saved).collect()
}

/// When a file in a checkpoint directory was last written, ms since 1970. Logs and tables do not count. Blocks.
pub(crate) fn last_write_ms(dir: &Path) -> Option<i64> {
    let written = |entry: walkdir::DirEntry| {
        entry.path().strip_prefix(dir).ok()?.to_str().filter(|path| !FileClass::of(path).only_grows())?;
        let modified =
            since_1970(entry.metadata().ok().filter(std::fs::Metadata::is_file)?.modified().ok()?)?;
        Some(FileClock::like(modified).latest_ms(modified))
    };
    walkdir::WalkDir::new(dir).min_depth(1).into_iter().flatten().filter_map(written).max()
}

fn continues(ended: Modified, begun: Modified) -> bool {
    ms(begun) - FileClock::like(ended).latest_ms(ended) <= PAUSE_MS
}

/// Whether the program has begun its second save. `before`: the files at the last look.
fn has_next(before: &Files, files: &Files) -> bool {
    // 1. It has written a file again, and does not only continue to write it.
    let is_again = |(path, new): (&String, &SavedFile)| {
        before.get(path).is_some_and(|old| {
            let is_rewritten = new.ino != old.ino || new.size <= old.size + old.size / 64;
            is_rewritten && !continues(old.modified, new.modified)
        })
    };
    if files.iter().any(is_again) {
        return true;
    }
    // 2. After a pause, it has created a file whose name differs from an earlier one only in its number.
    let mut all: Vec<(&String, &SavedFile)> = files.iter().collect();
    all.order_by_key(|(_, saved)| saved.created);
    let (mut shapes, mut ended) = (BTreeSet::new(), Modified::default());
    all.into_iter().any(|(path, saved)| {
        let is_next = !continues(ended, saved.created);
        ended = ended.max(saved.modified);
        !shapes.insert(role_of(path)) && is_next
    })
}

/// The begin of a sentence about these files. The verbs are for one and for several.
fn counted(files: usize, [one, several]: [&str; 2]) -> String {
    let (noun, verb) = if files == 1 { ("file", one) } else { ("files", several) };
    format!("{files} {noun} in $MUSTER_CHECKPOINT_DIR {verb}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_test::{Rig, TOKEN, exit};
    use crate::protocol::Commit;
    use crate::sent::Sent;
    use muster_model::jobs::job_spec::CheckpointSpec;

    #[tokio::test]
    async fn uncommitted_saves_are_named_unless_the_program_commits() {
        for commits in [false, true] {
            let top = Arc::new(tempfile::tempdir().unwrap());
            std::fs::create_dir(top.path().join("ckpt")).unwrap();
            let rig = Rig::with(CheckpointSpec::default(), top, Arc::default(), TOKEN, None);
            assert_eq!((rig.saver.uncommitted(0), rig.saver.uncommitted(60_000)), (None, None));
            (1..=7).for_each(|epoch| rig.write(&format!("epoch_{epoch}.pkl"), "weights"));
            if commits {
                let commit = Commit { path: "epoch_7.pkl".into(), step: 7, single: false, timeout: None };
                assert_eq!(rig.saver.commit(commit).await.unwrap().step, 7);
            }
            assert_eq!(rig.saver.uncommitted(70_000), None, "the program may be about to commit them");
            let hint = rig.saver.uncommitted(80_000);
            assert!(rig.saver.finish(exit(crate::Manner::Killed)).await.is_in_time);
            let (is_left, begin) = (!commits, "7 files in $MUSTER_CHECKPOINT_DIR");
            assert_eq!(hint.is_some_and(|hint| hint.starts_with(&format!("{begin} are not"))), is_left);
            let end = rig.saver.never_committed().await;
            assert_eq!(end.is_some_and(|end| end.starts_with(&format!("{begin} were never"))), is_left);
        }
    }

    #[tokio::test]
    async fn uncommitted_saves_are_not_named_after_commits_of_an_earlier_agent() {
        let top = Arc::new(tempfile::tempdir().unwrap());
        std::fs::create_dir(top.path().join("ckpt")).unwrap();
        Sent::load(top.path()).commit(7);
        let rig = Rig::with(CheckpointSpec::default(), top, Arc::default(), TOKEN, None);
        rig.write("epoch_7.pkl", "weights");
        assert_eq!((rig.saver.uncommitted(0), rig.saver.uncommitted(60_000)), (None, None));
    }

    #[test]
    fn uncommitted_saves_are_certain_when_the_next_one_begins() {
        // The name, the inode, the size, and when the file was created and modified, in ms.
        type File = (&'static str, u64, u64, i64, i64);
        let time = |ms: i64| (ms / 1_000, u32::try_from(ms % 1_000).unwrap() * 1_000_000);
        let files = |all: &[File]| -> Files {
            let saved = |(name, ino, size, created, modified): &File| {
                let saved =
                    SavedFile { ino: *ino, size: *size, created: time(*created), modified: time(*modified) };
                ((*name).to_owned(), saved)
            };
            all.iter().map(saved).collect()
        };
        let last: File = ("last.pkl", 1, 900, 1_000, 1_100);
        let cases: [(&[File], &[File], bool); 8] = [
            (&[last], &[last], false),
            // It is still being written, or again, in place or under a new name.
            (&[last], &[("last.pkl", 1, 9_000, 1_000, 4_000)], false),
            (&[last], &[("last.pkl", 1, 905, 1_000, 4_000)], true),
            (&[last], &[("last.pkl", 2, 9_000, 4_000, 4_100)], true),
            (&[], &[("epoch_1.pkl", 1, 9, 1_000, 1_100), ("epoch_2.pkl", 2, 9, 4_000, 4_100)], true),
            // Parts of one save follow each other.
            (&[], &[("part-1.bin", 1, 9, 1_000, 9_000), ("part-2.bin", 2, 9, 9_010, 17_000)], false),
            (&[], &[("part-1.bin", 1, 9, 1_000, 9_000), ("part-2.bin", 2, 9, 10_000, 17_000)], false),
            (&[], &[("model.pt", 1, 9, 1_000, 1_100), ("optimizer.pt", 2, 9, 4_000, 4_100)], false),
        ];
        for (before, now, expected) in cases {
            assert_eq!(has_next(&files(before), &files(now)), expected, "{before:?} {now:?}");
        }
    }

    #[test]
    fn uncommitted_files_are_counted_without_logs() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("runs")).unwrap();
        assert!(saved_in(top.path()).is_empty());
        for name in
            ["epoch_1.pkl", "epoch_2.pkl", "epoch_3.pkl.tmp", "train.log", "runs/events.out.tfevents.1"]
        {
            std::fs::write(top.path().join(name), "x").unwrap();
        }
        let text = counted(saved_in(top.path()).len(), ["was", "were"]);
        assert_eq!(text, "2 files in $MUSTER_CHECKPOINT_DIR were");
        assert_eq!(counted(1, ["was", "were"]), "1 file in $MUSTER_CHECKPOINT_DIR was");
    }
}
