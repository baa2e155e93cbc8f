//! What a worker knows about a save: whether it is complete, and where its step comes from. A grade orders
//! checkpoints, and never decides whether work is stored. The order is in [`super::lineage`].

use crate::time::Stamp;
use muster_format::{Decode, Encode, Read, Reader, Stored, Unreadable, Writer};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of doubtful files that a checkpoint names.
pub const DOUBTFUL_FILES_MAX: usize = 4;

/// The grade of a save, or of a rank's part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Grade {
    /// Set if there is no evidence that the save is complete.
    pub doubt: Option<Doubt>,
    /// Files that were copied while they changed. They do not make the checkpoint doubtful.
    pub doubtful_files: Vec<String>,
    pub step_source: StepSource,
    /// The report adds only what followed the save, such as rows, logs or a removed marker. It has no new work.
    pub is_amendment: bool,
    /// How long the worker has paused the program since its last report, ms.
    pub delay_ms: u64,
    /// Its new files, such as predictions, seem not to be those from which the program resumes. No move follows it.
    pub has_only_side_files: bool,
    /// The report is an amendment with more than logs, such as rows or a database. Since cluster version 6.
    pub amends_work: bool,
    /// The file or folder of the save, as the program has named it. Since cluster version 6.
    pub save_name: String,
}

/// Where the step of a checkpoint comes from. The numbers are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StepSource {
    #[default]
    Unknown = 0,
    /// The name of a save, or `muster checkpoint commit`.
    Program = 1,
    /// The newest step of the metrics, which is only near that of the save.
    Metrics = 2,
    /// The newest step plus one.
    Counter = 3,
}

/// A derived enum is always written, but the checkpoints of 0.4.0 have no source.
impl Encode for StepSource {
    fn put(&self, to: &mut Writer) {
        (*self as u32).put(to);
    }

    fn is_unset(&self) -> bool {
        *self == Self::Unknown
    }
}

impl Decode for StepSource {
    fn take(from: &mut Reader<'_>) -> Read<Self> {
        match u32::take(from)? {
            0 => Ok(Self::Unknown),
            1 => Ok(Self::Program),
            2 => Ok(Self::Metrics),
            3 => Ok(Self::Counter),
            tag => Err(Unreadable::variant("StepSource", tag)),
        }
    }

    fn unset() -> Option<Self> {
        Some(Self::Unknown)
    }
}

/// Why a save may be incomplete. Displayed as a clause that follows "because ". In a manifest, it is JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Doubt {
    pub kind: DoubtKind,
    pub file: String,
}

/// The evidence against a save. The text of [`Doubt`] explains each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
#[serde(rename_all = "snake_case")]
pub enum DoubtKind {
    Open,
    Torn,
    Short,
    Lacks,
    Temporary,
    Unsettled,
    /// The file of the doubt is the pattern of `checkpoint.done`.
    Undeclared,
    DiskFull,
    Ranks,
    NoSave,
    /// The worker saw no process of the running task. Only from cluster version 6 on.
    Unobserved,
}

/// What the log knows about the checkpoints of an attempt, also after they are removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct SaveFacts {
    /// The doubt about the checkpoint that it got, and the source of that step.
    pub restored_doubt: Option<Doubt>,
    pub restored_source: StepSource,
    /// It is certain that the program has read a restored save.
    pub is_opened: bool,
    /// Its metrics have new steps, so the restored save has worked.
    pub has_advanced: bool,
    /// The source of the step that it has committed last.
    pub committed_source: StepSource,
    /// How long its workers have paused the program, ms.
    pub delay_ms: u64,
    /// Since when no rank has a process, if storing went on after that. The ledger bills it until then.
    pub program_ended: Option<Stamp>,
    /// The numbers of its saves went back from the first to the second, although it has read a restored save.
    pub steps_back: Option<(u64, u64)>,
    /// The step of the checkpoint that it did not get, because the results of that one were not stored.
    pub step_without_results: Option<u64>,
}

impl Grade {
    /// Whether the snapshot has only logs and descriptions.
    #[must_use]
    pub fn has_only_logs(&self) -> bool {
        self.doubt.as_ref().is_some_and(|doubt| doubt.kind == DoubtKind::NoSave)
    }

    /// The grade of two ranks. A doubt about a save has priority over the finding that a rank has none.
    #[must_use]
    pub fn with(mut self, other: &Self) -> Self {
        if other.doubt.is_some() && (self.doubt.is_none() || self.has_only_logs()) {
            self.doubt.clone_from(&other.doubt);
        }
        for file in &other.doubtful_files {
            if self.doubtful_files.len() < DOUBTFUL_FILES_MAX && !self.doubtful_files.contains(file) {
                self.doubtful_files.push(file.clone());
            }
        }
        if self.step_source == StepSource::Unknown {
            self.step_source = other.step_source;
        }
        if self.save_name.is_empty() {
            self.save_name.clone_from(&other.save_name);
        }
        self.is_amendment &= other.is_amendment;
        self.has_only_side_files &= other.has_only_side_files;
        self.amends_work |= other.amends_work;
        self.delay_ms = self.delay_ms.max(other.delay_ms);
        self
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = &self.file;
        match self.kind {
            DoubtKind::Open => write!(f, "the task was still writing {file:?}"),
            DoubtKind::Torn => write!(f, "{file:?} lacks its end"),
            DoubtKind::Short => write!(f, "{file:?} has less data than in the last save"),
            DoubtKind::Lacks => write!(f, "it has no new file like {file:?}"),
            DoubtKind::Temporary => write!(f, "{file:?} has not got its final name"),
            DoubtKind::Unsettled => write!(f, "{file:?} was not unchanged for `checkpoint.settle`"),
            DoubtKind::Undeclared => write!(f, "no new file matches `checkpoint.done` ({file:?})"),
            DoubtKind::DiskFull => write!(f, "the disk was full when the task wrote {file:?}"),
            DoubtKind::Ranks => f.write_str("not all ranks have made the same save"),
            DoubtKind::NoSave => {
                write!(f, "the task has written only logs and descriptions, such as {file:?}")
            }
            DoubtKind::Unobserved => {
                write!(f, "the worker could not see whether the task was still writing {file:?}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn doubtful(kind: DoubtKind) -> Grade {
        Grade { doubt: Some(Doubt { kind, file: "a".to_owned() }), ..Grade::default() }
    }

    #[test]
    fn grade_of_a_gang_has_any_doubt_and_the_longest_delay() {
        let files = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let first = Grade {
            doubtful_files: files(&["a", "b", "c"]),
            is_amendment: true,
            delay_ms: 7,
            ..Grade::default()
        };
        let second = Grade {
            doubtful_files: files(&["c", "d", "e"]),
            step_source: StepSource::Metrics,
            delay_ms: 3,
            ..doubtful(DoubtKind::Torn)
        };
        let expected = Grade { doubtful_files: files(&["a", "b", "c", "d"]), delay_ms: 7, ..second.clone() };
        assert_eq!(first.with(&second), expected);
    }

    #[test]
    fn grade_of_a_rank_without_a_save_does_not_hide_a_torn_one() {
        let torn = doubtful(DoubtKind::Torn);
        assert_eq!(doubtful(DoubtKind::NoSave).with(&torn), torn);
        assert_eq!(torn.clone().with(&doubtful(DoubtKind::NoSave)), torn);
    }
}
