//! What a gang lacks on all workers together, apart from the obstacles of each worker.

use super::away;
use crate::unit::domains::largest_domain;
use muster_expr::expr::Expressions;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::TaskCommon;
use muster_state::State;

/// `workers` is the number of all workers, and `fitting` the most of one domain that can take a rank now.
pub(super) fn of_gang(
    state: &State,
    common: &TaskCommon,
    gang: &Gang,
    workers: u64,
    fitting: u64,
) -> Option<String> {
    let needed = u64::from(gang.min);
    if gang.require.is_some() {
        return of_domains(state, common, fitting);
    }
    let needs = format!("the task needs {needed} workers at the same time");
    if workers < needed {
        return Some(format!("{needs}; the cluster has {workers}"));
    }
    (1..needed).contains(&fitting).then(|| format!("{needs}; {fitting} of {workers} can take it now"))
}

/// What the domains lack that `topology.require` asks for. `None` without that field, or if one has room.
pub(super) fn of_domains(state: &State, common: &TaskCommon, fitting: u64) -> Option<String> {
    let gang = common.gang.as_deref().filter(|gang| fitting < u64::from(gang.min))?;
    let label = gang.require.as_ref()?;
    if largest_domain(Some(gang), state.workers().map(|worker| &worker.spec)) == 0 {
        return Some(format!("no worker has the label `{label}`, which `topology` requires"));
    }
    let mut expressions = Expressions::new();
    let present = state.workers().filter(|worker| !away::is_replaced(state, worker));
    let suitable = present.filter(|worker| away::fits(worker, common, &mut expressions));
    let largest = largest_domain(Some(gang), suitable.map(|worker| &worker.spec));
    let needs = format!("the task needs {} workers with the same `{label}`", gang.min);
    Some(if largest < u64::from(gang.min) {
        format!("{needs}, but the largest {label} has {largest} that could run it")
    } else {
        format!("{needs}; at most {fitting} of one {label} can take it now")
    })
}
