//! Whether a job is strict, and what its checked shell reports.

use crate::ids::TaskNo;
use crate::jobs::job_spec::JobSpec;
use muster_format::Stored;
use std::collections::BTreeSet;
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

    /// Whether a task publishes an output, or one that reads its outputs publishes or deploys, also through further tasks.
    #[must_use]
    pub fn reaches_publication(&self, no: TaskNo) -> bool {
        self.tasks_reaching_publication().contains(&no)
    }

    /// All tasks for which [`Self::reaches_publication`] holds.
    #[must_use]
    pub fn tasks_reaching_publication(&self) -> BTreeSet<TaskNo> {
        let publishers = (0..).map(TaskNo).zip(&self.tasks).filter(|(_, task)| {
            let common = self.common(task);
            common.deploy.is_some()
                || common.artifacts.as_ref().is_some_and(|artifacts| !artifacts.outputs.is_empty())
        });
        let mut work: Vec<TaskNo> = publishers.map(|(publisher, _)| publisher).collect();
        let mut sources: BTreeSet<TaskNo> = work.iter().copied().collect();
        while let Some(reader) = work.pop() {
            let producers = self.tasks[reader.0 as usize].inputs().iter().map(|input| input.task);
            work.extend(producers.filter(|producer| sources.insert(*producer)));
        }
        sources
    }
}
