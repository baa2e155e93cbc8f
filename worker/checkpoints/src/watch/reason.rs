//! Why the last save of an attempt is not committed, for the log of its task.

use super::seen::Doubt;
use super::silent_rank::REMEDY;
use super::{Watch, names, resumed};
use crate::listing::Stamp;
use crate::saver::{Saver, Whose};
use muster_model::jobs::attempt::{PEER_GRACE_MS, QUICK_GRACE_MS};
use muster_model::jobs::left_save::PLACE_FOLLOWS;
use muster_model::sort::Order;
use muster_model::values::duration::Millis;
use std::fs::File;
use std::io;
use std::path::Path;

/// A grace period that ended before the task did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GraceOver {
    pub grace_ms: u64,
    /// `checkpoint.grace`. A drain, a notice or the end of another rank can leave less time. All other stops
    /// give the whole of it, or none.
    pub wanted_ms: u64,
    /// A drain or a notice has set a time by which the task must be gone.
    pub has_deadline: bool,
}

impl GraceOver {
    /// The line for a task that committed nothing after the request to stop, and saves on its own.
    #[must_use]
    pub fn without_a_save(self) -> String {
        let then = "committed no checkpoint after the request to stop";
        match self.cut() {
            Some(cut) => format!("the task {then}: {cut}"),
            None => format!(
                "the task {then}, and still ran when its grace period of {} ended; if a save takes longer, set \
                 a longer `checkpoint.grace`",
                Millis(self.grace_ms)
            ),
        }
    }

    /// The end of a sentence about a save that was not finished.
    fn hint(self) -> String {
        self.cut().unwrap_or_else(|| {
            let grace = Millis(self.grace_ms);
            format!("its grace period of {grace} was too short: set a longer `checkpoint.grace`")
        })
    }

    /// How much time the stop has left and why, if it is less than the grace period.
    fn cut(self) -> Option<String> {
        let left = Millis(if self.grace_ms < 1_000 { self.grace_ms } else { self.grace_ms / 1_000 * 1_000 });
        // A rank can also fail long before the deadline of a notice.
        let is_for_peer = !self.has_deadline || [PEER_GRACE_MS, QUICK_GRACE_MS].contains(&self.grace_ms);
        (self.grace_ms < self.wanted_ms).then(|| {
            if is_for_peer {
                format!("another rank of the gang failed or was lost, so this one was stopped within {left}")
            } else {
                format!(
                    "the drain or the notice left it only {left} to save, and `checkpoint.grace` is {}",
                    Millis(self.wanted_ms)
                )
            }
        })
    }
}

/// Why the ranks of a gang cannot commit this file, which the program saves under the same name
/// each time.
pub(super) fn of_unshared(path: &str) -> String {
    format!(
        "{path} was not committed: its name does not tell the ranks of the gang that their files are \
         from the same step; put the step number in the name, as in `step-500.pt`"
    )
}

/// Why nothing is committed although the task has saved this file.
pub(super) fn of_mismatch(pattern: &str, path: &str) -> String {
    format!(
        "checkpoint.watch {pattern:?} does not match what the task has saved in $MUSTER_CHECKPOINT_DIR, such \
         as {path}"
    )
}

/// Why the ranks of a gang cannot commit this file yet.
fn of_first(path: &str) -> String {
    format!(
        "{path} was not committed: a first save does not show yet that the number in its name is a step; \
         a later save with a greater number is committed, and names like `step-1.pt` count from the first \
         save"
    )
}

impl Watch {
    /// What to change if the program saves so often that its files never settle.
    pub(super) fn advice(&self) -> &'static str {
        if self.is_requested {
            "let `checkpoint.every` be longer than a save and `settle` together"
        } else {
            "set a shorter `settle`, or write a new file for each save"
        }
    }

    /// When the program saved last, as RFC 3339 time in UTC.
    fn saved_at(&self) -> Option<String> {
        let newest = self.seen.newest().map(|newest| newest.saved.1);
        let (seconds, nanos) = newest.or_else(|| self.seen.modified().into_values().max())?;
        let at = jiff::Timestamp::new(seconds, i32::try_from(nanos).ok()?).ok()?;
        Some(format!("{at:.3}"))
    }

    /// Why the newest save is not committed. `None` if there is no such save.
    fn why_not(&self, grace: Option<GraceOver>) -> Option<String> {
        let reason = |reason: String| match grace {
            Some(grace) => format!("{reason}; {}", grace.hint()),
            None => reason,
        };
        if let Some(path) = &self.torn {
            return Some(reason(format!(
                "{path} was not committed: it is incomplete, because the task ended while it was being saved"
            )));
        }
        if let Some((path, error)) = &self.failure {
            return Some(format!("{path} was not committed: {error}"));
        }
        let newest = self.seen.newest()?;
        if let Some(path) = self.seen.unshared(&newest).filter(|_| self.is_gang) {
            return Some(if self.seen.may_have_step(&newest) { of_first(path) } else { of_unshared(path) });
        }
        let (path, was_written_again) = self.seen.last_saved(&newest)?;
        let settle = Millis(u64::try_from(self.settle.as_millis()).unwrap_or(u64::MAX));
        let why = match self.seen.doubt(&newest, &self.end) {
            Some(Doubt::Lacks) => reason(match self.seen.lacks(&newest) {
                Some(missing) => format!(
                    "the checkpoint is incomplete, because the task ended before it saved a new file like \
                     {missing}"
                ),
                None => "the task ended before it had saved all files of the checkpoint".to_owned(),
            }),
            Some(Doubt::Open(open)) if open == path => {
                reason("the task was still writing it when it was stopped".to_owned())
            }
            Some(Doubt::Open(open)) => {
                reason(format!("the task was still writing {open} when it was stopped"))
            }
            Some(Doubt::Temporary(name)) => {
                reason(format!("the task ended before it renamed the temporary file {name}"))
            }
            None if self.is_gang => "not all ranks had saved this step when the task ended".to_owned(),
            _ if self.is_being_written(&newest) => {
                reason("the task ended while it was being saved".to_owned())
            }
            _ if self.is_gang && !self.has_committed && self.first_tried.is_some() => {
                format!("not all ranks had saved the same step when the task ended; {REMEDY}")
            }
            _ if was_written_again => format!(
                "it was never unchanged for {settle} (`settle`), and may be incomplete; if the program saves \
                 that often, {}",
                self.advice()
            ),
            _ => reason(format!(
                "it may be incomplete, because the task ended less than {settle} (`settle`) after the last \
                 change"
            )),
        };
        Some(format!("{path} was not committed: {why}"))
    }
}

impl Saver {
    /// Why the last save of the ended attempt is not committed, or why none is although a pattern
    /// is watched. For the log of the task. `None` if there is no such save, or if the reason is
    /// obvious. `grace`: the grace period ended before the task.
    pub async fn why_not_committed(&self, grace: Option<GraceOver>) -> Option<String> {
        if self.whose.spec.dir.is_some() {
            return self.why_folder_is_unsaved(grace.map(GraceOver::hint)).await;
        }
        let pattern = self.whose.pattern()?;
        let newest = self.newest().await;
        let watched = self.watched.lock().await;
        let kept = newest.map_or_else(
            || "the task has no checkpoint".to_owned(),
            |step| format!("the newest one is checkpoint {step}"),
        );
        if let Some(watch) = &*watched
            && let Some(why) = watch.why_not(grace)
            && !self.has_same(watch).await
        {
            let saved = watch.saved_at().map(|at| format!("; it was saved at {at}")).unwrap_or_default();
            return Some(format!("{why}{saved}; {kept}{PLACE_FOLLOWS}"));
        }
        if let Some(path) = watched.as_ref().and_then(|watch| self.cut_save(watch)) {
            let hint = grace.map(|grace| format!("; {}", grace.hint())).unwrap_or_default();
            return Some(format!(
                "{path} was not committed: the task was still writing it when it was stopped{hint}; {kept}"
            ));
        }
        if newest > self.whose.resumed {
            return None;
        }
        let Some(watch) = watched.as_ref() else {
            return Some(format!(
                "no checkpoint was committed: checkpoint.watch {pattern:?} is not a valid glob"
            ));
        };
        // Otherwise, a resumed program may only have had little left to do.
        let is_stopped = grace.is_none() && self.stopped.lock().is_some();
        let early = self.whose.resumed.filter(|_| is_stopped).map(|step| {
            format!(
                "no checkpoint was committed: the task was stopped before its first save after it had \
                 resumed from checkpoint {step}"
            )
        });
        if watch.has_found {
            return early;
        }
        let (dir, root, names) = (self.whose.dir.clone(), self.whose.root.clone(), watch.pattern.clone());
        let looks = move || (saved_in(&dir), misplaced(&root, &names));
        let (saved, misplaced) = muster_proto::tasks::blocking(looks).await.unwrap_or_default();
        let why = match (saved, misplaced) {
            (Some(path), _) if names::is_temporary_inside(&path) => {
                return Some(format!(
                    "{path} was not committed: the task ended before it gave the file its final name; {kept}"
                ));
            }
            (Some(path), _) => of_mismatch(pattern, &path),
            (None, Some(path)) => format!(
                "the task has saved {path} in its working directory; only files in \
                 $MUSTER_CHECKPOINT_DIR are committed"
            ),
            (None, None) if self.whose.resumed.is_some() => return early,
            (None, None) => "the task has saved nothing in $MUSTER_CHECKPOINT_DIR".to_owned(),
        };
        Some(format!("no checkpoint was committed: {why}"))
    }
}

impl Saver {
    /// Whether the newest checkpoint has the same bytes as the last save. Some programs save once more
    /// when they end.
    async fn has_same(&self, watch: &Watch) -> bool {
        let Some(newest) = watch.seen.newest() else { return false };
        let (files, dir) = (watch.seen.files(&newest), self.whose.dir.clone());
        let Some(stored) = self.newest_files().await else { return false };
        let is_same = move |(path, name, _): &(String, String, u64)| -> io::Result<bool> {
            let mut file = File::open(dir.join(path))?;
            let stamp = Stamp::of_file(&file)?;
            let mut known = stored.candidates(name, &stamp);
            Ok(known.any(|known| known.is(&mut file, &stamp).unwrap_or(false)))
        };
        let compare = move || !files.is_empty() && files.iter().all(|file| is_same(file).unwrap_or(false));
        muster_proto::tasks::blocking(compare).await.unwrap_or(false)
    }

    /// The file of a save that the stop interrupted before the program gave it its final name.
    fn cut_save(&self, watch: &Watch) -> Option<String> {
        let Whose { dir, root, .. } = &self.whose;
        // What was open at the signal may also be a log.
        let open = watch.end.signalled.iter().flat_map(|signalled| &signalled.open);
        let open = open.filter(|path| names::is_temporary_inside(path)).map(|path| dir.join(path));
        let unfinished = self.unfinished.lock().clone();
        // A file in the scratch directory that is older than the last save is a log, as that of `tee`.
        let last = watch.seen.modified().into_values().max();
        let is_log = |path: &Path| {
            let created = path.metadata().and_then(|found| found.created()).ok().and_then(names::since_1970);
            !path.starts_with(dir) && created.zip(last).is_some_and(|(created, last)| created < last)
        };
        let mut all = unfinished.filter(|path| !is_log(path)).into_iter().chain(open);
        // The program can have renamed or removed it since.
        all.find_map(|path| {
            let name = match path.strip_prefix(dir) {
                Ok(inside) if watch.pattern.is_watched(inside.to_str()?) => return None,
                Ok(inside) => inside,
                Err(_) => path.strip_prefix(root).ok()?,
            };
            path.is_file().then(|| name.display().to_string())
        })
    }
}

/// A file in the checkpoint directory, if possible one with its final name. Blocks.
pub(super) fn saved_in(dir: &Path) -> Option<String> {
    let mut all: Vec<String> = resumed::names(dir).into_iter().map(|(path, _)| path).collect();
    all.order_by_key(|path| names::is_temporary_inside(path));
    all.into_iter().next()
}

/// A new file that matches the pattern, but is in the working directory. `root`: the directory of
/// the attempt. Blocks.
fn misplaced(root: &Path, pattern: &names::Pattern) -> Option<String> {
    if pattern.is_whole() {
        return None;
    }
    let work = root.join("work");
    // The copy of the job's workdir is complete when this file exists.
    let placed = root.join("placed").metadata().and_then(|placed| placed.modified());
    let since = placed.ok().and_then(names::since_1970).unwrap_or_default();
    let dir = if work.is_dir() { work } else { root.join("scratch") };
    let new = pattern.find(&dir).into_iter().filter(|found| found.modified > since);
    new.max_by_key(|found| found.modified).map(|found| found.path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_grace_period_names_its_cause() {
        for (grace_ms, has_deadline, cause) in [
            (PEER_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (PEER_GRACE_MS, true, "another rank of the gang failed or was lost"),
            (QUICK_GRACE_MS, false, "another rank of the gang failed or was lost"),
            (20_400, true, "the drain or the notice left it only 20s"),
            // A preemption, the end of a time slice, or a cancel.
            (60_000, false, "set a longer `checkpoint.grace`"),
            (60_000, true, "set a longer `checkpoint.grace`"),
        ] {
            let over = GraceOver { grace_ms, wanted_ms: 60_000, has_deadline };
            for line in [over.hint(), over.without_a_save()] {
                assert!(line.contains(cause), "{line}");
            }
        }
    }
}
