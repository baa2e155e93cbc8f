//! Records what programs outside of Muster hold of a worker's GPUs, for `explain`, the views and the next leader.
//! `apply` refuses no placement for it, because the leader knows newer measurements than the log.

use crate::apply::{Answer, Apply};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::foreign_memory::ForeignMemory;

impl Apply<'_> {
    pub(crate) fn set_foreign_memory(&mut self, id: WorkerId, held: &ForeignMemory) -> Answer {
        let worker = self.state.workers.get(&id).ok_or(Rejection::NoWorker(id))?;
        if worker.foreign_memory != *held
            && let Some(worker) = self.state.workers.get_mut(&id)
        {
            worker.foreign_memory.clone_from(held);
            self.events.push(Event::WorkerChanged { worker: id });
        }
        Ok(Reply::Done)
    }
}
