//! Replaces the tree of the fabric, and finds the domains of a new attempt. An import changes no worker and no
//! attempt.

use crate::apply::Apply;
use muster_model::command::Placement;
use muster_model::fabric::{FabricTree, UsedDomains};
use muster_model::reply::Reply;
use muster_model::workers::worker::WorkerSpec;
use std::sync::Arc;

impl Apply<'_> {
    /// The reply is 0 if the cluster has this tree already.
    pub(crate) fn set_fabric(&mut self, tree: &Arc<FabricTree>) -> Reply {
        let is_new = self.state.fabric() != tree;
        if is_new {
            self.state.fabric.edit().clone_from(tree);
        }
        Reply::Changed { indices: u64::from(is_new) }
    }

    /// Empty without a tree or segments.
    pub(crate) fn used_domains(&self, placement: &Placement) -> Vec<UsedDomains> {
        let at = placement.at;
        let gang = self.state.job(at.job).and_then(|job| job.common(at.task).gang.as_deref());
        if self.state.fabric().is_empty() && gang.is_none_or(|gang| gang.segment == 0) {
            return Vec::new();
        }
        let workers = placement.seats.iter().filter_map(|seat| self.state.worker(seat.worker));
        let workers: Vec<&WorkerSpec> = workers.map(|worker| &worker.spec).collect();
        self.state.fabric().used_by(&workers)
    }
}
