//! For how long this member has known that certain leases are not renewed any more: those on lost workers,
//! and of incarnations that were replaced. If it becomes the leader, these leases do not start again. The
//! tick of the log alone would not do, because it only advances with the entries.

use muster_model::ids::WorkerId;
use muster_model::row_key::Key;
use muster_model::time::Stamp;
use muster_model::workers::worker::Worker;
use muster_state::{Changes, State};
use std::collections::BTreeMap;

/// The entry of the log that says so for each worker, and when this member applied it (boot time, ms).
#[derive(Debug, Default)]
pub struct Unrenewed(BTreeMap<WorkerId, (Stamp, u64)>);

impl Unrenewed {
    /// The workers of a state that was just read from disk.
    #[must_use]
    pub fn of(state: &State, now: u64) -> Self {
        let known = state.workers().filter_map(|worker| Some((worker.id, (worker.unrenewed_since()?, now))));
        Self(known.collect())
    }

    /// Learns what an entry has changed.
    pub fn learn(&mut self, state: &State, changes: &Changes, now: u64) {
        for key in &changes.keys {
            let Key::Worker(id) = key else { continue };
            match state.worker(*id).and_then(Worker::unrenewed_since) {
                Some(since) if self.0.get(id).is_none_or(|(known, _)| *known != since) => {
                    self.0.insert(*id, (since, now));
                }
                Some(_) => {}
                None => {
                    self.0.remove(id);
                }
            }
        }
    }

    /// How long ago this member learned it, ms.
    #[must_use]
    pub fn ages(&self, now: u64) -> BTreeMap<WorkerId, u64> {
        self.0.iter().map(|(id, (_, at))| (*id, now.saturating_sub(*at))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::time::{Tick, Wall};
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    #[test]
    fn unrenewed_leases_are_known_since_the_loss_of_the_worker() {
        let incarnation = Incarnation("a".to_owned());
        let spec = Box::new(WorkerSpec { name: "w1".to_owned(), ..WorkerSpec::default() });
        let register = Command::Register { spec, incarnation: incarnation.clone(), held: Vec::new() };
        let lose = Command::LoseWorker { worker: WorkerId(1), incarnation };
        let (mut state, mut known) = (State::new(), Unrenewed::default());
        let mut apply = |index, command: &Command, now| {
            let stamp = Stamp { wall: Wall(0), tick: Tick(index) };
            let applied = state.apply(Entry { index, stamp, command });
            known.learn(&state, &applied.changes, now);
            known.ages(10_000).get(&WorkerId(1)).copied()
        };
        assert_eq!(apply(1, &register, 1_000), None);
        assert_eq!(apply(2, &lose, 2_000), Some(8_000));
        // An entry that changes nothing.
        assert_eq!(apply(3, &Command::Settle, 3_000), Some(8_000));
        assert_eq!(apply(4, &register, 4_000), None);
        assert_eq!(Unrenewed::of(&state, 5_000).ages(5_000), BTreeMap::new());
    }
}
