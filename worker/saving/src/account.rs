//! What the user hears about the saves: hints while the task runs, and at its end why a save is in no complete
//! checkpoint.

use crate::machine::Phase;
use crate::rank::Rank;
use crate::turn::Turn;
use crate::{Action, Failure, FailureKind, GuessedSaves, Leftover, ScanReport, Snapshot};
use muster_grading::Weight;
use muster_model::jobs::left_save::PLACE_FOLLOWS;
use muster_model::training::grade::{Doubt, DoubtKind, Grade};
use muster_model::training::last_save::UnsavedCause;
use muster_model::training::results::RankResults;
use muster_model::training::risk::{RiskCause, RiskWarning};
use std::sync::Arc;

/// Maximum number of hints for one attempt.
const HINTS_MAX: usize = 6;

/// Work that no complete checkpoint has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnsavedWork {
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

#[derive(Debug, Clone, Default)]
pub(crate) struct Account {
    /// Why the last commit is no complete checkpoint, and what the ended task has left besides.
    pub unsaved: Option<UnsavedWork>,
    leftover: Option<UnsavedWork>,
    pub cause: Option<UnsavedCause>,
    /// Set if the patience was over: what the last commit has waited for, if there was one.
    lateness: Option<Option<String>>,
    /// What the newest checkpoint lacks, and what the last save does if only the exit code has made it complete.
    lacks: Option<String>,
    gap_at_exit: Option<Doubt>,
    hints: Vec<String>,
    /// The last of them that says why there is no checkpoint.
    obstacle: Option<String>,
    pub guessed: Arc<GuessedSaves>,
}

/// What others can know about the saves of an attempt at any time.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// Its folder is watched, or its program has asked for a commit.
    pub has_saves: bool,
    /// The newest step of the index that is known to be committed.
    pub step: Option<u64>,
    /// When the log has last taken a complete save.
    pub committed_ms: Option<u64>,
    /// The files of a save are being stored.
    pub is_storing: bool,
    /// The size of the save in progress in the watched folder.
    pub bytes: u64,
    /// Why no save is committed.
    pub obstacle: Option<String>,
    /// The folder of the running task changes without a complete checkpoint.
    pub risk: Option<RiskWarning>,
    pub guessed: Arc<GuessedSaves>,
    /// The results of the newest save, and whether their capture has still to end.
    pub results: RankResults,
    pub is_capturing: bool,
    /// Set when the attempt is over.
    pub ending: Option<Ending>,
}

/// What has become of the last save.
#[derive(Debug, Clone, Default)]
pub struct Ending {
    pub is_in_time: bool,
    /// Lines for the log of the task: why the last commit was given up, what the newest checkpoint lacks, and why its
    /// results are not stored.
    pub why_late: Option<String>,
    pub lacks: Option<String>,
    pub unstored_results: Option<String>,
    pub gap_at_exit: Option<Doubt>,
    pub cause: Option<UnsavedCause>,
    unsaved: Option<UnsavedWork>,
    newest_complete: Option<u64>,
    is_shared: bool,
}

impl UnsavedWork {
    #[must_use]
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

    fn has_only_logs(&self) -> bool {
        matches!(self, Self::Doubtful { doubt, .. } if doubt.kind == DoubtKind::NoSave)
    }
}

impl Ending {
    /// The limit or the error that has kept the last save out of a checkpoint.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let is_failure =
            |it: &&UnsavedWork| matches!(it, UnsavedWork::Unreadable(_) | UnsavedWork::Failed { .. });
        self.unsaved.as_ref().filter(is_failure).map(UnsavedWork::line)
    }

    /// What the log of the task should say about its last save. `None` if a complete checkpoint has it. `hint`: what to
    /// do about a grace period that has ended before the task.
    #[must_use]
    pub fn why_not_committed(&self, hint: Option<String>) -> Option<String> {
        let unsaved = self.unsaved.as_ref()?;
        let line = unsaved.line();
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        Some(match (unsaved, self.newest_complete) {
            (UnsavedWork::Nothing(_), _) => line,
            (UnsavedWork::Doubtful { .. }, _) => format!("{line}{hint}"),
            _ if self.is_shared => format!("{line}{hint}; it stays on the shared file system"),
            (_, Some(step)) => format!("{line}{hint}; the newest one is checkpoint {step}{PLACE_FOLLOWS}"),
            (_, None) => format!("{line}{hint}; the task has no checkpoint{PLACE_FOLLOWS}"),
        })
    }
}

impl Account {
    /// Writes a line to the stderr of the running task, once.
    pub fn hint(&mut self, hint: String, turn: &mut Turn) {
        if self.hints.len() < HINTS_MAX && !self.hints.contains(&hint) {
            self.hints.push(hint.clone());
            turn.act(Action::Hint(hint));
        }
    }

    /// Tells the user once why saves are not committed.
    pub fn report_obstacle(&mut self, why: String, turn: &mut Turn) {
        self.obstacle = Some(why.clone());
        self.hint(why, turn);
    }

    /// Records why a snapshot is no checkpoint, and returns that as a line.
    pub fn on_failure(&mut self, snapshot: &Snapshot, failure: &Failure) -> String {
        let has_hint = failure.kind.is_rejection() || failure.kind == FailureKind::TooLarge;
        let why = if has_hint { format!("{failure}; {}", failure.hint) } else { failure.to_string() };
        let unsaved = UnsavedWork::Failed { name: snapshot.save.name.clone(), why };
        let line = unsaved.line();
        // The reason for a save is not replaced by that for its logs.
        if snapshot.weight > Weight::Log {
            self.unsaved = Some(unsaved);
            self.cause = failure.cause();
        }
        line
    }
}

impl Rank {
    pub fn obstacle(&self) -> Option<&String> {
        self.account.obstacle.as_ref().filter(|_| self.steps.saved_ms.is_none())
    }

    pub fn account_for_scan(&mut self, report: ScanReport, turn: &mut Turn) {
        let account = &mut self.account;
        account.unsaved.take_if(|unsaved| matches!(unsaved, UnsavedWork::Unreadable(_)));
        for why in report.obstacles {
            account.report_obstacle(why, turn);
        }
        if let Some(why) = report.unreadable {
            account.report_obstacle(why.clone(), turn);
            account.unsaved = Some(UnsavedWork::Unreadable(why));
            self.scans.view.is_saving = false;
        }
        account.gap_at_exit = report.gap_at_exit;
        // A doubtful checkpoint from before the end may have this state already.
        let is_stored =
            self.queue.is_empty() && matches!(account.unsaved, Some(UnsavedWork::Doubtful { .. }));
        account.leftover = match report.leftover {
            Some(Leftover::Unfinished(_)) if is_stored => None,
            Some(Leftover::Unfinished(work) | Leftover::Nothing(work)) => Some(work),
            None => None,
        };
    }

    /// A running task hears of a doubtful checkpoint or file. At the end, its log gets the reason anyway.
    pub fn account_for_commit(&mut self, snapshot: &Snapshot, step: u64, grade: &Grade, turn: &mut Turn) {
        let doubtful = grade.doubt.clone().map(|doubt| UnsavedWork::Doubtful { step, doubt });
        let hint = match (&doubtful, grade.doubtful_files.first()) {
            (Some(doubtful), _) => (!doubtful.has_only_logs()).then(|| doubtful.line()),
            (None, file) => file.map(|file| {
                format!(
                    "the copy of {file:?} is doubtful: the task is still writing it, or the disk has no space for a \
                     copy, so it may be torn, outdated or missing in the checkpoint"
                )
            }),
        };
        self.account.unsaved = doubtful;
        self.account.cause = None;
        self.account.lacks =
            snapshot.lacks.as_ref().map(|it| format!("checkpoint {step} is not complete: {it}"));
        if let Some(hint) = hint.filter(|_| self.exited().is_none()) {
            self.account.hint(hint, turn);
        }
    }

    /// Tells the user why a snapshot of the watch is no checkpoint.
    pub fn account_for_failure(&mut self, snapshot: &Snapshot, failure: &Failure, turn: &mut Turn) {
        let line = self.account.on_failure(snapshot, failure);
        self.risk.failed_commit = Some(match failure.kind {
            FailureKind::Refused if self.records.has_peers => RiskCause::Unpaired,
            FailureKind::Changed => RiskCause::CopiesFail(snapshot.save.name.clone()),
            _ => RiskCause::CommitFailed(line.clone()),
        });
        // A gang skips a save now and then, and the next one follows a file that has changed.
        if self.end().is_none() && !matches!(failure.kind, FailureKind::Refused | FailureKind::Changed) {
            self.account.report_obstacle(line, turn);
        }
    }

    /// The patience is over. That is no lateness of the save if only its results are left.
    pub fn note_lateness(&mut self, turn: &mut Turn) {
        if self.commits.is_retrying() && self.limits.gone_ms.is_none_or(|gone_ms| gone_ms > turn.now.ms) {
            turn.act(Action::NoteGivenUp);
        }
        if self.has_commits() || !self.results.is_busy() {
            self.account.lateness = Some(self.commits.obstacle().map(|(_, why)| why));
        }
    }

    pub fn summary(&self) -> Summary {
        Summary {
            has_saves: self.records.folder.is_some() || self.requests.has_asked,
            step: self.steps.committed_step(),
            committed_ms: self.steps.committed_ms,
            is_storing: self.commits.is_storing_save(),
            bytes: self.scans.view.bytes,
            obstacle: self.obstacle().cloned(),
            risk: self.risk.warning.clone().filter(|_| self.exited().is_none() && !self.is_abandoned),
            guessed: self.account.guessed.clone(),
            results: self.results.state(self.setup.token),
            is_capturing: self.results.is_capturing(),
            ending: matches!(self.phase, Phase::Over(_)).then(|| self.ending()),
        }
    }

    fn ending(&self) -> Ending {
        let account = &self.account;
        let unsaved = account.unsaved.as_ref().filter(|it| !it.has_only_logs()).or(account.leftover.as_ref());
        let is_cut = matches!(unsaved, Some(UnsavedWork::Doubtful { .. } | UnsavedWork::Incomplete { .. }));
        let why_late = account.lateness.clone().flatten();
        Ending {
            is_in_time: account.lateness.is_none(),
            why_late: why_late.map(|why| format!("the last checkpoint was not committed in time: {why}")),
            lacks: account.lacks.clone(),
            unstored_results: self.why_results_are_unstored(),
            gap_at_exit: account.gap_at_exit.clone(),
            cause: account.cause.or(is_cut.then_some(UnsavedCause::Cut)),
            unsaved: unsaved.cloned(),
            newest_complete: self.steps.complete.or(self.setup.resumed).or(self.steps.committed_step()),
            is_shared: self.has_shared_folder(),
        }
    }
}
