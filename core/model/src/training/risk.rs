//! The work that a running attempt would lose, and the warning that its folder changes without a complete
//! checkpoint. Out of scope: when a worker gives that warning (`risk` in `muster_grading`).

use super::grade::{Doubt, DoubtKind};
use super::lineage::{newest_complete, newest_save};
use crate::jobs::attempt::{Attempt, AttemptState};
use crate::jobs::checkpoint::Checkpoint;
use crate::time::{Tick, Wall};
use muster_format::Stored;
use std::fmt;
use std::mem::discriminant;

/// The warning is due when a folder has changed for this long without a complete checkpoint, ms.
pub const WARNING_AFTER_MS: u64 = 60_000;
/// Maximum length of each text of a warning, in characters.
const TEXT_MAX: usize = 500;

/// Why the changes of a folder get into no complete checkpoint. The texts in it are only for display.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum RiskCause {
    Unknown,
    /// The doubt about the present state of the folder.
    Doubt(Doubt),
    /// This file changes all the time.
    NeverRests(String),
    /// This file changes during each copy.
    CopiesFail(String),
    /// No file matches `checkpoint.watch`. The text is a glob for the files that change.
    Unwatched(String),
    /// The program has taken over the commits, and makes none.
    OwnCommits,
    /// The ranks of a gang do not store the same save.
    Unpaired,
    SlowUpload,
    /// With the last error of the store.
    StoreUnreachable(String),
    /// With the error and its next step.
    CommitFailed(String),
    /// With the error.
    Unreadable(String),
}

impl RiskCause {
    /// Whether the worker cannot store what it has found, so that it does not matter when a save ends.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::StoreUnreachable(_) | Self::CommitFailed(_) | Self::Unreadable(_))
    }

    /// Whether `checkpoint.done` may remove it.
    #[must_use]
    pub fn is_about_end_of_save(&self) -> bool {
        matches!(self, Self::Unknown | Self::Doubt(_) | Self::CopiesFail(_))
    }

    /// The next step if no `checkpoint.done` fits. `None` if the cause has it.
    fn next_step(&self) -> Option<&'static str> {
        Some(match self {
            Self::Unknown | Self::Doubt(_) => {
                "let the program write a marker after each save, and name that in `checkpoint.done`"
            }
            Self::NeverRests(_) | Self::CopiesFail(_) => {
                "let the program save a copy now and then, under a temporary name that it then renames"
            }
            Self::OwnCommits => "run `muster checkpoint commit` after each save",
            Self::Unpaired => {
                "let all ranks save at the same step, and put it in the names, as in `step-500`"
            }
            Self::SlowUpload => "save less data, or use a faster store or `checkpoint.local`",
            Self::StoreUnreachable(_) => {
                "the worker keeps trying; check the store, and the worker's link to it"
            }
            Self::Unreadable(_) => "the worker keeps trying; check the folder and its disk",
            Self::Unwatched(_) | Self::CommitFailed(_) => return None,
        })
    }

    fn text_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Unknown | Self::OwnCommits | Self::Unpaired | Self::SlowUpload => None,
            Self::Doubt(Doubt { file: text, .. })
            | Self::NeverRests(text)
            | Self::CopiesFail(text)
            | Self::Unwatched(text)
            | Self::StoreUnreachable(text)
            | Self::CommitFailed(text)
            | Self::Unreadable(text) => Some(text),
        }
    }
}

impl fmt::Display for RiskCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("the worker has not recognized the end of a save"),
            Self::Doubt(doubt) => write!(f, "the newest save is doubtful, because {doubt}"),
            Self::NeverRests(file) => write!(f, "{file:?} never rests"),
            Self::CopiesFail(file) => write!(f, "{file:?} changes while the worker copies it"),
            Self::Unwatched(glob) => {
                write!(f, "no file matches `checkpoint.watch`; set `watch: {}`", YamlText(glob))
            }
            Self::OwnCommits => f.write_str("the program has committed by itself, so the worker does not"),
            Self::Unpaired => f.write_str("the ranks of the gang have not stored the same save"),
            Self::SlowUpload => f.write_str("the upload of a save has not finished"),
            Self::StoreUnreachable(error) => write!(f, "the store cannot be used ({error})"),
            Self::CommitFailed(error) | Self::Unreadable(error) => f.write_str(error),
        }
    }
}

/// A glob as a job file needs it.
struct YamlText<'a>(&'a str);

impl fmt::Display for YamlText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = self.0.starts_with(|c: char| c.is_ascii_alphabetic())
            && self.0.chars().all(|c| c.is_ascii_alphanumeric() || "._-=/*".contains(c));
        if is_plain { f.write_str(self.0) } else { write!(f, "{:?}", self.0) }
    }
}

/// A rank's report that its folder goes on changing without a complete checkpoint. Displayed as the reason and
/// the next step.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct RiskWarning {
    pub rank: u32,
    pub cause: RiskCause,
    /// A value for `checkpoint.done` that fits the files that were seen. `None` if none would help.
    pub done: Option<String>,
}

impl RiskWarning {
    /// The warning without control characters and long texts. It has names that the task has chosen.
    #[must_use]
    pub fn printable(mut self) -> Self {
        if let Some(text) = self.cause.text_mut() {
            *text = text.chars().filter(|c| !c.is_control()).take(TEXT_MAX).collect();
        }
        // A shortened glob would not match.
        self.done.take_if(|done| done.len() > TEXT_MAX || done.contains(char::is_control));
        self
    }

    /// Whether it explains more than `other`. A failure on any rank holds up all; otherwise rank 0 decides.
    fn outranks(&self, other: &Self) -> bool {
        (!self.cause.is_failure(), self.rank) < (!other.cause.is_failure(), other.rank)
    }

    /// Whether the same rank now has another kind of cause, or other advice.
    fn corrects(&self, old: &Self) -> bool {
        self.rank == old.rank
            && (discriminant(&self.cause) != discriminant(&old.cause) || self.done != old.done)
    }
}

impl fmt::Display for RiskWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.rank > 0 {
            write!(f, "on rank {}, ", self.rank)?;
        }
        write!(f, "{}", self.cause)?;
        match (&self.done, self.cause.next_step()) {
            (Some(done), _) => {
                write!(
                    f,
                    "; set `done: {}` in `checkpoint`, as each save ends with that file",
                    YamlText(done)
                )
            }
            (None, Some(step)) => write!(f, "; {step}"),
            (None, None) => Ok(()),
        }
    }
}

/// What has happened since the last commit of a complete checkpoint. Only from cluster version 6 on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct RiskFacts {
    /// When an amendment has last added more than logs.
    pub amended: Tick,
    /// The newest checkpoint has the work up to this time, after an amendment or if it has only renewed side files.
    pub amended_work: Option<Wall>,
    /// The verdict that all views read, and when the log took it.
    pub warning: Option<RiskWarning>,
    pub warned: Tick,
}

impl Attempt {
    /// The time since the state that a resume would take, ms. `None` unless the program runs. `kept` are the
    /// checkpoints of its index.
    ///
    /// It is by the wall clock, because ticks stand still during a failover, while the program works on.
    #[must_use]
    pub fn at_risk_ms(&self, kept: &[Checkpoint], now: Wall) -> Option<u64> {
        if self.state == AttemptState::Starting || self.is_storing() {
            return None;
        }
        // The clocks of two members can differ.
        Some(now.0.saturating_sub(self.safe_until(kept)?.0).max(0).unsigned_abs())
    }

    /// The time of the state that a resume would take. A commit of side files alone leaves it as it was.
    #[must_use]
    pub fn safe_until(&self, kept: &[Checkpoint]) -> Option<Wall> {
        let started = self.started?.wall;
        let noted = self.progress.risk.as_ref().and_then(|facts| facts.amended_work);
        let saved = match newest_save(kept) {
            Some(save) if save.saver() != self.token => None,
            Some(save) if save.grade.has_only_side_files && noted.is_some() => None,
            own => own.map(time_of_save),
        };
        Some(saved.into_iter().chain(noted).fold(started, Wall::max))
    }

    /// The warning that its folder changes without a complete checkpoint, while the program runs.
    #[must_use]
    pub fn risk_warning(&self) -> Option<&RiskWarning> {
        if self.is_storing() {
            return None;
        }
        self.progress.risk.as_ref()?.warning.as_ref()
    }

    /// The time since its start, or since a complete checkpoint has last got more than logs, ms.
    #[must_use]
    pub fn without_advance_ms(&self, kept: &[Checkpoint], now: Tick) -> u64 {
        let Some(started) = self.started else { return 0 };
        let committed = newest_complete(kept).map(|checkpoint| checkpoint.committed.tick);
        let amended = self.progress.risk.as_ref().map(|facts| facts.amended);
        now.since(committed.into_iter().chain(amended).fold(started.tick, Tick::max))
    }

    /// Whether the log should take a rank's warning. Ranks repeat theirs, so a refusal loses nothing.
    #[must_use]
    pub fn takes_risk_warning(&self, new: &RiskWarning, kept: &[Checkpoint], now: Tick) -> bool {
        // A commit can overtake a warning on its way.
        let may_be_outdated = self.without_advance_ms(kept, now) < WARNING_AFTER_MS;
        let has_never_matched = newest_complete(kept).is_none()
            && matches!(new.cause, RiskCause::Doubt(Doubt { kind: DoubtKind::Undeclared, .. }));
        if (may_be_outdated && !has_never_matched) || self.is_storing() {
            return false;
        }
        let Some(RiskFacts { warning: Some(old), warned, .. }) = self.progress.risk.as_deref() else {
            return true;
        };
        // The cause can differ from scan to scan, and must not fill the log.
        new.outranks(old) || (new.corrects(old) && now.since(*warned) >= WARNING_AFTER_MS)
    }
}

/// When the program made the save. One that commits by itself reports no lag, but has waited for the upload.
fn time_of_save(checkpoint: &Checkpoint) -> Wall {
    let before_ms = checkpoint.protection.mark.lag_ms.max(checkpoint.took_ms);
    Wall(checkpoint.committed.wall.0.saturating_sub_unsigned(before_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn risk_warning_names_the_reason_and_one_next_step() {
        let text = |rank, cause, done: Option<&str>| {
            RiskWarning { rank, cause, done: done.map(str::to_owned) }.printable().to_string()
        };
        assert_eq!(
            text(0, RiskCause::Unknown, Some("*/DONE")),
            "the worker has not recognized the end of a save; set `done: \"*/DONE\"` in `checkpoint`, as each \
             save ends with that file"
        );
        assert_eq!(
            text(2, RiskCause::StoreUnreachable("time\u{1b}out".to_owned()), None),
            "on rank 2, the store cannot be used (timeout); the worker keeps trying; check the store, and the worker's link to it"
        );
        assert!(text(0, RiskCause::Unknown, Some("a\nb")).ends_with("name that in `checkpoint.done`"));
    }
}
