//! The actions of a summary as links and buttons. The roles of the user decide which appear.

use crate::actions::Action;
use crate::addresses::{self, Subject};
use crate::visit::{Visit, link};
use muster_api::service::Verb;
use muster_documents::{
    ActionDoc, ActionKind, ActionTarget, JobDoc, OutputDoc, SummaryLineKind, TaskMetricDoc,
};

/// What a page makes of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextStep {
    /// Another page, a section or a download.
    Link { label: String, address: String },
    /// A change, which has a confirmation.
    Change { action: Action, id: String },
    /// No page can do it, so the user gets the command.
    Command { kind: ActionKind, sentence: String },
}

impl NextStep {
    /// Whether a reader would take both for the same step. One command of a kind shows how it is written.
    pub fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Command { kind, .. }, Self::Command { kind: other, .. }) => kind == other,
            _ => self == other,
        }
    }
}

/// What the steps of a summary depend on, apart from its actions.
pub struct StepContext {
    /// The job, task or index of the page.
    pub subject: Subject,
    /// The task of a job that has only one.
    pub only_task: Option<String>,
    /// The tasks that are searches. Their pages have the best trial first.
    pub searches: Vec<String>,
    /// The name of the stored output, if there is only one.
    pub only_output: Option<String>,
    pub may_change: bool,
    pub may_see_gpus: bool,
    /// Whether the page has the reasons for a wait.
    pub has_reasons: bool,
}

fn to(label: impl Into<String>, address: String) -> NextStep {
    NextStep::Link { label: label.into(), address }
}

fn of_rank(what: &str, target: &ActionTarget) -> String {
    target.rank.map_or_else(|| what.to_owned(), |rank| format!("{what} of rank {rank}"))
}

/// The stderr of all ranks as text. A page has that of one rank.
fn errors_of_all_ranks(subject: &Subject) -> String {
    let index = subject.index.map(|index| index.to_string()).unwrap_or_default();
    let attempt = subject.attempt.map(|number| number.to_string()).unwrap_or_default();
    let query =
        [("task", subject.task.as_str()), ("index", &index), ("attempt", &attempt), ("stream", "stderr")];
    link(&format!("v1/jobs/{}/logs", subject.job), &query)
}

impl StepContext {
    pub fn new(
        visit: &Visit,
        job: &JobDoc,
        subject: Subject,
        outputs: &[OutputDoc],
        has_reasons: bool,
    ) -> Self {
        let only_task = match job.tasks.as_slice() {
            [only] if job.tasks_omitted == 0 && only.counts.total == job.counts.total => {
                Some(only.name.clone())
            }
            _ => None,
        };
        Self {
            subject,
            only_task,
            only_output: if let [only] = outputs { Some(only.name.clone()) } else { None },
            searches: job.tasks.iter().filter(|it| it.search.is_some()).map(|it| it.name.clone()).collect(),
            may_change: visit.may_change(job.id, &job.queue),
            may_see_gpus: visit.may("GET /v1/devices/{uuid}"),
            has_reasons,
        }
    }

    /// The task whose page has the output or the checkpoints of `subject`.
    fn task_of(&self, subject: &Subject) -> Option<Subject> {
        if !subject.task.is_empty() {
            return Some(subject.clone());
        }
        if !self.subject.task.is_empty() {
            return Some(self.subject.clone());
        }
        Some(Subject { task: self.only_task.clone()?, ..subject.clone() })
    }

    /// A link to a section of a task's page. Among several tasks, the user chooses one in their table.
    fn in_task(&self, label: &str, subject: &Subject, address: impl Fn(&Subject) -> String) -> NextStep {
        to(label, self.task_of(subject).map_or_else(|| subject.page() + "#tasks", |task| address(&task)))
    }

    /// The step of a line of this kind. `None` if the user may not take it.
    pub fn step(&self, line: SummaryLineKind, action: &ActionDoc) -> Option<NextStep> {
        let target = &action.target;
        let subject = Subject::from(target);
        let name = target.name.as_deref().unwrap_or_default();
        let section = |label, anchor: &str| self.in_task(label, &subject, |task| task.page() + anchor);
        Some(match action.kind {
            ActionKind::Requeue
            | ActionKind::RerunFailed
            | ActionKind::RerunFromStep
            | ActionKind::ExtendTime
                if !self.may_change =>
            {
                return None;
            }
            ActionKind::GpuHistory if !self.may_see_gpus => return None,
            ActionKind::Errors => {
                self.in_task(&of_rank("Errors", target), &subject, |task| task.output(target.rank, "stderr"))
            }
            ActionKind::ErrorsOfAllRanks => to("Errors of all ranks", errors_of_all_ranks(&subject)),
            ActionKind::Output | ActionKind::FollowOutput => {
                self.in_task(&of_rank("Output", target), &subject, |task| task.output(target.rank, ""))
            }
            ActionKind::BuildLog => section("Log of the build", "#build"),
            ActionKind::Stacks => to("Stacks", subject.stacks()),
            ActionKind::CompareRanks => section("Ranks", "#ranks"),
            ActionKind::Requeue => NextStep::Change { action: Action::Requeue, id: subject.index_id() },
            // On the page of a task, a rerun is of that task.
            ActionKind::RerunFailed => {
                NextStep::Change { action: Action::Job(Verb::Rerun), id: self.subject.index_id() }
            }
            ActionKind::Download if name.is_empty() => to(
                format!("Download {}", self.only_output.as_deref().unwrap_or("outputs")),
                subject.outputs(""),
            ),
            ActionKind::Download if target.attempt.is_some() => {
                let artifact = format!("{}.{name}", target.id());
                to(
                    format!("Download {artifact}"),
                    link("v1/artifacts/content", &[("name", artifact.as_str())]),
                )
            }
            ActionKind::Download => to(format!("Download {name}"), subject.outputs(name)),
            ActionKind::ListOutputs => to("All outputs", subject.page() + "#artifacts"),
            ActionKind::DownloadCheckpoint => to("Download checkpoint", subject.checkpoint()),
            ActionKind::ListCheckpoints => section("Checkpoints", "#checkpoints"),
            ActionKind::GpuHistory => to("History of the GPU", addresses::gpu(name)),
            ActionKind::Explain if self.has_reasons => to("All reasons", self.subject.page() + "#waits"),
            ActionKind::RankRuns if self.searches.contains(&subject.task) => section("All runs", "#results"),
            ActionKind::RankRuns => {
                let order = if TaskMetricDoc::is_lower_better(name) { "lowest" } else { "" };
                let query = [("sort", name), ("order", order)];
                self.in_task("All runs", &subject, |task| task.page_with(&query) + "#results")
            }
            ActionKind::ListFailed => {
                let anchor = if subject.task.is_empty() { "#tasks" } else { "#indices" };
                to("All failures", subject.page_with(&[("state", "failed")]) + anchor)
            }
            ActionKind::ListMetrics => section("Metrics", "#metrics"),
            ActionKind::Details => match line {
                SummaryLineKind::Interruption => to("Events", subject.page() + "#events"),
                SummaryLineKind::Warning => to("Warnings", subject.page() + "#flaws"),
                _ => section("Details", ""),
            },
            ActionKind::Explain
            | ActionKind::RerunFromStep
            | ActionKind::ExtendTime
            | ActionKind::CopyFiles
            | ActionKind::Other => NextStep::Command { kind: action.kind, sentence: action.sentence() },
        })
    }
}
