//! The tables of queues: their settings, past use, and what their attempts use now.

mod creation;
pub mod default_times;
#[cfg(test)]
mod queue_test;
#[cfg(test)]
mod quota_test;

use crate::jobs::job::Jobs;
use crate::store::State;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::change_tracking::Table;
use muster_model::compat::version::ClusterVersion;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::Attempt;
use muster_model::queues::namespaces::NamespaceSpec;
use muster_model::queues::queue::{QueueSetting, QueueSpec};
use muster_model::queues::{InUse, PastUse, QueueTree, Specs, Uses};
use muster_model::row_key::Key;
use muster_model::workers::worker::Worker;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Queues with settings or past use. Jobs can also belong to others.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Queues {
    specs: Specs,
    changed: Vec<String>,
    pub(crate) past: Table<String, PastUse>,
    /// Derived from the live attempts, never stored.
    pub(crate) uses: Uses,
}

impl Queues {
    /// The settings of all queues.
    #[must_use]
    pub fn specs(&self) -> &Specs {
        &self.specs
    }

    /// Past use by queue, each at the time of its last change.
    #[must_use]
    pub fn past(&self) -> &BTreeMap<String, PastUse> {
        &self.past
    }

    /// What live attempts use.
    #[must_use]
    pub fn uses(&self) -> &Uses {
        &self.uses
    }

    /// Sets or removes the settings of a queue.
    pub(crate) fn put(&mut self, queue: String, spec: Option<Arc<QueueSpec>>) {
        self.changed.push(queue.clone());
        self.specs.put(queue, spec);
    }

    /// The row with the settings of a queue.
    pub(crate) fn row(&self, queue: &str) -> Option<Vec<QueueSetting>> {
        self.specs.get(queue).map(|spec| spec.settings())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let past = self.past.keys().cloned().map(Key::PastUse);
        self.specs.keys().cloned().map(Key::Queue).chain(past)
    }

    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        if !self.changed.is_empty() {
            keys.extend(std::mem::take(&mut self.changed).into_iter().map(Key::Queue));
        }
        self.past.collect_changed(keys, Key::PastUse);
    }

    /// An attempt has begun to use resources, or has ended (`begins` is false).
    pub(crate) fn count(
        &mut self,
        attempt: &Attempt,
        jobs: &Jobs,
        workers: &BTreeMap<WorkerId, Worker>,
        begins: bool,
    ) {
        let Some(job) = jobs.get(&attempt.at.job) else { return };
        let resources = &job.common(attempt.at.task).resources;
        let in_use = InUse::of_attempt(attempt, resources, |id| workers.get(&id).map(|worker| &worker.spec));
        if begins {
            self.uses.add(&job.spec.queue, &job.user, &in_use);
        } else {
            self.uses.remove(&job.spec.queue, &job.user, &in_use);
        }
    }
}

impl State {
    /// Settings and use of queues.
    #[must_use]
    pub fn queue_settings(&self) -> &Queues {
        &self.queues
    }

    /// Sets the namespace of a queue, also in the copy that the scheduler gets.
    pub(crate) fn move_queue(&mut self, queue: String, namespace: String) {
        let copy = &mut Arc::make_mut(&mut self.queues.specs.namespaces).of_queues;
        if namespace == DEFAULT_NAMESPACE {
            copy.remove(&queue);
            self.access.namespaces.remove(&queue);
        } else {
            copy.insert(queue.clone(), namespace.clone());
            self.access.namespaces.insert(queue, namespace);
        }
    }

    /// Sets the cluster version, and what it means for namespaces in that copy.
    pub(crate) fn set_version(&mut self, version: ClusterVersion) {
        *self.version.edit() = Some(version);
        Arc::make_mut(&mut self.queues.specs.namespaces).cross_by_default =
            !version.rules().priorities_spare_work();
    }

    /// The setting of all queues in a new cluster of this version.
    pub(crate) fn default_preemption(&self) -> QueueSetting {
        if self.rules().priorities_spare_work() {
            QueueSetting::PreemptionAuto
        } else {
            QueueSetting::Preemption(Some(true))
        }
    }

    /// Replaces the settings of a namespace, also in that copy.
    pub(crate) fn put_namespace(&mut self, name: String, spec: NamespaceSpec) {
        let copy = &mut Arc::make_mut(&mut self.queues.specs.namespaces).specs;
        if spec == NamespaceSpec::default() {
            copy.remove(&name);
            self.sharing.namespaces.remove(&name);
        } else {
            copy.insert(name.clone(), spec.clone());
            self.sharing.namespaces.insert(name, spec);
        }
    }

    /// The tree of queues with what each one uses now.
    #[must_use]
    pub fn queue_tree(&self) -> QueueTree {
        QueueTree::new(&self.queues.specs, &self.queues.uses, || self.free_resources())
    }

    /// The lease of a new attempt in a queue, ms. `wish_ms` is that of its task, and `pools` are those of its
    /// workers.
    #[must_use]
    pub fn lease_ms<'a>(
        &self,
        queue: &str,
        wish_ms: Option<u64>,
        pools: impl Iterator<Item = &'a str>,
    ) -> u64 {
        let specs = &self.queues.specs;
        let wish_ms = wish_ms.or_else(|| specs.inherited(queue, |spec| spec.lease_ms));
        let lease_ms = self.fleet.lease_ms(wish_ms, pools);
        specs.inherited(queue, |spec| spec.lease_max_ms).map_or(lease_ms, |max_ms| lease_ms.min(max_ms))
    }

    /// Number of unfinished jobs in a queue.
    #[must_use]
    pub fn unfinished_jobs(&self, queue: &str) -> u64 {
        self.unfinished.in_queue(queue)
    }

    /// Number of unfinished jobs of a user in a queue and those below it.
    pub(crate) fn unfinished_jobs_of(&self, queue: &str, user: &str) -> u64 {
        let is_below = |of: &str| of == queue || self.queues.specs.above(of).any(|(name, _)| name == queue);
        self.unfinished.of_user(user, is_below)
    }

    /// Free resources of all workers that take work.
    fn free_resources(&self) -> InUse {
        let mut free = InUse::default();
        for worker in self.workers().filter(|worker| worker.takes_work()) {
            free.add(&InUse::free(&worker.spec, &self.used(worker.id)));
        }
        free
    }

    /// Changes a worker. Its GPUs may have other models now, which the use of queues counts.
    pub(crate) fn put_worker(&mut self, id: WorkerId, worker: Worker) {
        let tokens = self.tokens_of(id);
        let attempts: Vec<Attempt> =
            tokens.iter().filter_map(|token| self.live.get(token)).cloned().collect();
        for attempt in &attempts {
            self.queues.count(attempt, &self.jobs, &self.workers, false);
        }
        self.workers.insert(id, worker);
        for attempt in &attempts {
            self.queues.count(attempt, &self.jobs, &self.workers, true);
        }
    }
}
