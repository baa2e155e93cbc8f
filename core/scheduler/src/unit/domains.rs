//! What `topology.require` means: all ranks of an index are in one *domain*, which is the workers with the same
//! value of that label. Without the field, all workers are one domain. Out of scope: the choice among domains
//! and within one (`gang::topology`).
//!
//! `FabricTree::label_value` gives the value of a label or level for a worker, and `FabricTree::segment_domain` its
//! domain for segments. They are in the model, because `apply` checks plans with them.

use muster_model::jobs::gang::Gang;
use muster_model::workers::worker::WorkerSpec;
use std::collections::BTreeMap;

/// The name of the worker's domain. `None` if the worker lacks the required label, and so takes no rank.
pub(crate) fn domain_of<'a>(gang: Option<&Gang>, worker: &'a WorkerSpec) -> Option<&'a str> {
    let Some(label) = gang.and_then(|gang| gang.require.as_ref()) else { return Some("") };
    worker.labels.get(label).map(String::as_str).filter(|value| !value.is_empty())
}

/// Whether two ranks of one index may be on these workers.
pub(crate) fn share_domain(gang: &Gang, one: &WorkerSpec, other: &WorkerSpec) -> bool {
    domain_of(Some(gang), one).is_some_and(|domain| domain_of(Some(gang), other) == Some(domain))
}

/// The largest number of these workers that one index can use together.
pub(crate) fn largest_domain<'a>(gang: Option<&Gang>, workers: impl Iterator<Item = &'a WorkerSpec>) -> u64 {
    let mut sizes: BTreeMap<&str, u64> = BTreeMap::new();
    for domain in workers.filter_map(|worker| domain_of(gang, worker)) {
        *sizes.entry(domain).or_default() += 1;
    }
    sizes.into_values().max().unwrap_or(0)
}
