//! The settings of all queues by name. A queue without a setting has that of the nearest queue above it, and
//! those at the top have that of all queues.

use super::in_use::InUse;
use super::namespaces::Namespaces;
use super::preemption::PreemptionMode;
use super::slicing::Slicing;
use crate::cost::budget::Scope;
use crate::jobs::job_spec::JobSpec;
use crate::queues::queue::{ALL_QUEUES, Counted, DEPTH_MAX, HALF_LIFE_MS, MIN_RUN_MS, QueueFault, QueueSpec};
use crate::queues::queue_order::{QueueOrder, SLICE_MS};
use crate::workers::idle::IdleLimit;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// The settings of all queues. Those without any have no entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Specs {
    queues: BTreeMap<String, Arc<QueueSpec>>,
    pub namespaces: Arc<Namespaces>,
}

impl Deref for Specs {
    type Target = BTreeMap<String, Arc<QueueSpec>>;

    fn deref(&self) -> &Self::Target {
        &self.queues
    }
}

impl Specs {
    /// Sets or removes the settings of a queue.
    pub fn put(&mut self, queue: String, spec: Option<Arc<QueueSpec>>) {
        match spec {
            Some(spec) => self.queues.insert(queue, spec),
            None => self.queues.remove(&queue),
        };
    }

    /// A queue and those above it, from the bottom to the top. Queues without settings are left out.
    pub fn above<'a>(&'a self, queue: &str) -> impl Iterator<Item = (&'a str, &'a QueueSpec)> + use<'a> {
        let find = |name: &str| self.queues.get_key_value(name).filter(|_| name != ALL_QUEUES);
        let up = std::iter::successors(find(queue), move |(_, spec)| find(&spec.parent));
        up.take(DEPTH_MAX + 1).map(|(name, spec)| (name.as_str(), &**spec))
    }

    /// A setting of the queue, of the nearest one above it, or of all queues.
    pub fn inherited<T>(&self, queue: &str, of: impl Fn(&QueueSpec) -> Option<T>) -> Option<T> {
        let own = self.above(queue).find_map(|(_, spec)| of(spec));
        own.or_else(|| of(self.queues.get(ALL_QUEUES)?))
    }

    /// The tasks of the queue that can be preempted. None without the setting, which a new cluster gets at its
    /// start: the tasks of one from 0.1.0 may have no checkpoints.
    #[must_use]
    pub fn preemption(&self, queue: &str) -> PreemptionMode {
        self.inherited(queue, |spec| spec.preemption).unwrap_or(PreemptionMode::Off)
    }

    /// Whether any task of the queue can be preempted.
    #[must_use]
    pub fn is_preemptible(&self, queue: &str) -> bool {
        self.preemption(queue) != PreemptionMode::Off
    }

    /// Whether tasks of the queue can be moved to make room.
    #[must_use]
    pub fn allows_moves(&self, queue: &str) -> bool {
        self.inherited(queue, |spec| spec.moves).unwrap_or(false)
    }

    /// Whether any queue allows that.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        self.queues.values().any(|spec| spec.moves == Some(true))
    }

    /// Whether running gangs of the queue may take further workers.
    #[must_use]
    pub fn allows_growth(&self, queue: &str) -> bool {
        self.inherited(queue, |spec| spec.growth).unwrap_or(true)
    }

    /// How long an attempt of the queue may be idle before it yields. `None` if it never does.
    #[must_use]
    pub fn idle_limit(&self, queue: &str) -> Option<IdleLimit> {
        self.inherited(queue, |spec| spec.idle_ms).map(|ms| IdleLimit { ms })
    }

    /// The same for the attempts of a job. A service decides itself which replicas it needs.
    #[must_use]
    pub fn idle_limit_of(&self, job: &JobSpec) -> Option<IdleLimit> {
        if job.replica.is_some() || !self.is_preemptible(&job.queue) {
            return None;
        }
        self.idle_limit(&job.queue)
    }

    /// The monthly budgets that a job of this queue counts for. `has_children` says whether a budget includes the
    /// queues below its own.
    #[must_use]
    pub fn budget_scopes(
        &self,
        queue: &str,
        namespace: &str,
        has_children: impl Fn(&Scope) -> bool,
    ) -> Vec<Scope> {
        let above = self.above(queue).skip(1).map(|(name, _)| Scope::Queue(name.to_owned()));
        let own = [Scope::Queue(queue.to_owned()), Scope::Namespace(namespace.to_owned())];
        own.into_iter().chain(above.filter(has_children)).collect()
    }

    /// Whether tasks of the queue can only be preempted once they have a checkpoint.
    #[must_use]
    pub fn protects_unsaved(&self, queue: &str) -> bool {
        self.preemption(queue) == PreemptionMode::Saved
    }

    /// How long tasks of the queue wait for a new machine before they preempt others, ms.
    #[must_use]
    pub fn scale_first_ms(&self, queue: &str) -> Option<u64> {
        self.inherited(queue, |spec| spec.scale_first_ms).filter(|ms| *ms > 0)
    }

    /// Whether tasks of any queue can be preempted.
    #[must_use]
    pub fn has_preemption(&self) -> bool {
        self.queues.values().any(|spec| spec.preemption.is_some_and(|mode| mode != PreemptionMode::Off))
    }

    /// How long a task of the queue runs before it can be preempted, ms.
    #[must_use]
    pub fn min_run_ms(&self, queue: &str) -> u64 {
        self.inherited(queue, |spec| spec.min_run_ms).unwrap_or(MIN_RUN_MS)
    }

    /// The time slices of the queue. `None` if its tasks are in the order of their age.
    #[must_use]
    pub fn slicing(&self, queue: &str) -> Option<Slicing> {
        let order = self.inherited(queue, |spec| spec.order).filter(|order| *order != QueueOrder::Age)?;
        Some(Slicing { order, slice_ms: self.inherited(queue, |spec| spec.slice_ms).unwrap_or(SLICE_MS) })
    }

    /// Whether any queue has time slices.
    #[must_use]
    pub fn has_slices(&self) -> bool {
        self.queues.values().any(|spec| spec.order.is_some_and(|order| order != QueueOrder::Age))
    }

    /// Time after which past use counts half, ms.
    #[must_use]
    pub fn half_life_ms(&self) -> u64 {
        self.queues.get(ALL_QUEUES).and_then(|spec| spec.half_life_ms).unwrap_or(HALF_LIFE_MS)
    }

    /// A task or group that the limits of its queue would never let start. `is_checked` selects positions in
    /// `job.commons`.
    #[must_use]
    pub fn too_large(&self, job: &JobSpec, is_checked: impl Fn(usize) -> bool) -> Option<QueueFault> {
        let of_queues = self.above(&job.queue).map(|(queue, spec)| {
            let of_queue = spec.quota.iter().map(|(counted, quota)| (counted, quota.limit(), ""));
            let of_user = spec.user_limits.iter().map(|(counted, limit)| (counted, *limit, " of each user"));
            (queue, of_queue.chain(of_user).collect::<Vec<(&Counted, u64, &str)>>())
        });
        let of_namespace = self.namespaces.of(&job.queue).map(|(_, spec)| {
            let limits =
                spec.limits.iter().map(|(counted, limit)| (counted, *limit, ", the limit of its namespace"));
            (job.queue.as_str(), limits.collect())
        });
        let of_groups: Vec<InUse> = job.groups.iter().map(|group| job.asked_by(group)).collect();
        for (queue, limits) in of_queues.chain(of_namespace) {
            for (number, common) in job.commons.iter().enumerate() {
                let group = common.group.map(|role| role.number as usize);
                let whole = group.and_then(|group| of_groups.get(group).cloned());
                let asked = whole.unwrap_or_else(|| InUse::asked(&common.resources, common.ranks().into()));
                let exceeded = limits.iter().find(|(counted, limit, _)| asked.of(counted) > *limit);
                let Some((counted, limit, whose)) = exceeded.filter(|_| is_checked(number)) else { continue };
                let task = job.tasks.iter().find(|task| task.common as usize == number);
                let group = group.and_then(|group| job.groups.get(group));
                let with = group.map_or_else(String::new, |it| format!(" with its group {:?}", it.name));
                return Some(QueueFault::TooLarge {
                    queue: queue.to_owned(),
                    task: task.map_or_else(String::new, |task| task.name.to_string()),
                    asked: counted.text(asked.of(counted)) + &with,
                    limit: format!("at most {}{whose}", counted.text(*limit)),
                });
            }
        }
        None
    }

    /// Whether a queue or a namespace limits what it or its users use.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        self.queues.values().any(|spec| !spec.quota.is_empty() || !spec.user_limits.is_empty())
            || self.namespaces.specs.values().any(|spec| !spec.limits.is_empty())
    }
}
