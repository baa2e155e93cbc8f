//! Whether a job is strict, and what its checked shell reports.

use crate::jobs::job_spec::JobSpec;
use muster_format::Stored;
use std::fmt;

/// The command at which the text of a strict task has failed.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct FailedLine {
    pub rank: u32,
    /// From 1.
    pub number: u32,
    /// Its beginning, as it is written.
    pub command: String,
}

impl fmt::Display for FailedLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} failed: `{}`", self.number, self.command)
    }
}

impl JobSpec {
    /// Whether the job is strict. All its tasks have the same setting.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.commons.first().is_some_and(|common| common.process.is_strict)
    }
}
