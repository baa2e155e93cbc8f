//! Reads what a task learns late: the last metrics of tasks and versions, and the versions of absent inputs.

use super::warnings::ancestors;
use crate::jobs::job::{Job, Phase};
use crate::store::State;
use muster_model::artifacts::artifact_name::{ArtifactName, Selector};
use muster_model::artifacts::catalog::CollectionId;
use muster_model::artifacts::late::{Known, LAST_METRICS_MAX, LastMetrics, Late, Stage};
use muster_model::artifacts::task_artifacts::PinnedInput;
use muster_model::ids::TaskNo;
use muster_model::jobs::flaw::Flaw;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::values::duration::Millis;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What an input of a task selects.
pub(crate) fn selection(common: &TaskCommon, input: &PinnedInput) -> Option<(CollectionId, Selector)> {
    let Ok(ArtifactName::Version { collection, selector }) = ArtifactName::parse(&input.source) else {
        return None;
    };
    let id = CollectionId::new(&common.artifacts.as_ref()?.namespace, &collection);
    Some((id, selector.unwrap_or(Selector::Latest)))
}

impl Job {
    /// The last metrics of an index. Of arrays, only searches and those that publish have any.
    pub(crate) fn index_metrics(&self, no: TaskNo, i: u32) -> LastMetrics {
        self.task(no).indices.memory(i).map(|memory| memory.last_metrics.clone()).unwrap_or_default()
    }

    /// The last metrics of a task, or of the winner of a search. `None` unless it has succeeded.
    fn task_metrics(&self, no: TaskNo) -> Option<LastMetrics> {
        let i = if self.spec.task(no)?.array().is_some() { self.winner(no)? } else { 0 };
        (self.task(no).indices.state(i)? == IndexState::Succeeded).then(|| self.index_metrics(no, i))
    }

    /// The metrics for a version that an index publishes: its own, and those of the tasks before it, because
    /// one task often evaluates and another one publishes. A later task hides the metric of an earlier one.
    /// A name on which parallel tasks disagree is left out.
    pub(crate) fn version_metrics(&self, no: TaskNo, i: u32) -> LastMetrics {
        let before = |no: TaskNo| ancestors(&self.spec, &self.spec.tasks[no.0 as usize]);
        let reporter = |no| Some((no, self.task_metrics(no).filter(|it| !it.is_empty())?, before(no)));
        let mut reporters: Vec<_> = before(no).into_iter().filter_map(reporter).collect();
        reporters.sort_by_key(|it| std::cmp::Reverse(it.2.len()));
        let (mut all, mut seen) = (self.index_metrics(no, i), BTreeSet::new());
        for name in reporters.iter().flat_map(|it| it.1.keys()).filter(|name| seen.insert(*name)) {
            if all.len() >= LAST_METRICS_MAX {
                break;
            }
            let with: Vec<_> = reporters.iter().filter(|it| it.1.contains_key(name)).collect();
            let last = with.iter().filter(|it| with.iter().all(|other| !other.2.contains(&it.0)));
            let mut values = last.map(|it| &it.1[name]);
            if let Some(value) = values.next().filter(|first| values.all(|other| other == *first)) {
                all.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        all
    }

    /// Describes the first input for which a task waits now.
    #[must_use]
    pub fn awaited_input(&self, no: TaskNo) -> Option<String> {
        let (input, rule) = self.common(no).awaited_inputs().next()?;
        (self.task(no).phase == Phase::Asking).then(|| {
            format!(
                "waits up to {} for input {}: {} does not exist yet",
                Millis(rule.wait_ms),
                input.name,
                input.source
            )
        })
    }

    /// A note for each optional input that a task does not get.
    #[must_use]
    pub fn absent_notes(&self, no: TaskNo) -> Vec<String> {
        let common = self.common(no);
        let is_final = |it: &&PinnedInput| common.awaited_inputs().all(|(other, _)| other.name != it.name);
        let note =
            |it: &PinnedInput| format!("optional input {} is absent: {} did not exist", it.name, it.source);
        common.absent_inputs().iter().filter(is_final).map(note).collect()
    }
}

impl State {
    /// A new job with the uncertain inputs that exist already. A rerun learns everything else again.
    pub(crate) fn with_present_inputs(&self, spec: Arc<JobSpec>) -> Arc<JobSpec> {
        if !spec.has_late() {
            return spec;
        }
        let mut new = (*spec).clone();
        for common in new.commons.iter_mut().filter(|common| common.own_late().is_some()) {
            let absent = common.absent_inputs().to_vec();
            self.pin_present(&spec, common, absent);
            if let Some(late) = &mut common.late {
                (late.stage, late.known) = (Stage::Unasked, None);
                late.uncertain.values_mut().for_each(|rule| rule.has_expired = false);
            }
        }
        Arc::new(new)
    }

    /// Pins those of these absent inputs that exist. All tasks of a job get the same version of a source.
    pub(crate) fn pin_present(&self, spec: &JobSpec, common: &mut TaskCommon, wanted: Vec<PinnedInput>) {
        for input in wanted {
            let mut pinned = spec.commons.iter().flat_map(TaskCommon::pinned_inputs);
            let of_job = pinned.find(|other| other.source == input.source);
            let pin = of_job.map(|it| (it.reference.clone(), it.digest.clone())).or_else(|| {
                let (id, selector) = selection(common, &input)?;
                let (number, version) = self.select_version(&id, &selector).ok()?;
                Some((format!("{}@{number}", id.name), version.manifest.to_string()))
            });
            if let (Some((reference, digest)), Some(artifacts)) = (pin, &mut common.artifacts) {
                artifacts.absent.retain(|other| other.name != input.name);
                // The order counts for the cache.
                let at = artifacts.inputs.partition_point(|other| other.name < input.name);
                artifacts.inputs.insert(at, PinnedInput { reference, digest, ..input });
            }
        }
    }

    /// The inputs with `optional` or `wait` whose versions lack a part, each with whether it is optional. The
    /// submission has checked the others.
    pub(crate) fn incomplete_inputs(&self, common: &TaskCommon) -> Vec<(Flaw, bool)> {
        let late = common.own_late().filter(|_| self.rules().results_are_checked());
        let (Some(late), Some(artifacts)) = (late, common.artifacts.as_deref()) else { return Vec::new() };
        let incomplete = |input: &PinnedInput| {
            let rule = late.uncertain.get(&input.name)?;
            let (name, number) = input.version()?;
            let version =
                self.catalog.versions.get(&(CollectionId::new(&artifacts.namespace, &name), number))?;
            let why = format!("a part: {} lacks {}", input.reference, version.lacks.as_deref()?);
            Some((Flaw::MissingInput { input: input.name.clone(), why }, rule.is_optional))
        };
        artifacts.inputs.iter().filter_map(incomplete).collect()
    }

    /// The metrics that a task with these settings names.
    pub(crate) fn known_metrics(&self, job: &Job, no: TaskNo, common: &TaskCommon, late: &Late) -> Known {
        let of_task = |no: &TaskNo| Some((job.spec.task(*no)?.name.to_string(), job.task_metrics(*no)));
        let of_input = |name: &str| {
            if let Some(input) = job.spec.task(no)?.inputs().iter().find(|input| *input.name == *name) {
                return job.task_metrics(input.task);
            }
            let artifacts = common.artifacts.as_deref()?;
            let version = artifacts.inputs.iter().find(|input| input.name == name)?.version();
            let key = version.map(|(name, number)| (CollectionId::new(&artifacts.namespace, &name), number));
            let version = key.and_then(|key| self.catalog.versions.get(&key));
            Some(version.map(|version| version.last_metrics.clone()).unwrap_or_default())
        };
        Known {
            tasks: late.tasks.iter().filter_map(of_task).collect(),
            inputs: late.inputs.iter().map(|name| (name.clone(), of_input(name))).collect(),
        }
    }
}
