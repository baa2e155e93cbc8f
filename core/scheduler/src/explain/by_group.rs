//! A finding that all tasks of a group share. Finding it reads each of these tasks, so a call that did so for
//! each task would need quadratic time, under the lock of the state.

use muster_model::ids::{JobId, TaskNo};
use muster_model::training::group::TaskGroup;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A job, and the first task of one of its groups.
type GroupKey = (JobId, Option<TaskNo>);

/// One finding for each group. It is valid for one call.
#[derive(Debug)]
pub struct ByGroup<T>(RefCell<BTreeMap<GroupKey, T>>);

impl<T> Default for ByGroup<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T: Clone> ByGroup<T> {
    /// The finding about the group. Only the first call for a group runs `find`.
    pub fn get(&self, job: JobId, group: &TaskGroup, find: impl FnOnce() -> T) -> T {
        if let Some(found) = self.0.borrow().get(&key(job, group)) {
            return found.clone();
        }
        let found = find();
        self.0.borrow_mut().insert(key(job, group), found.clone());
        found
    }

    #[must_use]
    pub fn has(&self, job: JobId, group: &TaskGroup) -> bool {
        self.0.borrow().contains_key(&key(job, group))
    }
}

fn key(job: JobId, group: &TaskGroup) -> GroupKey {
    (job, group.tasks.first().copied())
}
