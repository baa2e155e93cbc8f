//! Tells the user of a running task why it gets no checkpoint: it saves in another place, under names that do not
//! match, or on too few ranks. Everything here blocks.

use super::watcher::Watcher;
use crate::snapshot::held::is_own_directory;
use crate::snapshot::scan::Node;
use muster_grading::names::{FileClass, is_temporary, is_usual_save};
use muster_grading::{PATIENCE, Scope};
use muster_host::file_clock::changed_at;
use muster_model::training::grade::DoubtKind;
use muster_saving::ScanOrder;
use std::path::Path;
use std::time::{Duration, Instant};

/// The time between two searches is a quarter of the task's age, within these limits.
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(30);
/// Maximum number of entries that one search visits in each directory of the attempt.
const ENTRIES_MAX: usize = 20_000;
/// Directories with environments and caches. Hidden ones are skipped too.
const SKIPPED: [&str; 4] = ["__pycache__", "site-packages", "node_modules", "wandb"];
/// Minimum time that a rank has to begin a save which another rank has already stored.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);

/// When to search next.
#[derive(Debug)]
pub(super) struct SearchPace {
    began: Instant,
    next: Instant,
    /// What the last search has found. A program may write a save elsewhere, and move it into the folder.
    found: Option<String>,
    /// One warning is enough, although each save may have a new name.
    has_warned: bool,
}

impl SearchPace {
    pub fn new() -> Self {
        Self { began: Instant::now(), next: Instant::now() + EVERY_MIN, found: None, has_warned: false }
    }
}

/// Whether the checkpoints evidently have the program's saves. Other data in `dir`, such as a vocabulary or samples,
/// does not show that.
fn saves_in_right_place(watcher: &Watcher) -> bool {
    let Some(save) = watcher.grader.last_save().filter(|save| save.has_data) else { return false };
    let is_named_by_user = watcher.settings.watch.is_some() || watcher.settings.done.is_some();
    is_named_by_user || (watcher.grader.habits().has_recurring_data() && is_usual_save(&save.name))
}

impl Watcher {
    /// Why the saves are not committed, if it is time to look for that.
    pub(super) fn obstacles(&mut self, order: &ScanOrder) -> Vec<String> {
        let mut obstacles = Vec::new();
        let pace = &mut self.searches;
        if pace.next > Instant::now() || order.has_asked {
            return obstacles;
        }
        pace.next = Instant::now() + (pace.began.elapsed() / 4).clamp(EVERY_MIN, EVERY_MAX);
        let present = self.grader.present(self.scanned_ms);
        let is_overdue =
            self.scanned_ms - present.save.ended_ms >= self.settings.settle_ms.saturating_mul(PATIENCE);
        if let Some(doubt) = present.doubt.filter(|doubt| {
            doubt.kind == DoubtKind::DiskFull || (is_overdue && doubt.kind == DoubtKind::Undeclared)
        }) {
            let next = if doubt.kind == DoubtKind::DiskFull {
                "free space on the worker"
            } else {
                "name the file that the program writes last"
            };
            obstacles.push(format!("the newest save is doubtful, because {doubt}; {next}"));
        }
        if self.searches.has_warned || saves_in_right_place(self) || self.grader.has_round() {
            return obstacles;
        }
        let found = self.silent_rank(order).or_else(|| self.misplaced());
        let before = std::mem::replace(&mut self.searches.found, found.clone());
        if let Some(why) = found.filter(|_| before.is_some() && !order.has_obstacle && obstacles.is_empty()) {
            self.searches.has_warned = true;
            obstacles.push(why);
        }
        obstacles
    }

    /// Only its own worker can tell a rank that saves nothing from one whose upload is slow.
    fn silent_rank(&self, order: &ScanOrder) -> Option<String> {
        let (step, waited_ms) = order.awaited_step?;
        let is_late = Duration::from_millis(waited_ms)
            >= BEGINS_WITHIN.max(Duration::from_millis(self.whose.spec.settle_ms) * 2);
        let is_empty = self.changed == 0 && self.listing.others.is_empty();
        let rank = self.whose.rank;
        let remedy = if rank == 0 {
            "let each rank save"
        } else {
            "if only rank 0 saves, set `checkpoint.single: true`"
        };
        (self.settings.scope == Scope::MatchesOfGang && is_late && is_empty).then(|| {
            format!(
                "no checkpoint can be committed: step {step} needs a part of each rank, and rank {rank} has saved \
                 nothing; {remedy}"
            )
        })
    }

    /// Says where the task has saved, if no checkpoint gets that.
    pub(super) fn misplaced(&self) -> Option<String> {
        let spec = &self.whose.spec;
        let Some(dir) = spec.dir.as_deref() else {
            let mut others = self.listing.others.keys();
            if let Some(path) = others.find(|path| {
                !is_temporary(path) && matches!(FileClass::of(path), FileClass::Data | FileClass::Text)
            }) {
                return Some(format!(
                    "checkpoint.watch {:?} does not match what the task has saved in $MUSTER_CHECKPOINT_DIR, such as {path}",
                    spec.watch.as_deref().unwrap_or_default()
                ));
            }
            let pattern = self.settings.watch.as_ref().filter(|pattern| !pattern.is_whole())?;
            let path = self.new_file(&self.start_dir(), &|path| {
                pattern.covers(path) && FileClass::of(path) == FileClass::Data
            })?;
            return Some(format!(
                "the task has saved {path} in its working directory; only files in $MUSTER_CHECKPOINT_DIR are committed"
            ));
        };
        if let Some(path) = self
            .new_file(&self.whose.dir, &|path| !is_own_directory(path) && !FileClass::of(path).only_grows())
        {
            return Some(format!(
                "the task has saved {path:?} in $MUSTER_CHECKPOINT_DIR, and only `checkpoint.dir` is committed; let it save in {dir:?}"
            ));
        }
        let path = self.new_file(&self.start_dir(), &is_usual_save).filter(|_| self.whose.rank == 0)?;
        Some(format!(
            "the task has saved {path:?} outside of `checkpoint.dir`, which is {dir:?}, so no later attempt gets it; \
             set `checkpoint.dir` to the folder in which the program saves"
        ))
    }

    fn start_dir(&self) -> std::path::PathBuf {
        muster_host::task_paths::start_of(&self.whose.root)
    }

    /// A file below `top`, outside of the watched folder, that the task has written and that `is_save` selects.
    fn new_file(&self, top: &Path, is_save: &dyn Fn(&str) -> bool) -> Option<String> {
        // The copy of the job's workdir is complete when this file exists.
        let placed = self.whose.root.join("placed").metadata().map_or((0, 0), |it| changed_at(&it));
        // A file from before the last save may be a download, or the original of that save.
        let saved_ms = self.grader.last_save().filter(|save| save.has_data).map_or(0, |save| save.ended_ms);
        // A shipped file has the time of modification of another machine.
        let is_new = |node: &Node| {
            node.modified.min(node.changed) >= placed && self.clock.earliest_ms(node.modified) > saved_ms
        };
        let is_searched = |entry: &walkdir::DirEntry| {
            let name = entry.file_name().to_string_lossy();
            !name.starts_with('.') && !SKIPPED.contains(&&*name) && entry.path() != self.place.path
        };
        self.place.with_rights(|| {
            let entries =
                walkdir::WalkDir::new(top).min_depth(1).into_iter().filter_entry(is_searched).flatten();
            entries.take(ENTRIES_MAX).filter(|entry| entry.file_type().is_file()).find_map(|entry| {
                let path = entry.path().strip_prefix(top).ok()?.to_str().filter(|path| is_save(path))?;
                Node::at(entry.path()).filter(is_new).map(|_| path.to_owned())
            })
        })
    }
}
