//! The jobs that another tree would keep from their next start. Out of scope: whether the tasks of a group still
//! fit together.

use super::gang::{needs_fabric, suitable_workers};
use crate::unit::domains::largest_domain;
use muster_model::fabric::FabricTree;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::TaskCommon;
use muster_state::State;
use std::collections::BTreeMap;

/// The jobs with an open gang that fits into the domains of the cluster's tree, but not into those of `next`.
#[must_use]
pub fn stranded_jobs(state: &State, next: &FabricTree) -> Vec<JobId> {
    // A verdict reads all workers, and many jobs have equal requests.
    let mut verdicts = BTreeMap::new();
    let mut stranded = Vec::new();
    for job in state.jobs() {
        for no in (0..job.spec.tasks.len() as u32).map(TaskNo) {
            let common = job.common(no);
            let Some(gang) = common.gang.as_deref() else { continue };
            if !needs_fabric(gang) && !next.has_separate_trees() {
                continue;
            }
            let request = (gang, &common.resources, &common.constraints);
            if job.task(no).outcome().is_none()
                && *verdicts.entry(request).or_insert_with(|| loses_domains(state, next, common, gang))
            {
                stranded.push(job.id);
                break;
            }
        }
    }
    stranded
}

fn loses_domains(state: &State, next: &FabricTree, common: &TaskCommon, gang: &Gang) -> bool {
    let workers = suitable_workers(state, common);
    let needed = u64::from(gang.min);
    largest_domain(next, Some(gang), workers.iter().copied()) < needed
        && largest_domain(state.fabric(), Some(gang), workers.iter().copied()) >= needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::fabric::HostPath;
    use muster_state::test_state::{TestJob, TestState};
    use std::sync::Arc;

    fn tree(path: &str) -> FabricTree {
        let host =
            |name: &str| HostPath { host: name.into(), path: path.split('/').map(str::to_owned).collect() };
        FabricTree::from_hosts(["w1", "w2"].map(host)).expect("a tree")
    }

    #[test]
    fn stranded_jobs_are_those_that_lose_their_domains() {
        let mut test = TestState::new();
        for name in ["w1", "w2"] {
            test.register(name, 8, name, &[]);
        }
        let request = test.request();
        test.apply(Command::SetFabric { request, tree: Arc::new(tree("top/a")) });
        let gang = || TestJob::new().task(&[]).workers(2, 2);
        for job in [gang().require("fabric_2"), gang().segment(2), gang().require("fabric_3"), gang()] {
            test.submit(&job);
        }
        assert_eq!(stranded_jobs(&test.state, &tree("a")), [JobId(1)]);
        assert_eq!(stranded_jobs(&test.state, &FabricTree::none()), [JobId(1), JobId(2)]);
    }
}
