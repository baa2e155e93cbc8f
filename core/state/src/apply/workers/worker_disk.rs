//! Workers whose disk has no space for new tasks. Nothing is placed on them until they report space
//! again. Their running tasks continue.

use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::worker::Incarnation;

impl Apply<'_> {
    pub(crate) fn set_worker_disk(&mut self, id: WorkerId, incarnation: &Incarnation, full: bool) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        self.mark_disk(id, full);
        Ok(Reply::Done)
    }

    /// A worker refused to start the attempt because its disk is full. Its next heartbeat reports the
    /// same, but other tasks would be placed there until then.
    pub(crate) fn note_refusal(&mut self, attempt: &Attempt, cause: &Cause) {
        if cause.kind() == CauseKind::DiskFull
            && let [seat] = &attempt.seats[..]
        {
            self.mark_disk(seat.worker, true);
        }
    }

    fn mark_disk(&mut self, id: WorkerId, full: bool) {
        if self.state.workers.get(&id).is_none_or(|worker| worker.disk_full == full) {
            return;
        }
        if let Some(worker) = self.state.workers.get_mut(&id) {
            worker.disk_full = full;
            self.events.push(Event::WorkerChanged { worker: id });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::command::Command;
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::job::IndexState;

    #[test]
    fn full_worker_disk_keeps_tasks_waiting_and_fails_none() {
        let mut test = TestState::new();
        test.register("w1", 0, "a", &[]);
        test.register("w2", 0, "a", &[]);
        let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
        let incarnation = Incarnation("a".to_owned());
        for _ in 0..5 {
            let token = test.place(index, &[]).expect("placed");
            test.end(token, index, Outcome::Launch(CauseKind::DiskFull.because("1 MiB is left")));
            test.tick += 1_000;
            assert_eq!((test.index_state(index), test.place(index, &[])), (IndexState::Pending, None));
            // The worker has space again.
            let (worker, incarnation) = (WorkerId(1), incarnation.clone());
            test.apply(Command::SetWorkerDisk { worker, incarnation, full: false });
        }
        assert!(test.state.breakers().is_empty(), "{:?}", test.state.breakers());
    }

    #[test]
    fn full_worker_disk_is_reported_by_the_registered_incarnation_only() {
        let mut test = TestState::with_worker(0);
        let of = |incarnation: &str| Incarnation(incarnation.to_owned());
        let set = |incarnation| Command::SetWorkerDisk { worker: WorkerId(1), incarnation, full: true };
        let rejected = Reply::Rejected(Rejection::OldIncarnation { got: "b".to_owned() });
        assert_eq!(test.apply(set(of("b"))).reply, rejected);
        assert_eq!(test.apply(set(of("a"))).reply, Reply::Done);
        let is_full = |test: &TestState| test.state.worker(WorkerId(1)).map(|worker| worker.disk_full);
        assert_eq!(is_full(&test), Some(true));
        // Another data directory can be on another disk.
        test.register("w1", 0, "b", &[]);
        assert_eq!(is_full(&test), Some(false));
    }
}
