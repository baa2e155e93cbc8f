//! Tests of workers. Their tasks are the only ones that start on a drained worker. Quotas and reservations
//! do not apply to them, because no other task could use the worker.

use crate::State;
use crate::apply::{Answer, Apply};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::{Placement, Target};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::{GANG_PORTS, Seat, Share};
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::burn_in::{BurnIn, BurnInResult, BurnInStep, Grade};
use muster_model::workers::fault_record::Source;
use muster_model::workers::worker::{Worker, WorkerState};
use std::sync::Arc;

/// The reason of the drain, and the user of the jobs.
const NAME: &str = "burn-in";
/// A new worker waits this long for others that join with it, ms.
const GATHER_MS: u64 = 2_000;
/// The services of a new machine, such as that of DCGM, may start after its worker.
const RETRIES: u32 = 2;
const RETRY_MS: u64 = 60_000;

impl State {
    /// The GPUs that a test of the worker uses.
    #[must_use]
    pub fn tested_gpus(&self, worker: &Worker) -> Vec<Share> {
        let all = (0..).zip(&worker.spec.devices);
        let is_open = |uuid: &str| !self.is_quarantined(uuid) || worker.tests_gpu(uuid);
        let usable = all.filter(|(_, it)| !it.absent && it.mig.is_none() && is_open(&it.uuid));
        usable.map(|(number, _)| Share::whole(number)).collect()
    }

    fn requires_test(&self, worker: &Worker) -> bool {
        self.fleet.pools.get(&worker.spec.pool).is_some_and(|pool| pool.burn_in)
    }
}

impl Apply<'_> {
    pub(crate) fn test_workers(&mut self, workers: &[WorkerId]) -> Answer {
        let indices = workers.iter().filter_map(|id| self.request_test(*id, 0, 0)).count() as u64;
        Ok(Reply::Changed { indices })
    }

    /// Requests the test of a machine that is new in a pool that requires one.
    pub(super) fn test_new_worker(&mut self, id: WorkerId, old: Option<&Worker>) {
        let Some(new) = self.state.worker(id).filter(|it| self.state.requires_test(it)) else { return };
        let differs = |old: &Worker| {
            old.spec.pool != new.spec.pool || old.spec.has_moved(&old.incarnation, &new.incarnation)
        };
        if old.is_none_or(differs) {
            self.request_test(id, GATHER_MS, RETRIES);
        }
    }

    /// In a new cluster, workers can join before the configuration of their pool is in the log.
    pub(super) fn test_first_workers(&mut self) {
        let is_new = |it: &&Worker| self.state.last_token().0 == 0 && it.burn_in.is_none();
        let new: Vec<WorkerId> = self.state.workers().filter(is_new).map(|it| it.id).collect();
        new.into_iter().for_each(|id| self.test_new_worker(id, None));
    }

    fn request_test(&mut self, id: WorkerId, delay_ms: u64, retries: u32) -> Option<()> {
        let worker = self.state.worker(id).filter(|it| it.pending_test().is_none())?;
        let owns_drain = worker.drain.is_none() || worker.burn_in.as_ref().is_some_and(|it| it.owns_drain);
        // A new machine has no past.
        let last = worker.burn_in.as_ref().filter(|_| retries == 0).map(|it| it.verdict.clone());
        let verdict =
            BurnInResult { grade: Grade::Pending, detail: String::new(), ..last.unwrap_or_default() };
        if owns_drain {
            self.drain(id, None, NAME).ok()?;
        }
        let test =
            BurnIn { verdict, owns_drain, due: self.stamp.tick.plus(delay_ms), retries, jobs: Vec::new() };
        self.state.workers.get_mut(&id)?.burn_in = Some(Box::new(test));
        Some(())
    }

    fn test_mut(&mut self, id: WorkerId) -> Option<&mut BurnIn> {
        self.state.workers.get_mut(&id)?.burn_in.as_deref_mut()
    }

    /// An undrain overrules a test.
    pub(super) fn skip_test(&mut self, id: WorkerId) {
        let Some(test) = self.test_mut(id) else { return };
        test.owns_drain = false;
        // The operator accepts the machine as it is now.
        if !std::mem::take(&mut test.verdict.owed).is_empty() {
            test.verdict.readings.clear();
        }
        if test.verdict.grade == Grade::Pending {
            test.verdict = BurnInResult::new(Grade::Incomplete, "an operator has ended the drain");
            let job = test.jobs.last().copied();
            let own = self.state.tokens_of(id).into_iter().filter_map(|it| Some(self.state.attempt(it)?.at));
            let trials: Vec<IndexRef> = own.filter(|at| Some(at.job) == job).collect();
            for at in trials {
                let _ = self.cancel(&Target { job: at.job, task: Some(at.task), index: None });
            }
        }
    }

    pub(crate) fn step_test(&mut self, step: &BurnInStep) -> Answer {
        let done = match step {
            BurnInStep::Round { workers, is_first, spec } => {
                let spec = spec.decode().map_err(|error| Rejection::BadSpec(error.to_string()))?;
                let (tasks, indices) = (spec.tasks.len() as u32, spec.index_total());
                let job = self.add_job(Arc::new(spec), String::new(), NAME.to_owned(), None);
                let _ = self.hold(&Target { job, task: None, index: None });
                for id in workers {
                    self.end_round(*id);
                    if let Some(test) = self.test_mut(*id) {
                        test.jobs.retain(|_| !is_first);
                        test.jobs.push(job);
                    }
                }
                return Ok(Reply::Submitted { job, tasks, indices });
            }
            BurnInStep::Start(all) => all.iter().filter_map(|(at, on)| self.start_trial(*at, on)).count(),
            BurnInStep::End(all) => all.iter().filter_map(|(id, it)| self.end_test(*id, it)).count(),
        };
        Ok(Reply::Changed { indices: done as u64 })
    }

    /// Cancels what is left of the worker's last round, which may be that of an earlier leader.
    fn end_round(&mut self, id: WorkerId) {
        if let Some(job) = self.test_mut(id).and_then(|test| test.jobs.last().copied()) {
            let _ = self.cancel(&Target { job, task: None, index: None });
        }
    }

    fn start_trial(&mut self, at: IndexRef, workers: &[WorkerId]) -> Option<()> {
        let job = self.state.job(at.job)?;
        job.tasks()
            .get(at.task.0 as usize)?
            .indices
            .state(at.index)
            .filter(|it| *it == IndexState::Pending)?;
        let common = job.common(at.task);
        let seat = |id: &WorkerId| {
            let worker = self.state.worker(*id).filter(|it| it.pending_test().is_some() && !it.leaves())?;
            let seat = Seat { worker: *id, devices: self.state.tested_gpus(worker) };
            (worker.state == WorkerState::Drained && self.has_room(&seat, &common.resources, true))
                .then_some(seat)
        };
        let seats: Vec<Seat> = workers.iter().map(seat).collect::<Option<_>>()?;
        let first = seats.first().filter(|_| common.takes_seats(seats.len()))?.worker;
        // Workers may share a host.
        let port = GANG_PORTS.end - 1 - (first.0 % GANG_PORTS.len() as u64) as u16;
        let port = if common.gang.is_some() { port } else { 0 };
        self.grant(&Placement { at, seats, port });
        self.changes.reread(at.job, at.task);
        for id in workers {
            let worker = self.state.workers.get_mut(id)?;
            worker.state = WorkerState::Draining;
            // The deadline was for the tasks of users.
            worker.drain.iter_mut().for_each(|drain| drain.deadline = None);
            self.events.push(Event::WorkerChanged { worker: *id });
        }
        Some(())
    }

    fn end_test(&mut self, id: WorkerId, verdict: &BurnInResult) -> Option<()> {
        self.end_round(id);
        let worker = self.state.worker(id)?;
        let (mut test, is_required) = (worker.pending_test()?.clone(), self.state.requires_test(worker));
        self.recorded.push(Happened::new(ClusterEventKind::WorkerTested, &worker.spec.name, verdict.text()));
        let last = std::mem::replace(&mut test.verdict, verdict.clone());
        if verdict.grade != Grade::Passed {
            test.verdict.readings = last.readings;
            test.verdict.owed.extend(last.owed.into_iter().filter(|part| !verdict.owed.contains(part)));
        }
        let must_pass = is_required || !test.verdict.owed.is_empty();
        let (has_failed, is_incomplete) =
            (verdict.grade == Grade::Failed, verdict.grade == Grade::Incomplete);
        if has_failed && !verdict.is_shared {
            self.add_incident(id, Source::BurnIn);
        } else if is_incomplete && is_required && test.retries > 0 {
            (test.verdict.grade, test.due) = (Grade::Pending, self.stamp.tick.plus(RETRY_MS));
            test.retries -= 1;
        }
        if has_failed || (is_incomplete && must_pass && test.owns_drain) {
            let _ = self.drain(id, None, &verdict.text());
        } else if std::mem::take(&mut test.owns_drain) {
            let _ = self.undrain(id);
        }
        *self.test_mut(id)? = test;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestState, worker_spec};
    use muster_model::command::Command;
    use muster_model::workers::fleet::{Fleet, PoolSpec};
    use muster_model::workers::worker::Incarnation;

    const W1: WorkerId = WorkerId(1);

    fn joined() -> TestState {
        let mut test = TestState::new();
        let pools =
            [(worker_spec("w1", 8, 0).pool, PoolSpec { burn_in: true, ..PoolSpec::default() })].into();
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
        test.register("w1", 0, "a", &[]);
        test
    }

    fn end(test: &mut TestState, grade: Grade) -> (bool, Option<Grade>) {
        test.apply(Command::BurnIn(Box::new(BurnInStep::End(vec![(W1, BurnInResult::new(grade, "x"))]))));
        let worker = test.state.worker(W1).unwrap();
        (worker.takes_work(), worker.admission())
    }

    #[test]
    fn burn_in_of_a_pool_admits_only_a_worker_that_passes() {
        assert_eq!(end(&mut joined(), Grade::Passed), (true, None));
        let mut test = joined();
        for expected in [Grade::Pending, Grade::Pending, Grade::Incomplete] {
            assert_eq!(end(&mut test, Grade::Incomplete), (false, Some(expected)));
        }
    }

    #[test]
    fn burn_in_leaves_a_failed_machine_to_the_autoscaler() {
        let mut test = joined();
        assert_eq!(end(&mut test, Grade::Failed), (false, Some(Grade::Failed)));
        let workers = vec![(W1, Incarnation("a".to_owned()))];
        test.apply(Command::ScaleIn { workers, deadline_ms: 0, reason: String::new() });
        assert!(test.state.worker(W1).unwrap().leaves());
    }

    #[test]
    fn burn_in_does_not_end_the_drain_of_an_operator() {
        let mut test = joined();
        let request = test.request();
        test.apply(Command::Drain { request, worker: W1, deadline_ms: None, reason: "repair".to_owned() });
        assert_eq!(end(&mut test, Grade::Passed), (false, None));
    }

    #[test]
    fn burn_in_that_has_failed_drains_until_a_pass() {
        let mut test = TestState::with_worker(0);
        let failed = BurnInResult { owed: vec!["dcgmi".to_owned()], ..BurnInResult::new(Grade::Failed, "x") };
        let gap = || BurnInResult::new(Grade::Incomplete, "x");
        let serves = [failed, gap(), gap(), BurnInResult::new(Grade::Passed, "x"), gap()].map(|verdict| {
            let request = test.request();
            test.apply(Command::TestWorkers { request, workers: vec![W1] });
            test.apply(Command::BurnIn(Box::new(BurnInStep::End(vec![(W1, verdict)]))));
            test.state.worker(W1).unwrap().takes_work()
        });
        assert_eq!(serves, [false, false, false, true, true]);
    }
}
