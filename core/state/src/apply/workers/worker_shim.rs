//! Workers whose shim does not answer. It runs the tasks, so the worker can neither start nor stop
//! any. Nothing is placed on it until the shim answers again.

use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::worker::Incarnation;

impl Apply<'_> {
    pub(crate) fn set_worker_shim(&mut self, id: WorkerId, incarnation: &Incarnation, hangs: bool) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.incarnation != *incarnation {
            return Err(Rejection::OldIncarnation { got: incarnation.0.clone() });
        }
        if worker.shim_hangs != hangs
            && let Some(worker) = self.state.workers.get_mut(&id)
        {
            worker.shim_hangs = hangs;
            self.events.push(Event::WorkerChanged { worker: id });
        }
        Ok(Reply::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::command::Command;

    #[test]
    fn hanging_shim_of_a_worker_keeps_new_tasks_away_until_it_answers() {
        let mut test = TestState::with_worker(0);
        let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
        let (worker, incarnation) = (WorkerId(1), Incarnation("a".to_owned()));
        let set = |hangs| Command::SetWorkerShim { worker, incarnation: incarnation.clone(), hangs };
        assert_eq!(test.apply(set(true)).reply, Reply::Done);
        assert_eq!(test.place(index, &[]), None);
        assert_eq!(test.apply(set(false)).reply, Reply::Done);
        assert!(test.place(index, &[]).is_some());
        let old = Incarnation("b".to_owned());
        let rejected = Reply::Rejected(Rejection::OldIncarnation { got: "b".to_owned() });
        let set = Command::SetWorkerShim { worker, incarnation: old, hangs: true };
        assert_eq!(test.apply(set).reply, rejected);
    }
}
