//! Workers that an operator removed. Their agents may still run, or return after the machine was
//! off. They must not take work again until the machine joins as a new worker. The owner of a worker whose
//! instance has ended is remembered here too, because the instance may start again with its disk.

use crate::apply::{Answer, Apply};
use muster_model::ids::WorkerId;
use muster_model::reply::Rejection;
use muster_model::workers::worker::{Incarnation, RemovedWorker, Worker};

/// Maximum number of remembered removals. Above it, the oldest one is forgotten.
const REMOVED_MAX: usize = 4_096;

/// The key of a worker's data directory, which outlives reboots. A worker that joins again has a new
/// directory. Names of workers contain no slash.
fn key(name: &str, incarnation: &Incarnation) -> String {
    format!("{name}/{}", incarnation.directory())
}

impl Apply<'_> {
    /// Removes a worker because `user` requested it.
    pub(crate) fn remove_worker(
        &mut self,
        id: WorkerId,
        incarnation: Option<&Incarnation>,
        user: &str,
    ) -> Answer {
        let worker = self.state.workers.get(&id).cloned();
        let reply = self.forget(id, incarnation)?;
        if let Some(worker) = worker {
            self.remember_removal(
                &worker,
                RemovedWorker { at: self.stamp, by: user.to_owned(), owner: None },
            );
        }
        Ok(reply)
    }

    /// Removes a worker whose instance has ended.
    pub(crate) fn forget_ended(&mut self, id: WorkerId, incarnation: Option<&Incarnation>) -> Answer {
        let owned = self.state.workers.get(&id).filter(|worker| worker.owner().is_some()).cloned();
        let reply = self.forget(id, incarnation)?;
        if let Some(worker) = owned {
            let owner = worker.owner().map(str::to_owned);
            self.remember_removal(&worker, RemovedWorker { at: self.stamp, by: String::new(), owner });
        }
        Ok(reply)
    }

    /// The user that owned this data directory when its instance ended.
    pub(super) fn former_owner(&self, name: &str, incarnation: &Incarnation) -> Option<&str> {
        self.state.removed_workers.get(&key(name, incarnation))?.owner.as_deref()
    }

    fn remember_removal(&mut self, worker: &Worker, row: RemovedWorker) {
        let removed = &mut self.state.removed_workers;
        if removed.len() >= REMOVED_MAX {
            // Most ended instances never return, so they must not displace the decisions of operators.
            let oldest = removed.iter().min_by_key(|(_, row)| (row.owner.is_none(), row.at.tick));
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                removed.remove(&oldest);
            }
        }
        removed.insert(key(&worker.spec.name, &worker.incarnation), row);
    }

    /// Rejects the registration of a removed worker.
    pub(crate) fn check_not_removed(&self, name: &str, incarnation: &Incarnation) -> Result<(), Rejection> {
        match self.state.removed_workers.get(&key(name, incarnation)).filter(|row| row.owner.is_none()) {
            Some(row) => Err(Rejection::WorkerRemoved { worker: name.to_owned(), by: row.by.clone() }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::command::Command;
    use muster_model::reply::Reply;

    const BEFORE: &str = "boot1-00000001aaaaaaaa";
    /// The same directory after a reboot.
    const REBOOTED: &str = "boot2-00000001bbbbbbbb";
    const OTHER_DIRECTORY: &str = "boot2-00000002aaaaaaaa";

    /// Removes the lost worker w1.
    fn removed(by_user: bool) -> TestState {
        let mut test = TestState::new();
        test.register("w1", 0, BEFORE, &[]);
        test.lose(BEFORE);
        let request = by_user.then(|| test.request());
        let forget = Command::Forget { request, worker: WorkerId(1), incarnation: None };
        assert_eq!(test.apply(forget).reply, Reply::Done);
        test
    }

    #[test]
    fn removed_worker_is_rejected_until_it_joins_with_a_new_directory() {
        let mut test = removed(true);
        let rejected =
            Reply::Rejected(Rejection::WorkerRemoved { worker: "w1".to_owned(), by: "ann".to_owned() });
        for incarnation in [BEFORE, REBOOTED] {
            assert_eq!(test.register("w1", 0, incarnation, &[]), rejected, "{incarnation}");
        }
        let joined = Reply::Registered { worker: WorkerId(2) };
        assert_eq!(test.register("w1", 0, OTHER_DIRECTORY, &[]), joined);
        assert_eq!(test.register("w1", 0, REBOOTED, &[]), rejected, "the old directory stays removed");
    }

    #[test]
    fn removed_worker_may_return_if_its_instance_ended() {
        let mut test = removed(false);
        let joined = Reply::Registered { worker: WorkerId(2) };
        assert_eq!(test.register("w1", 0, REBOOTED, &[]), joined);
    }

    #[test]
    fn removed_workers_are_limited() {
        let mut test = TestState::new();
        let row = RemovedWorker { at: muster_model::time::Stamp::default(), by: String::new(), owner: None };
        for number in 0..REMOVED_MAX {
            test.state.removed_workers.insert(format!("old{number}/x"), row.clone());
        }
        test.tick = 5;
        test.register("w1", 0, BEFORE, &[]);
        test.lose(BEFORE);
        let request = Some(test.request());
        test.apply(Command::Forget { request, worker: WorkerId(1), incarnation: None });
        assert_eq!(test.state.removed_workers.len(), REMOVED_MAX);
        assert!(test.state.removed_workers.contains_key("w1/00000001"));
    }
}
