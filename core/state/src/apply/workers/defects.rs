//! Drains the workers that report defects, up to a share of their pool. A fault of many machines at once
//! is more likely one of the check, or of something that they share. A worker that is not fit to start
//! tasks is always drained.

use crate::apply::{Answer, Apply};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::fault_record::{Defect, Defects, Response};
use muster_model::workers::worker::{Incarnation, Worker, WorkerState};

impl Apply<'_> {
    pub(crate) fn set_defects(&mut self, id: WorkerId, incarnation: &Incarnation, new: &Defects) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        let (name, response) = (worker.spec.name.clone(), worker.faults.response);
        let old = worker.faults.defects.clone();
        let added: Vec<&Defect> = new.all.iter().filter(|it| !old.all.contains(it)).collect();
        for defect in old.all.iter().filter(|it| !new.has(it)) {
            let detail = format!("{} {} no longer fails", <&str>::from(defect.source), defect.name);
            self.recorded.push(Happened::new(ClusterEventKind::WorkerTested, &name, detail));
        }
        let is_empty = self.state.tokens_of(id).is_empty() && !self.state.awaits_upload(id);
        let worker = self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?;
        worker.faults.defects = new.clone();
        if new.all.is_empty()
            || (response == Some(Response::Overruled) && added.iter().any(|it| !old.has(it)))
        {
            worker.faults.response = None;
        }
        if response == Some(Response::Drained) {
            worker.drain.take_if(|_| new.all.is_empty());
            if let Some(drain) = &mut worker.drain {
                drain.reason = new.text();
            } else if worker.state != WorkerState::Lost {
                (worker.state, worker.changed) = (worker.standing(is_empty), self.stamp);
            }
        }
        self.events.push(Event::WorkerChanged { worker: id });
        // The event of a new drain has the same text.
        if !self.drain_defective(id).contains(&id) {
            let kind = ClusterEventKind::WorkerSuspected;
            self.recorded.extend(added.iter().map(|defect| Happened::new(kind, &name, defect.text())));
        }
        Ok(Reply::Done)
    }

    /// Drains workers with defects in the pool of this one, as far as the limit allows, and returns them.
    fn drain_defective(&mut self, id: WorkerId) -> Vec<WorkerId> {
        let Some(pool) = self.state.workers.get(&id).map(|it| &it.spec.pool) else { return Vec::new() };
        let is_in_pool = |it: &&Worker| it.state != WorkerState::Lost && it.spec.pool == *pool;
        let all: Vec<&Worker> = self.state.workers.values().filter(is_in_pool).collect();
        let drained = all.iter().filter(|it| it.faults.response == Some(Response::Drained)).count();
        let mut chosen = Vec::new();
        for worker in all.iter().filter(|it| it.drain.is_none() && it.faults.response.is_none()) {
            let defects = &worker.faults.defects;
            let Some(first) = defects.all.first() else { continue };
            let is_within_limit = drained + chosen.len() < defects.drains_max(all.len());
            if is_within_limit || defects.stop_tasks() {
                // The others have waited at the limit or are beyond it, so their fault is a common one.
                let incident = (is_within_limit && worker.id == id).then_some(first.source);
                chosen.push((worker.id, incident, defects.text()));
            }
        }
        for (next, incident, reason) in &chosen {
            let _ = self.drain(*next, None, reason);
            if let Some(source) = incident {
                self.add_incident(id, *source);
            }
            if let Some(worker) = self.state.workers.get_mut(next) {
                worker.faults.response = Some(Response::Drained);
            }
        }
        chosen.into_iter().map(|(id, ..)| id).collect()
    }

    /// The drain of an operator has an event even if it replaces another one.
    pub(crate) fn drain_by_hand(&mut self, id: WorkerId, deadline_ms: Option<u64>, reason: &str) -> Answer {
        if let Some(worker) = self.state.worker(id)
            && worker.drain.as_ref().is_some_and(|drain| drain.reason != reason)
        {
            let event = Happened::new(ClusterEventKind::DrainStarted, &worker.spec.name, reason.to_owned());
            self.recorded.push(event);
        }
        self.take_drain_from_repair(id);
        self.drain(id, deadline_ms, reason)
    }

    /// An operator overrules the drain of defects. After another drain, as for a reboot, they still apply.
    pub(super) fn undrain_defective(&mut self, id: WorkerId) {
        let Some(faults) = self.state.workers.get_mut(&id).map(|worker| &mut worker.faults) else { return };
        if faults.response == Some(Response::Drained) {
            faults.response = Some(Response::Overruled);
        } else if !faults.defects.all.is_empty() {
            self.drain_defective(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::command::Command;
    use muster_model::workers::fault_record::Source;

    /// A check that fails before a task.
    const PROLOG: &str = "prolog";

    fn pool() -> TestState {
        let mut test = TestState::new();
        for name in ["w1", "w2", "w3", "w4"] {
            test.register(name, 0, "a", &[]);
        }
        test
    }

    /// Returns the drained workers.
    fn report(test: &mut TestState, worker: u64, checks: &[&str]) -> Vec<u64> {
        let defect =
            |name: &&str| Defect { stops_tasks: *name == PROLOG, ..Defect::new(Source::Check, name, "full") };
        let all = checks.iter().map(defect).collect();
        let (worker, incarnation) = (WorkerId(worker), Incarnation("a".to_owned()));
        test.apply(Command::SetDefects { worker, incarnation, defects: Defects { all, limit: 50 } });
        test.state.workers().filter(|it| !it.takes_work()).map(|it| it.id.0).collect()
    }

    #[test]
    fn defects_drain_only_a_share_of_the_pool() {
        let mut test = pool();
        assert_eq!([1, 2, 3, 4].map(|worker| report(&mut test, worker, &["a"]).len()), [1, 2, 2, 2]);
        assert_eq!(report(&mut test, 1, &[]), [2, 3]);
        assert!(test.state.worker(WorkerId(3)).unwrap().faults.incidents.is_empty());
    }

    #[test]
    fn defect_that_stops_tasks_drains_beyond_the_limit() {
        let mut test = pool();
        assert_eq!([1, 2, 3].map(|worker| report(&mut test, worker, &[PROLOG]).len()), [1, 2, 3]);
        assert_eq!(report(&mut test, 4, &["a"]), [1, 2, 3]);
        assert_eq!(report(&mut test, 4, &["a", PROLOG]), [1, 2, 3, 4]);
        assert!(test.state.worker(WorkerId(4)).unwrap().faults.incidents.is_empty());
        assert_eq!(report(&mut test, 3, &[]), [1, 2, 4]);
    }

    #[test]
    fn defects_respect_the_decisions_of_an_operator() {
        let (mut test, worker) = (pool(), WorkerId(1));
        report(&mut test, 1, &["a"]);
        let request = test.request();
        test.apply(Command::Undrain { request, worker });
        assert!(report(&mut test, 1, &["a"]).is_empty());
        assert_eq!(report(&mut test, 1, &["a", "b"]), [1]);
        let request = test.request();
        test.apply(Command::Drain { request, worker, deadline_ms: None, reason: "repair".to_owned() });
        assert_eq!(report(&mut test, 1, &[]), [1]);
    }
}
