//! The time limits of tasks that set none. The first timeout in a group ends all its tasks, so a default must
//! not be shorter than the limit of a peer.

use crate::RunLimit;
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::site_limits::TimeLimits;
use std::collections::BTreeMap;

/// What the helpers of `ends_with` get in addition, ms. Their time already counts while that task still
/// downloads its image and inputs.
const HEAD_START_MS: u64 = 3_600_000;

/// Gives the tasks without a limit that of their group, or else the default, and marks them.
pub fn fill_times(limits: TimeLimits, spec: &mut JobSpec) {
    let Some(default_ms) = limits.default_ms else { return };
    let limit = |common: &TaskCommon| (common.timeout_ms, common.process.has_no_end);
    let before: Vec<_> = spec.tasks.iter().map(|task| limit(spec.common(task))).collect();
    fill_peers(limits, default_ms, spec);
    limits.fill(spec);
    let tasks = spec.tasks.iter().zip(before);
    let is_filled: Vec<bool> = tasks.map(|(task, old)| limit(spec.common(task)) != old).collect();
    if is_filled.contains(&true) {
        spec.edit_tasks(|no| is_filled[no.0 as usize].then_some(()), |(), task| task.has_default_time = true);
    }
}

/// Replaces the limits that a job has from its last queue by those of the next one, which may have none.
pub fn refill_times(limits: TimeLimits, spec: &mut JobSpec) {
    for common in spec.commons.iter_mut().filter(|common| common.has_default_time) {
        // A job file without `timeout` has these values.
        common.timeout_ms = common.total_timeout_ms;
        common.process.has_no_end = false;
        common.has_default_time = false;
    }
    fill_times(limits, spec);
}

/// Gives the tasks of groups the limits that their peers need.
fn fill_peers(limits: TimeLimits, default_ms: u64, spec: &mut JobSpec) {
    let common = |no: TaskNo| spec.task(no).map(|task| spec.common(task));
    // `None` stands for `forever`.
    let mut of_peers: BTreeMap<TaskNo, Option<u64>> = BTreeMap::new();
    for group in &spec.groups {
        let is_endless = RunLimit::of_group(spec, group) == RunLimit::Endless;
        let deciding = group.deciding_tasks().filter_map(common);
        let longest_ms = deciding.map(|it| it.timeout_ms.unwrap_or(default_ms)).max();
        let more_ms = if group.ends_with.is_some() { HEAD_START_MS } else { 0 };
        let needed_ms = longest_ms.filter(|_| !is_endless).map(|ms| ms.saturating_add(more_ms));
        let limit_ms = needed_ms.into_iter().chain(limits.max_ms).min();
        for (no, task) in group.tasks.iter().filter_map(|no| Some((*no, common(*no)?))) {
            if task.timeout_ms.is_none() && !task.process.has_no_end && group.ends_with != Some(no) {
                of_peers.insert(no, limit_ms);
            }
        }
    }
    if !of_peers.is_empty() {
        spec.edit_tasks(
            |no| of_peers.get(&no).copied(),
            |limit_ms, task| {
                task.timeout_ms = *limit_ms;
                task.process.has_no_end = limit_ms.is_none();
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestJob;

    #[test]
    fn site_limits_end_no_group_through_a_default() {
        let head = || TestJob::new().task(&[]);
        for (head, ends_with, max_ms, expected) in [
            (head().timeout(6_000), Some(0), Some(9_000), [Some(6_000), Some(9_000)]),
            (head(), Some(0), None, [Some(3_000), Some(3_000 + HEAD_START_MS)]),
            (head().forever(), Some(0), None, [None, None]),
            (head().timeout(6_000), None, None, [Some(6_000), Some(6_000)]),
        ] {
            let mut spec = head.task(&[]).group(&[0, 1], ends_with, &[]).bytes().decode().expect("a job");
            fill_times(TimeLimits::new(Some(3_000), max_ms), &mut spec);
            assert_eq!([0, 1].map(|at: usize| spec.common(&spec.tasks[at]).timeout_ms), expected);
        }
    }

    #[test]
    fn site_limits_of_the_last_queue_leave_no_trace() {
        let job = TestJob::new().task(&[]).forever().task(&[]).task(&[]).task(&[]).timeout(500);
        let job = job.task(&[]).timeout(9_000).total_timeout(9_000).group(&[0, 1], Some(0), &[]);
        let written = job.bytes().decode().expect("a job");
        let tasks = |spec: &JobSpec| spec.tasks.iter().map(|it| spec.common(it).clone()).collect::<Vec<_>>();
        let all =
            [TimeLimits::default(), TimeLimits::new(Some(3_000), None), TimeLimits::new(None, Some(1_000))];
        for (first, next) in all.into_iter().flat_map(|first| all.map(|next| (first, next))) {
            let mut moved = written.clone();
            fill_times(first, &mut moved);
            refill_times(next, &mut moved);
            let mut direct = written.clone();
            fill_times(next, &mut direct);
            assert_eq!(tasks(&moved), tasks(&direct), "{first:?} to {next:?}");
        }
    }
}
