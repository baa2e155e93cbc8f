//! Why a replica is not placed, in one sentence and from the leader's view. `explain` gives the full answer
//! from the state, but only while the job waits.

use crate::plan::Facts;
use crate::view::{View, WorkerView};
use crate::workers::feasible::{can_take, could_ever_fit};
use crate::workers::ranking::Ask;
use muster_model::ids::{JobId, TaskNo};

impl View {
    /// Why the first task of a job has no attempt.
    #[must_use]
    pub fn why_unplaced(&self, id: JobId) -> String {
        let found = self.job(id).and_then(|job| Some((job, job.spec.common(job.spec.task(TaskNo(0))?))));
        let Some((job, common)) = found else { return "its job has ended".to_owned() };
        if job.held {
            return "its job is held".to_owned();
        }
        let ask = Ask { resources: common.resources.clone(), constraints: common.constraints.clone() };
        let mut facts = Facts::default();
        let mut workers: Vec<&WorkerView> = self.workers.values().filter(|it| Self::is_usable(it)).collect();
        if workers.is_empty() {
            return "no worker takes work".to_owned();
        }
        workers.retain(|it| facts.hold_of_kind(&ask, &it.worker.spec));
        if workers.is_empty() {
            return format!("no worker that takes work satisfies {}", ask.constraints.join(" && "));
        }
        if let Err(shortfall) = could_ever_fit(&ask.resources, workers.iter().map(|it| &it.worker.spec)) {
            return format!("it {}", shortfall.message);
        }
        let free = workers.iter().filter(|it| can_take(&ask.resources, &it.worker.spec, &it.used)).count();
        let needed = common.gang.as_ref().map_or(1, |gang| gang.min as usize);
        let room = format!("{free} of {} suitable workers have room for it", workers.len());
        if free < needed {
            return format!("{room}, and it needs {needed}");
        }
        format!("{room}, but a quota, a reservation, a circuit breaker or a port in use excludes them")
    }
}
