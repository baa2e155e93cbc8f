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
    Some(match small_domains(state, common, 0) {
        Some(DomainShortage::NoLabel) => {
            format!("no worker has the label `{label}`, which `topology` requires")
        }
        Some(shortage) => format!("the task {}", shortage.text(gang, label)),
        None => format!(
            "the task {}; at most {fitting} of one {label} can take it now",
            needs_domain(gang, label)
        ),
    })
}

fn needs_domain(gang: &Gang, label: &str) -> String {
    format!("needs {} workers with the same `{label}`", gang.min)
}

/// Why no domain can hold a gang, even when it is empty.
#[derive(Debug, Clone, Copy)]
pub(super) enum DomainShortage {
    NoLabel,
    TooSmall { largest: u64 },
}

impl DomainShortage {
    /// A sentence without its subject.
    pub fn text(self, gang: &Gang, label: &str) -> String {
        let needs = needs_domain(gang, label);
        match self {
            Self::NoLabel => format!("{needs}, but no worker has that label"),
            Self::TooSmall { largest } => {
                format!("{needs}, but the largest {label} has {largest} that could run it")
            }
        }
    }
}

/// `None` if a domain is large enough, when up to `growth` new machines join it.
pub(super) fn small_domains(state: &State, common: &TaskCommon, growth: u64) -> Option<DomainShortage> {
    let gang = common.gang.as_deref()?;
    let mut expressions = Expressions::new();
    let present = state.workers().filter(|worker| !away::is_replaced(state, worker));
    let suitable = present.filter(|worker| away::fits(worker, common, &mut expressions));
    let largest = largest_domain(Some(gang), suitable.map(|worker| &worker.spec));
    if largest + growth >= u64::from(gang.min) {
        return None;
    }
    let has_label = largest_domain(Some(gang), state.workers().map(|worker| &worker.spec)) > 0;
    Some(if has_label { DomainShortage::TooSmall { largest } } else { DomainShortage::NoLabel })
}
