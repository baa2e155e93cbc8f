//! The settings with which a task reuses results, and the files that it gets. They travel in reserved
//! variables, because released formats have no fields for them. Tasks get none of these variables.

use super::blob::BlobId;
use crate::ids::{JobId, TaskNo};
use crate::jobs::job_spec::{JobSpec, TaskCommon};
use std::collections::BTreeMap;

/// Beginning of the names of all variables in this file.
const PREFIX: &str = "MUSTER_REUSE_";
/// Marks a task with `cache: true`. Its value is [`USE`] or [`REFRESH`].
pub const CACHE_VARIABLE: &str = "MUSTER_REUSE_CACHE";
pub const USE: &str = "use";
/// The task runs in any case, and its result replaces that in the cache.
pub const REFRESH: &str = "refresh";
/// The paths of `code`, one in each line.
pub const CODE_VARIABLE: &str = "MUSTER_REUSE_CODE";
/// The digest of the files that the task gets, without their times. The member adds it at the submission.
pub const FILES_VARIABLE: &str = "MUSTER_REUSE_FILES";
/// The manifest of the paths of `code`. The member adds it too.
pub const TREE_VARIABLE: &str = "MUSTER_REUSE_TREE";
/// The job from which the task of a rerun takes its result.
pub const KEEP_VARIABLE: &str = "MUSTER_REUSE_KEEP";
/// The outputs of the task that cached tasks read, separated by commas.
pub const READ_VARIABLE: &str = "MUSTER_REUSE_READ";
/// A variable of the job with a line `TASK AXIS PARAMETER` for each axis that comes from a parameter.
pub const AXES_VARIABLE: &str = "MUSTER_REUSE_AXES";

/// Precedes the path of an output in a start order if it is stored without modification times, so that
/// equal content has an equal manifest. The path means the same with it, so older workers accept it.
pub const WITHOUT_TIMES: &str = ".//";

/// Whether this is a variable of this file.
#[must_use]
pub fn is_setting(name: &str) -> bool {
    name.starts_with(PREFIX)
}

impl TaskCommon {
    /// Whether the task has `cache: true`.
    #[must_use]
    pub fn is_cached(&self) -> bool {
        self.env.contains_key(CACHE_VARIABLE)
    }

    /// Whether the task runs even if the cache has its result.
    #[must_use]
    pub fn refreshes_cache(&self) -> bool {
        self.env.get(CACHE_VARIABLE).is_some_and(|value| value == REFRESH)
    }

    /// Sets that, if the task has `cache: true`.
    pub fn set_refresh(&mut self, refreshes: bool) {
        if let Some(value) = self.env.get_mut(CACHE_VARIABLE) {
            *value = if refreshes { REFRESH } else { USE }.to_owned();
        }
    }

    /// The job from which the task takes its result, in a rerun.
    #[must_use]
    pub fn kept_from(&self) -> Option<JobId> {
        self.env.get(KEEP_VARIABLE)?.parse().ok().map(JobId)
    }

    /// Whether earlier results are looked up before the task becomes ready.
    #[must_use]
    pub fn looks_up(&self) -> bool {
        self.is_cached() || self.env.contains_key(KEEP_VARIABLE)
    }

    /// The paths of `code`. `None` if the task gets the whole workdir.
    #[must_use]
    pub fn code(&self) -> Option<Vec<&str>> {
        self.env.get(CODE_VARIABLE).map(|paths| paths.lines().collect())
    }

    /// The manifest of the paths of `code`.
    #[must_use]
    pub fn code_tree(&self) -> Option<BlobId> {
        self.env.get(TREE_VARIABLE)?.parse().ok()
    }

    /// The path of an output for a start order.
    #[must_use]
    pub fn ordered_path(&self, output: &str, path: &str) -> String {
        let is_read = self.env.get(READ_VARIABLE).is_some_and(|all| all.split(',').any(|one| one == output));
        if is_read { format!("{WITHOUT_TIMES}{path}") } else { path.to_owned() }
    }
}

impl JobSpec {
    /// Changes the settings of each task for which `mark` returns a value. Tasks share settings, so the list
    /// is built again, without unused or equal entries.
    pub fn edit_tasks<M: Ord>(
        &mut self,
        mark: impl Fn(TaskNo) -> Option<M>,
        change: impl Fn(&M, &mut TaskCommon),
    ) {
        let old = std::mem::take(&mut self.commons);
        let mut by_value: BTreeMap<TaskCommon, u32> = BTreeMap::new();
        let mut by_origin: BTreeMap<(u32, Option<M>), u32> = BTreeMap::new();
        let commons = &mut self.commons;
        for (no, task) in (0..).zip(&mut self.tasks) {
            let origin = (task.common, mark(TaskNo(no)));
            task.common = *by_origin.entry(origin).or_insert_with_key(|(origin, mark)| {
                let mut common = old[*origin as usize].clone();
                if let Some(mark) = mark {
                    change(mark, &mut common);
                }
                *by_value.entry(common.clone()).or_insert_with(|| {
                    commons.push(common);
                    commons.len() as u32 - 1
                })
            });
        }
    }
}
