//! The warning about a task that cannot end before the machines of its pools do. The scheduler does not know
//! this limit: it starts such a task again after each eviction.

use super::blocker::broken_constraints;
use crate::workers::feasible::fits_empty;
use muster_expr::expr::Expressions;
use muster_model::jobs::job_spec::{StopSpec, TaskCommon};
use muster_model::values::duration::Millis;
use muster_model::workers::fleet::Fleet;
use muster_model::workers::worker::WorkerSpec;
use std::collections::BTreeMap;

/// The field that is too long for those of the `workers` that the task must use, and the reason.
pub(super) fn outlives_machines(
    fleet: &Fleet,
    workers: &[&WorkerSpec],
    common: &TaskCommon,
    is_script: bool,
) -> Option<(&'static str, String)> {
    let saves = common.checkpoint.is_some() || common.stop.signal != StopSpec::default().signal;
    if saves || common.deploy.is_some() || fleet.pools.values().all(|pool| pool.lifetime_ms.is_none()) {
        return None;
    }
    let expected = common.process.expected_ms.map(|ms| ("expected", ms));
    let (field, needed_ms) = expected.or(common.timeout_ms.map(|ms| ("timeout", ms)))?;
    let mut expressions = Expressions::new();
    let mut counts: BTreeMap<(u64, &str), u32> = BTreeMap::new();
    for worker in workers {
        if fits_empty(&common.resources, worker)
            && broken_constraints(worker, common, &mut expressions).is_empty()
        {
            let lifetime_ms = fleet.pools.get(&worker.pool).and_then(|pool| pool.lifetime_ms);
            *counts.entry((lifetime_ms.unwrap_or(u64::MAX), worker.pool.as_str())).or_default() += 1;
        }
    }
    // A gang ends with its first machine. At best it has those that last longest, of pools at their maximum.
    let mut missing = common.gang.as_ref().map_or(1, |gang| gang.min);
    let mut longest = counts.keys().next_back().copied();
    for ((lifetime_ms, name), count) in counts.into_iter().rev() {
        missing = missing.saturating_sub(fleet.pools.get(name).map_or(count, |pool| pool.max.max(count)));
        if missing == 0 {
            longest = Some((lifetime_ms, name));
            break;
        }
    }
    // A machine spends a part of its time on its start and its notice, so an equal time is too long.
    let (lifetime_ms, pool) = longest.filter(|(lifetime_ms, _)| needed_ms >= *lifetime_ms)?;
    let advice = if is_script {
        "ask for less with --time, or for other machines with --partition"
    } else {
        "set `checkpoint.dir`, or limit all attempts with `total_timeout`"
    };
    let reason = format!(
        "may run for {}, but the machines of pool {pool} have a lifetime (walltime) of {}; without checkpoints it \
         starts again on each new machine; {advice}",
        Millis(needed_ms),
        Millis(lifetime_ms)
    );
    Some((field, reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::gang::Gang;
    use muster_model::workers::fleet::PoolSpec;
    use muster_state::test_state::worker_spec;

    const MINUTE: u64 = 60_000;

    #[test]
    fn task_without_checkpoints_is_compared_with_the_lifetime_of_all_its_pools() {
        let pool = |minutes: u64| PoolSpec { lifetime_ms: Some(minutes * MINUTE), ..PoolSpec::default() };
        let pools = [("short".to_owned(), pool(30)), ("long".to_owned(), pool(120))].into();
        let fleet = Fleet { pools, ..Fleet::default() };
        let field = |pools: &[&str], common: &TaskCommon| {
            let of_pool = |pool: &&str| WorkerSpec { pool: (*pool).to_owned(), ..worker_spec("w", 8, 0) };
            let workers: Vec<WorkerSpec> = pools.iter().map(of_pool).collect();
            outlives_machines(&fleet, &workers.iter().collect::<Vec<_>>(), common, false)
                .map(|(field, _)| field)
        };
        let mut task = TaskCommon { timeout_ms: Some(60 * MINUTE), ..TaskCommon::default() };
        assert_eq!(field(&["short"], &task), Some("timeout"));
        assert_eq!([field(&["short", "long"], &task), field(&["short", "own"], &task)], [None, None]);
        let gang = Gang { min: 2, max: 2, ..Gang::default() };
        let pair = TaskCommon { gang: Some(Box::new(gang)), ..task.clone() };
        assert_eq!(field(&["short", "own"], &pair), Some("timeout"));
        assert_eq!(field(&["short", "long", "own"], &pair), None);
        task.process.expected_ms = Some(10 * MINUTE);
        assert_eq!(field(&["short"], &task), None);
        task.process.expected_ms = Some(50 * MINUTE);
        assert_eq!(field(&["short"], &task), Some("expected"));
        task.checkpoint = Some(Box::default());
        assert_eq!(field(&["short"], &task), None);
    }
}
