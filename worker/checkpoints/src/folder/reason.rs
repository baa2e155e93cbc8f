//! What the log of a task says about a save that is doubtful or not committed.

use super::numbering::NewestCommit;
use super::watcher::Watcher;
use crate::GraceOver;
use crate::saver::Saver;
use muster_grading::names::is_temporary;
use muster_grading::{CandidateKind, Scope};
use muster_model::jobs::left_save::PLACE_FOLLOWS;
use muster_model::training::grade::{Doubt, DoubtKind, Grade};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Work that no complete checkpoint has.
#[derive(Debug, Clone)]
pub(super) enum UnsavedWork {
    Doubtful {
        step: u64,
        doubt: Doubt,
    },
    /// A snapshot was not committed.
    Failed {
        name: String,
        why: String,
    },
    /// The task has left something that is no snapshot.
    Incomplete {
        name: String,
        why: String,
    },
    /// The folder cannot be read.
    Unreadable(String),
    /// The task has made no save.
    Nothing(String),
}

impl UnsavedWork {
    pub fn line(&self) -> String {
        match self {
            Self::Doubtful { step, doubt } => format!("checkpoint {step} is doubtful, because {doubt}"),
            Self::Failed { name, why } | Self::Incomplete { name, why } => {
                format!("{} was not committed: {why}", name.escape_debug())
            }
            Self::Unreadable(why) => why.clone(),
            Self::Nothing(why) => format!("no checkpoint was committed: {why}"),
        }
    }
}

impl Saver {
    /// Tells a running task about a doubtful checkpoint or file. At the end, its log gets the reason anyway.
    pub(super) async fn tell_doubt(self: &Arc<Self>, step: u64, grade: &Grade) {
        if self.unwatched.is_cancelled() {
            return;
        }
        let hint = match (&grade.doubt, grade.doubtful_files.first()) {
            (Some(doubt), _) if doubt.kind == DoubtKind::NoSave => return,
            (Some(doubt), _) => UnsavedWork::Doubtful { step, doubt: doubt.clone() }.line(),
            (None, Some(file)) => format!(
                "the copy of {file:?} is doubtful: the task is still writing it, or the disk has no space for a \
                 copy, so it may be torn, outdated or missing in the checkpoint"
            ),
            (None, None) => return,
        };
        self.tell_user(Self::hint, hint).await;
    }

    /// Records what the ended task has left, unless a snapshot has it. The commits may replace that. Blocks.
    pub(super) fn note_last_state(&self, watcher: &Watcher) {
        let present = watcher.grader.present(watcher.scanned_ms);
        let has_snapshot = !self.folder.status.lock().queue.is_empty();
        let elsewhere =
            watcher.elsewhere.as_ref().map(|(path, _)| path).filter(|it| self.whose.root.join(it).is_file());
        // An earlier agent may have made the commit.
        let has_commit = self.folder.status.lock().newest.is_some_and(NewestCommit::is_own_save);
        let is_first = watcher.grader.last_save().is_none() && self.saved_at().is_none() && !has_commit;
        let is_own = self.has_asked.load(Ordering::Relaxed);
        let left = match (present.doubt, elsewhere) {
            _ if is_own && (watcher.settings.scope == Scope::Folder || is_first) => return,
            (Some(doubt), _) if present.kind == CandidateKind::Save => {
                let certainty = if doubt.kind == DoubtKind::Unsettled { "may be" } else { "is" };
                UnsavedWork::Incomplete {
                    name: present.save.name,
                    why: format!("it {certainty} incomplete, because {doubt}"),
                }
            }
            (_, Some(path)) => UnsavedWork::Incomplete {
                name: path.strip_prefix("ckpt/").unwrap_or(path).to_owned(),
                why: "the task was still writing it when it was stopped".to_owned(),
            },
            _ if is_first
                && !watcher.grader.habits().has_progress()
                && (self.whose.rank == 0 || watcher.settings.scope != Scope::Folder) =>
            {
                let Some(left) = self.why_none(watcher) else { return };
                self.folder.status.lock().no_save = Some(left);
                return;
            }
            _ => return,
        };
        let mut status = self.folder.status.lock();
        // A doubtful checkpoint from before the end may have this state already.
        let is_stored = !has_snapshot && matches!(status.unsaved, Some(UnsavedWork::Doubtful { .. }));
        if !is_stored {
            status.last_state = Some(left);
        }
    }

    /// Why an attempt has made no save at all.
    fn why_none(&self, watcher: &Watcher) -> Option<UnsavedWork> {
        if let Some(why) = self.misplaced(watcher) {
            return Some(UnsavedWork::Nothing(why));
        }
        if let Some(name) = watcher.listing.others.keys().find(|path| is_temporary(path)) {
            let why = "the task ended before it renamed the file".to_owned();
            return Some(UnsavedWork::Incomplete { name: name.clone(), why });
        }
        let why = match (self.whose.spec.dir.as_deref(), self.whose.resumed) {
            (None, Some(step)) if self.stopped.lock().is_some() => {
                format!(
                    "the task was stopped before its first save after it had resumed from checkpoint {step}"
                )
            }
            // A resumed program may only have had little left to do.
            (_, Some(_)) => return None,
            (None, None) => "the task has saved nothing in $MUSTER_CHECKPOINT_DIR".to_owned(),
            (Some(dir), None) => match watcher.written.iter().min() {
                Some(path) => format!(
                    "the task has written only logs and descriptions in {dir:?}, such as {path:?}; if that is a \
                     save, name it in `checkpoint.watch`"
                ),
                None if watcher.listing.scan.top.is_none() => format!(
                    "the task has not created {dir:?}; let the program create it, or set `checkpoint.dir` to the \
                     folder in which it saves"
                ),
                None => format!("the task has saved nothing in {dir:?}"),
            },
        };
        Some(UnsavedWork::Nothing(why))
    }

    /// The limit or the error that has kept the last save of the ended task out of a checkpoint.
    pub fn commit_failure(&self) -> Option<String> {
        match &self.folder.status.lock().unsaved {
            Some(unsaved @ (UnsavedWork::Unreadable(_) | UnsavedWork::Failed { .. })) => Some(unsaved.line()),
            _ => None,
        }
    }

    /// What the log of the ended task should say about its last save. `None` if a complete checkpoint has it.
    /// `grace`: the grace period ended before the task.
    pub fn why_not_committed(&self, grace: Option<GraceOver>) -> Option<String> {
        let status = self.folder.status.lock();
        let has_logs = |unsaved: &&UnsavedWork| matches!(unsaved, UnsavedWork::Doubtful { doubt, .. } if doubt.kind == DoubtKind::NoSave);
        let unsaved = status.unsaved.as_ref().filter(|unsaved| !has_logs(unsaved));
        let unsaved = unsaved.or(status.last_state.as_ref()).or(status.no_save.as_ref())?;
        let line = unsaved.line();
        let hint = grace.map(|grace| format!("; {}", grace.hint())).unwrap_or_default();
        let kept = match status.complete_step.or(self.whose.resumed).or(self.committed_step()) {
            Some(step) => format!("the newest one is checkpoint {step}"),
            None => "the task has no checkpoint".to_owned(),
        };
        Some(match unsaved {
            UnsavedWork::Nothing(_) => line,
            UnsavedWork::Doubtful { .. } => format!("{line}{hint}"),
            _ if status.is_shared => format!("{line}{hint}; it stays on the shared file system"),
            _ => format!("{line}{hint}; {kept}{PLACE_FOLLOWS}"),
        })
    }
}
