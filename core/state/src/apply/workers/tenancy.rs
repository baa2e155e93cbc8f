//! Gives a worker that cannot separate users to its first user, and keeps the tasks of others from it.

use crate::apply::Apply;
use muster_model::command::Placement;
use muster_model::event::Event;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::workers::tenancy::{Tenancy, removed_owner};
use muster_model::workers::worker::{Incarnation, RemovedWorker, Worker, WorkerSpec};

impl Apply<'_> {
    /// The tenancy of a worker that registers. `old` is its row so far.
    pub(super) fn tenancy_of(
        &self,
        old: Option<&Worker>,
        spec: &WorkerSpec,
        incarnation: &Incarnation,
    ) -> Option<Tenancy> {
        if !self.state.rules().workers_have_owners() || !spec.lacks_isolation() {
            return None;
        }
        let same_directory = old.filter(|old| old.incarnation.directory() == incarnation.directory());
        if same_directory.is_some_and(Worker::is_shared_since_upgrade) {
            return None;
        }
        let owner = same_directory
            .and_then(Worker::owner)
            .or_else(|| self.former_owner(&spec.name, incarnation))
            .or_else(|| self.oldest_user(old?, incarnation));
        Some(owner.map_or(Tenancy::Unclaimed, |user| Tenancy::OwnedBy(user.to_owned())))
    }

    /// The user of the oldest live attempt in the data directory of `incarnation`. A worker has some if it has
    /// separated users until now, or if the delayed registration of another directory has replaced its row.
    fn oldest_user(&self, worker: &Worker, incarnation: &Incarnation) -> Option<&str> {
        let is_there = |token: &Token| {
            worker.granted_to(*token).is_some_and(|it| it.directory() == incarnation.directory())
        };
        let oldest = self.state.tokens_of(worker.id).into_iter().filter(is_there).min()?;
        Some(&self.state.job(self.state.attempt(oldest)?.at.job)?.user)
    }

    pub(crate) fn owners_admit(&self, placement: &Placement) -> bool {
        placement.seats.iter().all(|seat| self.owner_admits(seat.worker, placement.at.job))
    }

    pub(crate) fn owner_admits(&self, worker: WorkerId, job: JobId) -> bool {
        let owner = self.state.worker(worker).and_then(Worker::owner);
        owner.is_none_or(|owner| self.state.job(job).is_some_and(|job| job.user == owner))
    }

    /// Gives the worker to the user of the job, if it is unclaimed.
    pub(crate) fn claim_worker(&mut self, id: WorkerId, job: JobId) {
        if !self.state.worker(id).is_some_and(Worker::is_unclaimed) {
            return;
        }
        let Some(user) = self.state.job(job).map(|job| job.user.clone()) else { return };
        if let Some(worker) = self.state.workers.get_mut(&id) {
            worker.tenancy = Some(Tenancy::OwnedBy(user));
        }
        self.events.push(Event::WorkerChanged { worker: id });
    }

    /// Whether [`Self::abandon_workers`] would change something.
    pub(crate) fn owns_worker(&self, user: &str) -> bool {
        self.state.workers().any(|worker| worker.owner() == Some(user))
            || self.state.removed_workers.iter().any(|(_, row)| row.owner.as_deref() == Some(user))
    }

    /// Keeps all tasks from the workers of a removed user, and from the disks of that user's ended instances.
    pub(crate) fn abandon_workers(&mut self, user: &str) {
        let owned = self.state.workers().filter(|worker| worker.owner() == Some(user));
        let owned: Vec<WorkerId> = owned.map(|worker| worker.id).collect();
        for id in owned {
            if let Some(worker) = self.state.workers.get_mut(&id) {
                worker.tenancy = Some(Tenancy::OwnedBy(removed_owner(user)));
            }
            self.events.push(Event::WorkerChanged { worker: id });
        }
        let ended = self.state.removed_workers.iter().filter(|(_, row)| row.owner.as_deref() == Some(user));
        let ended: Vec<(String, RemovedWorker)> =
            ended.map(|(key, row)| (key.clone(), row.clone())).collect();
        for (key, row) in ended {
            self.state.removed_workers.insert(key, RemovedWorker { owner: Some(removed_owner(user)), ..row });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::access::grants::{AccessChange, Grant, Role};
    use muster_model::command::Command;
    use muster_model::compat::version::{BASELINE, CURRENT};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::placement::Seat;
    use muster_model::reply::Reply;

    const NOT_ROOT: &str = "cgroup2 none not root";
    const FIRST: &str = "boot1-00000001aaaaaaaa";
    const REBOOTED: &str = "boot2-00000001bbbbbbbb";
    const EMPTIED: &str = "boot2-00000002aaaaaaaa";

    fn tenancy(test: &TestState) -> Option<Tenancy> {
        test.state.workers().next().expect("a worker").tenancy.clone()
    }

    fn of_ann() -> Tenancy {
        Tenancy::OwnedBy("ann".to_owned())
    }

    /// A worker with this isolation, on which a task of ann has ended.
    fn used(isolation: &str) -> TestState {
        let mut test = TestState::new();
        test.register_with_isolation("w1", FIRST, isolation);
        let job = test.submit(&TestJob::new().task(&[]));
        test.run(at(job, 0, 0), Outcome::Exit(0));
        test
    }

    #[test]
    fn tenancy_needs_a_level_none_that_no_operator_has_chosen() {
        for (isolation, expected) in [
            (NOT_ROOT, Some(of_ann())),
            ("none none not configured", Some(of_ann())),
            ("cgroup2 none as configured", None),
            ("none user no cgroups", None),
            ("cgroup2 sandbox", None),
        ] {
            assert_eq!(tenancy(&used(isolation)), expected, "{isolation}");
        }
    }

    #[test]
    fn tenancy_refuses_the_second_user_of_one_plan() {
        let mut test = TestState::new();
        test.register_with_isolation("w1", FIRST, NOT_ROOT);
        let jobs = ["ann", "bob", "ann"].map(|user| test.submit_as(user, &TestJob::new().task(&[])));
        let placements = jobs.map(|job| Placement::single(at(job, 0, 0), Seat::whole(WorkerId(1), &[])));

        let reply = test.apply(Command::ApplyPlan { placements: placements.to_vec() }).reply;

        assert!(matches!(reply, Reply::Placed { refused: 1, .. }), "{reply:?}");
        assert_eq!(jobs.map(|job| test.state.live_of_job(JobId(job)).count()), [1, 0, 1]);
    }

    #[test]
    fn tenancy_lasts_until_the_directory_is_empty_or_an_operator_shares_the_worker() {
        for (incarnation, isolation, expected) in [
            (REBOOTED, NOT_ROOT, Some(of_ann())),
            (EMPTIED, NOT_ROOT, Some(Tenancy::Unclaimed)),
            (FIRST, "cgroup2 none as configured", None),
        ] {
            let mut test = used(NOT_ROOT);
            test.lose(FIRST);
            test.register_with_isolation("w1", incarnation, isolation);
            assert_eq!(tenancy(&test), expected, "{incarnation} {isolation}");
        }
    }

    #[test]
    fn tenancy_returns_with_the_disk_of_an_ended_instance() {
        for (incarnation, expected) in [(REBOOTED, of_ann()), (EMPTIED, Tenancy::Unclaimed)] {
            let mut test = used(NOT_ROOT);
            test.lose(FIRST);
            test.apply(Command::Forget { request: None, worker: WorkerId(1), incarnation: None });
            test.register_with_isolation("w1", incarnation, NOT_ROOT);
            assert_eq!(tenancy(&test), Some(expected), "{incarnation}");
        }
    }

    #[test]
    fn tenancy_begins_when_a_busy_worker_loses_its_isolation() {
        let mut test = TestState::new();
        test.register_with_isolation("w1", FIRST, "cgroup2 sandbox");
        let job = test.submit(&TestJob::new().task(&[]));
        test.place(at(job, 0, 0), &[]).expect("placed");
        test.register_with_isolation("w1", FIRST, NOT_ROOT);
        assert_eq!(tenancy(&test), Some(of_ann()));
    }

    #[test]
    fn tenancy_spares_a_worker_from_before_the_upgrade() {
        let mut test = TestState::new();
        test.apply(Command::Bootstrap { version: BASELINE });
        test.register_with_isolation("w1", FIRST, NOT_ROOT);
        test.apply(Command::SetVersion { version: CURRENT });
        test.register_with_isolation("w1", REBOOTED, NOT_ROOT);
        assert_eq!(tenancy(&test), None);
        test.register_with_isolation("w1", EMPTIED, NOT_ROOT);
        assert_eq!(tenancy(&test), Some(Tenancy::Unclaimed));
    }

    fn change_access(test: &mut TestState, change: AccessChange) {
        let request = test.request();
        let reply = test.apply(Command::ChangeAccess { request, change: Box::new(change) }).reply;
        assert!(matches!(reply, Reply::Changed { .. }), "{reply:?}");
    }

    fn add_ann(test: &mut TestState) {
        let grant = Grant::everywhere(Role::Contributor);
        change_access(test, AccessChange::GrantRole { user: "ann".to_owned(), grant });
    }

    fn remove_ann(test: &mut TestState) {
        change_access(test, AccessChange::RemoveUser { user: "ann".to_owned() });
    }

    #[test]
    fn tenancy_of_a_removed_user_passes_to_nobody() {
        for has_ended in [false, true] {
            let mut test = used(NOT_ROOT);
            test.lose(FIRST);
            if has_ended {
                test.apply(Command::Forget { request: None, worker: WorkerId(1), incarnation: None });
            }
            remove_ann(&mut test);
            add_ann(&mut test);
            test.register_with_isolation("w1", REBOOTED, NOT_ROOT);
            assert!(test.state.workers().all(|it| it.is_abandoned() && it.refuses_user("ann")));
            assert_eq!(tenancy(&test), Some(Tenancy::OwnedBy(removed_owner("ann"))));
            test.lose(REBOOTED);
            test.register_with_isolation("w1", EMPTIED, NOT_ROOT);
            assert_eq!(tenancy(&test), Some(Tenancy::Unclaimed));
        }
    }

    #[test]
    fn tenancy_by_a_job_that_outlasts_its_user_ends_when_the_name_returns() {
        let mut test = TestState::new();
        test.register_with_isolation("w1", FIRST, NOT_ROOT);
        add_ann(&mut test);
        let job = test.submit(&TestJob::new().task(&[]));
        remove_ann(&mut test);
        test.run(at(job, 0, 0), Outcome::Exit(0));
        assert_eq!(tenancy(&test), Some(of_ann()));
        add_ann(&mut test);
        assert_eq!(tenancy(&test), Some(Tenancy::OwnedBy(removed_owner("ann"))));
    }
}
