//! What an ended task has left that no snapshot has, for its log. Everything here blocks.

use super::watcher::Watcher;
use muster_grading::names::is_temporary;
use muster_grading::{CandidateKind, Scope};
use muster_model::training::grade::DoubtKind;
use muster_saving::{Leftover, ScanOrder, UnsavedWork};

impl Watcher {
    pub(super) fn leftover(&self, order: &ScanOrder) -> Option<Leftover> {
        let present = self.grader.present(self.scanned_ms);
        let elsewhere =
            self.elsewhere.as_ref().map(|(path, _)| path).filter(|it| self.whose.root.join(it).is_file());
        let is_first = self.grader.last_save().is_none() && !order.has_own_save;
        let is_folder = self.settings.scope == Scope::Folder;
        match (present.doubt, elsewhere) {
            _ if order.has_asked && (is_folder || is_first) => None,
            (Some(doubt), _) if present.kind == CandidateKind::Save => {
                let certainty = if doubt.kind == DoubtKind::Unsettled { "may be" } else { "is" };
                let why = format!("it {certainty} incomplete, because {doubt}");
                Some(Leftover::Unfinished(UnsavedWork::Incomplete { name: present.save.name, why }))
            }
            (_, Some(path)) => Some(Leftover::Unfinished(UnsavedWork::Incomplete {
                name: path.strip_prefix("ckpt/").unwrap_or(path).to_owned(),
                why: "the task was still writing it when it was stopped".to_owned(),
            })),
            _ if is_first && !self.grader.habits().has_progress() && (order.rank == 0 || !is_folder) => {
                self.why_none(order).map(Leftover::Nothing)
            }
            _ => None,
        }
    }

    /// Why an attempt has made no save at all.
    fn why_none(&self, order: &ScanOrder) -> Option<UnsavedWork> {
        if let Some(why) = self.misplaced() {
            return Some(UnsavedWork::Nothing(why));
        }
        if let Some(name) = self.listing.others.keys().find(|path| is_temporary(path)) {
            let why = "the task ended before it renamed the file".to_owned();
            return Some(UnsavedWork::Incomplete { name: name.clone(), why });
        }
        let why = match (self.whose.spec.dir.as_deref(), self.whose.resumed) {
            (None, Some(step)) if order.signalled_ms.is_some() => {
                format!(
                    "the task was stopped before its first save after it had resumed from checkpoint {step}"
                )
            }
            // A resumed program may only have had little left to do.
            (_, Some(_)) => return None,
            (None, None) => "the task has saved nothing in $MUSTER_CHECKPOINT_DIR".to_owned(),
            (Some(dir), None) => match self.written.iter().min() {
                Some(path) => format!(
                    "the task has written only logs and descriptions in {dir:?}, such as {path:?}; if that is a \
                     save, name it in `checkpoint.watch`"
                ),
                None if self.listing.scan.top.is_none() => format!(
                    "the task has not created {dir:?}; let the program create it, or set `checkpoint.dir` to the \
                     folder in which it saves"
                ),
                None => format!("the task has saved nothing in {dir:?}"),
            },
        };
        Some(UnsavedWork::Nothing(why))
    }
}
