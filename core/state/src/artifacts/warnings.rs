//! The warnings of a new job about names in collections that will not mean what its author expects.

use crate::store::State;
use muster_model::artifacts::artifact_name::{LATEST, LATEST_DATE};
use muster_model::artifacts::task_artifacts::{Publication, TaskArtifacts};
use muster_model::ids::TaskNo;
use muster_model::jobs::after::{AfterWhen, Condition};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use std::collections::BTreeSet;

/// Maximum number of the inputs that are examined, and for each of the earlier tasks and their names.
const EXAMINED_MAX: usize = 100;

impl State {
    /// The warnings of a job whose inputs are pinned.
    #[must_use]
    pub fn artifact_warnings(&self, spec: &JobSpec) -> Vec<String> {
        let mut all = if self.rules().names_are_stable() { Vec::new() } else { self.date_warnings(spec) };
        all.extend(self.early_read(spec));
        all.extend(self.catalog_tasks(spec).find_map(|(task, wanted)| shared_alias(task, wanted)));
        all
    }

    /// The tasks that use the catalog, without those that a rerun keeps as they are.
    pub(super) fn catalog_tasks<'a>(
        &self,
        spec: &'a JobSpec,
    ) -> impl Iterator<Item = (&'a TaskSpec, &'a TaskArtifacts)> {
        (0..).map(TaskNo).zip(&spec.tasks).filter_map(move |(no, task)| {
            let common = spec.common(task);
            let wanted = common.artifacts.as_deref()?;
            let is_kept = common.reuse.kept_from.and_then(|id| self.job(id)).is_some_and(|old| {
                old.spec.task(no).is_some()
                    && old.task(no).indices.count(IndexState::Succeeded) == task.count()
                    && old.common(no).artifacts.as_ref().is_some_and(|it| it.outputs == wanted.outputs)
            });
            (!is_kept).then_some((task, wanted))
        })
    }

    /// Describes an input that is pinned now, although its task waits for the one that publishes it.
    fn early_read(&self, spec: &JobSpec) -> Option<String> {
        let jobs = spec.after.iter().flatten().filter_map(|condition| match condition {
            Condition::Job { when: AfterWhen::Started | AfterWhen::Failed, .. } => None,
            Condition::Job { job, .. } => self.job(*job).filter(|job| job.ended.is_none()),
            _ => None,
        });
        let tasks = jobs.flat_map(|job| (0..job.tasks().len() as u32).map(move |no| (job, TaskNo(no))));
        let awaited: Vec<_> = tasks
            .take(EXAMINED_MAX * EXAMINED_MAX)
            .filter(|(job, no)| job.task(*no).outcome().is_none())
            .filter_map(|(job, no)| Some((job.id, job.common(no).artifacts.as_deref()?)))
            .take(EXAMINED_MAX)
            .collect();
        let inputs =
            self.catalog_tasks(spec).flat_map(|(task, it)| it.inputs.iter().map(move |one| (task, it, one)));
        inputs.take(EXAMINED_MAX).find_map(|(task, wanted, input)| {
            let own = ancestors(spec, task).into_iter().find_map(|no| {
                let parent = spec.task(no)?;
                let output = mover(spec.common(parent).artifacts.as_deref()?, &input.source)?.output.as_str();
                // A task that has the new output too compares the two.
                let compares = task.inputs().iter().any(|it| it.task == no && *it.output == *output);
                (!compares)
                    .then(|| format!("task {0} will publish; for that, write {0}.{output}", parent.name))
            });
            let other = own.or_else(|| {
                let moves = |it: &TaskArtifacts| {
                    it.namespace == wanted.namespace && mover(it, &input.source).is_some()
                };
                let (job, _) = awaited.iter().find(|(_, it)| moves(it))?;
                Some(format!("job {job} will publish; for that, submit this job when that one has ended"))
            })?;
            Some(format!(
                "task {} reads {}, which {} means at submission, and not the version that {other}",
                task.name, input.reference, input.source
            ))
        })
    }
}

/// The nearest tasks for which a task waits.
pub(super) fn ancestors(spec: &JobSpec, task: &TaskSpec) -> BTreeSet<TaskNo> {
    let (mut found, mut work) = (BTreeSet::new(), vec![task]);
    while let Some(task) = work.pop() {
        for need in task.needs.iter().take(EXAMINED_MAX) {
            if found.len() < EXAMINED_MAX && found.insert(need.task) {
                work.extend(spec.task(need.task));
            }
        }
    }
    found
}

/// The collection and the selector of a name.
fn parts(name: &str) -> (&str, &str) {
    name.split_once('@').unwrap_or((name, LATEST))
}

/// The output whose publication changes what `source` means.
fn mover<'a>(wanted: &'a TaskArtifacts, source: &str) -> Option<&'a Publication> {
    let (collection, selector) = parts(source);
    let names = wanted.outputs.iter().flat_map(|it| it.names.iter().map(move |name| (it, parts(name))));
    names.take(EXAMINED_MAX).find_map(|(output, (name, alias))| {
        (name == collection && [alias, LATEST, LATEST_DATE].contains(&selector)).then_some(output)
    })
}

/// Describes an alias to which several indices of an array publish.
fn shared_alias(task: &TaskSpec, wanted: &TaskArtifacts) -> Option<String> {
    let name = wanted.outputs.iter().find_map(|output| {
        let mut seen = BTreeSet::new();
        let names = (0..task.count()).filter_map(|position| output.name(position));
        names.take(EXAMINED_MAX * EXAMINED_MAX).find(|name| parts(name).1 != LATEST && !seen.insert(*name))
    })?;
    Some(format!(
        "several indices of task {} publish {name}, so the alias names only the output of the last to end; add \
         `{{{{ index }}}}` to the name, or publish from a task that joins the outputs",
        task.name
    ))
}
