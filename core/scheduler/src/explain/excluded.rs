//! The state's answers to the rules that exclude workers, and the obstacle for each reason. A cycle has them
//! from the leader's view, which other members lack.

use super::avoided_worker::{has_failed, is_avoided};
use super::blocker::{Obstacle, taken_port};
use super::reserved::Reserved;
use crate::exclusions::{Exclusion, Exclusions, KnownCluster, may_wait_for_another_worker};
use crate::workers::facts::Facts;
use muster_model::ids::{IndexRef, TaskNo, WorkerId};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::queues::reservation::Reservation;
use muster_model::time::Tick;
use muster_model::workers::reboot_wait::{RebootAdmission, SHORT_LIMIT};
use muster_model::workers::worker::{Worker, WorkerSpec};
use muster_state::{Job, State};

/// It names no user, who can be of another team.
const OF_OTHER_USER: &str = "the worker cannot separate users, and belongs to the first one that ran a task on it; \
                             an operator can run it as root, or share it with `isolation = \"none\"`";

struct KnownState<'a> {
    state: &'a State,
    job: &'a Job,
    /// `None` for any index of the task.
    index: Option<u32>,
    now: Tick,
}

impl KnownState<'_> {
    fn matching(&self, rule: impl Fn(&Worker) -> bool) -> Vec<WorkerId> {
        self.state.workers().filter(|worker| rule(worker)).map(|worker| worker.id).collect()
    }
}

impl KnownCluster for KnownState<'_> {
    fn workers_where(&self, rule: &dyn Fn(&WorkerSpec) -> bool) -> Vec<WorkerId> {
        self.matching(|worker| rule(&worker.spec))
    }

    fn reservations(&self) -> Vec<&Reservation> {
        self.state.reservations().values().collect()
    }

    fn of_other_users(&self) -> Vec<WorkerId> {
        self.matching(|worker| worker.refuses_user(&self.job.user))
    }

    fn with_port(&self) -> Vec<WorkerId> {
        self.matching(|worker| taken_port(self.state, worker, self.job).is_some())
    }

    fn refusing_for_reboot(&self, spec: &JobSpec, common: &TaskCommon) -> Vec<WorkerId> {
        self.matching(|worker| worker.reboot_refuses(spec, common))
    }

    /// The state has the order of the cheaper pool instead, which `of_cluster` names.
    fn spared(&self, _: &mut Facts, _: &TaskCommon) -> Vec<WorkerId> {
        Vec::new()
    }

    fn failed_at_once(&self, at: IndexRef) -> Vec<WorkerId> {
        if !has_failed(self.job, at.task, self.index) {
            return Vec::new();
        }
        self.matching(|worker| is_avoided(self.state, self.job, at.task, worker.id, self.now))
    }

    /// A last choice is no reason for a wait.
    fn failed_late(&self, _: IndexRef) -> Vec<WorkerId> {
        Vec::new()
    }
}

fn awaited_reboot(worker: &Worker) -> Obstacle {
    let fields = if worker.reboot_admission() == Some(RebootAdmission::Brief) {
        "`checkpoint.signal`"
    } else {
        "`checkpoint.dir`, `watch` or `signal`"
    };
    Obstacle::Reserved(format!(
        "the worker awaits a reboot for its repair, and takes only tasks with {fields}, \
         or a `timeout` of at most {SHORT_LIMIT}, outside of groups and services"
    ))
}

impl Reserved<'_> {
    pub fn exclusions(&self, job: &Job, no: TaskNo, index: Option<u32>) -> Exclusions {
        let known = KnownState { state: self.state, job, index, now: self.now };
        let common = job.common(no);
        let mut excluded = Exclusions::of_task(&known, &mut Facts::default(), &job.spec, common, self.now);
        let at = IndexRef::new(job.id, no, index.unwrap_or(0));
        excluded.add_failures(&known, at, may_wait_for_another_worker(common));
        excluded
    }

    /// The obstacle of a worker with its exclusion and the reservations of tasks. `own` is the one without
    /// them, which stays if it would outlast them.
    pub fn obstacle(
        &self,
        job: &Job,
        no: TaskNo,
        worker: &Worker,
        excluded: &Exclusions,
        own: Option<Obstacle>,
    ) -> Option<Obstacle> {
        let of_exclusion = excluded.reason(worker.id).and_then(|reason| match reason {
            Exclusion::OtherUser => {
                own.as_ref().is_none_or(Obstacle::may_end).then(|| Obstacle::Never(OF_OTHER_USER.to_owned()))
            }
            Exclusion::PortTaken => {
                taken_port(self.state, worker, job).filter(|_| own.as_ref().is_none_or(Obstacle::may_end))
            }
            Exclusion::AwaitsReboot => {
                matches!(own, None | Some(Obstacle::Busy)).then(|| awaited_reboot(worker))
            }
            Exclusion::Reserved => {
                self.of_operator(job, no, worker).filter(|_| matches!(own, None | Some(Obstacle::Busy)))
            }
            // These hold only while the index has an alternative, so `of_cluster` names them for all workers.
            Exclusion::Spared | Exclusion::FailedAtOnce | Exclusion::FailedLate => None,
        });
        of_exclusion.or(own).or_else(|| self.of_task(job, no, worker))
    }
}
