//! The progress of DAGs in a scenario. All attempts succeed, and all `when:` conditions hold.

use super::snapshot::{opened, tasks_in};
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::dag::{Parents, TriggerDecision, verdict};
use muster_model::jobs::job::{IndexState, TaskOutcome};
use muster_state::{Job, Phase, TaskDelta};
use std::collections::{BTreeMap, BTreeSet};

/// What has changed in the DAGs since the snapshot.
pub(super) struct Progress<'a> {
    dags: &'a BTreeMap<JobId, Job>,
    /// Number of indices that have succeeded.
    succeeded: BTreeMap<(JobId, TaskNo), u32>,
    parents: BTreeMap<(JobId, TaskNo), Parents>,
    /// Tasks that wait for their parents.
    waiting: BTreeSet<(JobId, TaskNo)>,
}

impl<'a> Progress<'a> {
    pub fn new(dags: &'a BTreeMap<JobId, Job>) -> Self {
        let waiting = dags.values().flat_map(|job| tasks_in(job, Phase::Waiting).map(move |no| (job.id, no)));
        Self { dags, succeeded: BTreeMap::new(), parents: BTreeMap::new(), waiting: waiting.collect() }
    }

    /// The tasks that only wait for their condition, or for a lookup in the cache.
    pub fn asking(&self) -> Vec<TaskDelta> {
        let of_job = |job: &Job| {
            let asking = tasks_in(job, Phase::Asking).chain(tasks_in(job, Phase::Looking(0)));
            asking.map(|no| opened(job, no)).collect::<Vec<_>>()
        };
        self.dags.values().flat_map(of_job).collect()
    }

    /// Whether a task waits for its parents.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// An index of the task has succeeded. Adds the tasks that become ready to `ready`. Returns the number of
    /// edges that were read.
    pub fn on_success(&mut self, id: JobId, no: TaskNo, ready: &mut Vec<TaskDelta>) -> usize {
        let dags = self.dags;
        let Some(job) = dags.get(&id) else { return 0 };
        let count = |state| job.task(no).indices.count(state);
        let succeeded = self.succeeded.entry((id, no)).or_default();
        *succeeded += 1;
        if *succeeded != count(IndexState::Pending) + count(IndexState::Live) + count(IndexState::Held) {
            return 0;
        }
        self.on_end(id, no, ready)
    }

    /// The same when the whole task has ended.
    pub fn on_end(&mut self, id: JobId, no: TaskNo, ready: &mut Vec<TaskDelta>) -> usize {
        let dags = self.dags;
        let Some(job) = dags.get(&id) else { return 0 };
        let count = |state| job.task(no).indices.count(state);
        let outcome = match (count(IndexState::Failed), count(IndexState::Cancelled)) {
            (0, 0) => TaskOutcome::Succeeded,
            (0, _) => TaskOutcome::Cancelled,
            _ => TaskOutcome::Failed,
        };
        let (mut ended, mut edges) = (vec![(no, outcome)], 0);
        while let Some((parent, outcome)) = ended.pop() {
            let children: BTreeSet<TaskNo> = job.children(parent).iter().map(|no| TaskNo(*no)).collect();
            for child in children {
                if !self.waiting.contains(&(id, child)) {
                    continue;
                }
                let needs = &job.spec.tasks[child.0 as usize].needs;
                edges += needs.len();
                let parents = self.parents.entry((id, child)).or_insert(job.task(child).parents);
                for need in needs.iter().filter(|need| need.task == parent) {
                    parents.count(outcome, need.when);
                }
                match verdict(job.common(child).rule, needs, parents) {
                    TriggerDecision::Wait => continue,
                    // The time of an answer or a rollout is unknown.
                    TriggerDecision::Run
                        if job.common(child).approval.is_some() || job.common(child).deploy.is_some() => {}
                    TriggerDecision::Run => ready.push(opened(job, child)),
                    // A skip counts as the failure that has caused it.
                    TriggerDecision::Skip if outcome == TaskOutcome::Failed => ended.push((child, outcome)),
                    TriggerDecision::Skip => ended.push((child, TaskOutcome::Skipped)),
                }
                self.waiting.remove(&(id, child));
            }
        }
        edges
    }
}
