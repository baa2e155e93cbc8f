//! What one scan is told, which of its candidates become snapshots, and what it reports.

use crate::{Failure, FolderLayout, RiskCheck, RiskFinding, Snapshot, UnsavedWork};
use muster_grading::pairing::{GangReports, OwnWrites, SaveId};
use muster_grading::{Candidate, CandidateKind, End, Grader, Manner, Scope, Weight};
use muster_model::training::grade::{Doubt, DoubtKind};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    Running,
    /// The last scan. `at_ms`: the wall time of the exit.
    Ended {
        end: End,
        at_ms: i64,
    },
}

/// Why the present state is to become a snapshot, although the grader has not asked for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// The program says that its save is complete.
    Declared,
    /// The gang or a failed commit needs it: only if it is complete, or with any grade.
    Complete,
    Any,
    /// Another rank has new work, and needs a complete part of this one to go with it.
    ForOthers,
}

#[derive(Debug, Clone)]
pub struct ScanOrder {
    pub moment: Moment,
    /// Set if this is no regular scan, and takes one snapshot of the present state.
    pub demand: Option<Demand>,
    pub rank: u32,
    pub folder: FolderLayout,
    /// The program has asked for a commit.
    pub has_asked: bool,
    /// Until which wall time a stop or another rank would wait for a save. `None` if none asks.
    pub awaited_until_ms: Option<i64>,
    pub is_stopping: bool,
    /// The wall time of the signal of a stop.
    pub signalled_ms: Option<i64>,
    pub has_revisions: bool,
    /// It has a checkpoint that a snapshot can replace, and one with a save of its own.
    pub has_checkpoint: bool,
    pub has_own_save: bool,
    /// It has resumed, and has committed no save yet.
    pub is_after_resume: bool,
    /// The step for which the other ranks wait, and for how long they have waited for any, ms.
    pub awaited_step: Option<(u64, u64)>,
    /// No snapshot waits for a commit, or is in one.
    pub is_idle: bool,
    /// The user has been told why there is no checkpoint.
    pub has_obstacle: bool,
    /// Only for rank 0 of a gang that shares its folder.
    pub reports: Option<SharedReports>,
    pub risk: RiskCheck,
}

#[derive(Debug, Clone)]
pub struct SharedReports {
    pub reports: GangReports,
    /// They were read after the last scan.
    pub are_new: bool,
}

/// What becomes of a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Take,
    /// The log cannot use it, so it counts as taken.
    Skip,
    /// A later scan returns it again.
    Postpone,
}

/// What the last scan has found.
#[derive(Debug, Clone, Default)]
pub struct FolderView {
    /// The size of the save in progress.
    pub bytes: u64,
    /// A save has begun that is not complete, and it can be complete by [`ScanOrder::awaited_until_ms`].
    pub has_round: bool,
    pub is_saving: bool,
    /// The signalled program is writing a save.
    pub is_writing_save: bool,
    /// The newest complete save of this attempt, and whether the program has written more for it since its snapshot.
    pub newest_save: Option<SaveId>,
    pub is_save_continued: bool,
    /// The program saves data again and again, and has made at least one save; both also in earlier attempts.
    pub has_recurring_data: bool,
    pub has_saved: bool,
    pub has_new_work: bool,
}

/// What the ended task has left, if no snapshot has it.
#[derive(Debug, Clone)]
pub enum Leftover {
    Unfinished(UnsavedWork),
    /// It has made no save at all.
    Nothing(UnsavedWork),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct ScanCost {
    /// Without the snapshots, which have their own pace.
    pub cpu: Duration,
    pub elapsed: Duration,
    /// A file has just changed, so the next change may follow soon.
    pub is_active: bool,
}

#[derive(Debug, Clone)]
pub enum SnapshotError {
    /// The program has changed the folder meanwhile.
    Changed(Failure),
    Unreadable(Failure),
}

#[derive(Debug, Clone, Default)]
pub struct ScanReport {
    /// The oldest first. A demand gives one, or none if the grade does not meet it.
    pub snapshots: Vec<Arc<Snapshot>>,
    /// Why a demand has failed.
    pub error: Option<SnapshotError>,
    /// Why a regular scan has failed, for the user.
    pub unreadable: Option<String>,
    /// `None` if it has not got that far.
    pub view: Option<FolderView>,
    pub has_changes: bool,
    /// `None` if this rank has nothing to watch, now or later.
    pub cost: Option<ScanCost>,
    /// For how long it has paused the program.
    pub paused_ms: u64,
    /// Set if it has tried a snapshot: the name of the save if that has changed during its copy.
    pub failed_copy: Option<Option<String>>,
    /// Why the saves of the running task are not committed.
    pub obstacles: Vec<String>,
    pub risk: Option<RiskFinding>,
    /// In a shared folder: the files of a rank above 0, and the roles that rank 0 knows to stay open.
    pub own_writes: Option<OwnWrites>,
    pub lasting_roles: Option<BTreeSet<String>>,
    /// Only from the last scan. `gap_at_exit`: what the last save lacks, if only the exit code has made it complete.
    pub leftover: Option<Leftover>,
    pub gap_at_exit: Option<Doubt>,
}

impl ScanOrder {
    /// A program that commits its folder by itself knows best when a save is complete.
    #[must_use]
    pub fn commits_itself(&self, scope: Scope) -> bool {
        self.has_asked && scope == Scope::Folder
    }

    /// `is_copy_of_resumed` compares the files of the candidate with those of `$MUSTER_RESUME_FROM`.
    pub fn use_of(
        &self,
        candidate: &Candidate,
        grader: &Grader,
        is_copy_of_resumed: &dyn Fn() -> bool,
    ) -> Use {
        let scope = grader.scope();
        let has_ended = grader.end().is_some();
        let is_save = candidate.kind == CandidateKind::Save;
        let doubt = candidate.doubt.as_ref().map(|doubt| doubt.kind);
        // A rank above 0 stores its folder when rank 0 asks for it, and only keeps its saves until then.
        let is_follower = self.rank > 0 && scope == Scope::Folder;
        if self.commits_itself(scope) || (is_follower && (!is_save || (doubt.is_some() && !has_ended))) {
            return Use::Postpone;
        }
        if scope != Scope::Folder && self.is_after_resume && is_copy_of_resumed() {
            return Use::Skip;
        }
        let is_wanted = match scope {
            // Nothing is copied there, so only complete saves are of interest.
            _ if self.folder.is_shared => is_save && doubt.is_none(),
            Scope::Matches if doubt == Some(DoubtKind::NoSave) => false,
            Scope::MatchesOfGang => is_save && (doubt.is_none() || has_ended),
            // Logs are not worth the time that the other ranks of a failed gang would wait for them.
            _ if candidate.weight == Weight::Log && self.folder.ranks > 1 => {
                grader.end().is_some_and(|end| end.manner == Manner::Finished) && doubt.is_none()
            }
            _ if candidate.kind == CandidateKind::Amendment && !self.can_revise(candidate) => {
                candidate.weight >= Weight::Rows || (has_ended && grader.last_save().is_some())
            }
            _ => true,
        };
        match candidate.kind {
            _ if is_wanted => Use::Take,
            // It waits for the next save, or for the end.
            CandidateKind::Amendment => Use::Postpone,
            CandidateKind::Save | CandidateKind::Progress => Use::Skip,
        }
    }

    /// Whether a snapshot of this candidate can replace a checkpoint, and so needs no step of its own.
    fn can_revise(&self, candidate: &Candidate) -> bool {
        self.has_revisions && (candidate.save.serial > 0 || self.has_checkpoint)
    }

    /// The view after a scan at this wall time. `newest_save`: that of the last snapshot of a complete save.
    #[must_use]
    pub fn view(&self, grader: &Grader, newest_save: Option<SaveId>, scanned_ms: i64) -> FolderView {
        let is_saving = self.awaited_until_ms.is_some_and(|until_ms| grader.is_saving(scanned_ms, until_ms));
        FolderView {
            bytes: grader.bytes(),
            has_round: grader.has_round(),
            is_saving: is_saving && !self.commits_itself(grader.scope()),
            is_writing_save: self.signalled_ms.is_some_and(|at_ms| grader.is_writing_save(scanned_ms, at_ms)),
            newest_save,
            is_save_continued: grader.is_save_continued(),
            has_recurring_data: grader.habits().has_recurring_data(),
            has_saved: grader.habits().has_save(),
            has_new_work: grader.has_new_work(),
        }
    }
}

impl Demand {
    /// The `present` state as a candidate that meets this demand. `None` if it does not.
    #[must_use]
    pub fn candidate(self, mut present: Candidate) -> Option<Candidate> {
        let is_complete = present.doubt.as_ref().is_none_or(|doubt| doubt.kind == DoubtKind::NoSave);
        match self {
            Self::Declared => {
                present.kind = CandidateKind::Save;
                present.doubt = None;
            }
            Self::Complete | Self::ForOthers if !is_complete => return None,
            Self::Complete | Self::ForOthers | Self::Any => {}
        }
        present.is_urgent = true;
        Some(present)
    }

    /// Gives a snapshot for the other ranks the grade of new work, which is theirs.
    pub fn finish(self, snapshot: &mut Snapshot, wall_ms: i64) {
        if self == Self::ForOthers && snapshot.kind != CandidateKind::Save {
            snapshot.kind = CandidateKind::Progress;
            snapshot.doubt = None;
            snapshot.save.ended_ms = wall_ms;
        }
    }
}
