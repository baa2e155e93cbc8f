//! The pins, holds and best checkpoints that the old cluster has got after a backup. Out of scope: how it has marked
//! them in the store (`store::checkpoint_marks`).

use crate::core_machine::CoreMachine;
use crate::store::checkpoint_marks::{self, Mark, best_values, decode};
use crate::store::past_jobs;
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_model::training::best::Validation;
use muster_model::training::store_mark::{KeptFor, StoreMark};
use muster_state::State;
use muster_store::{Store, StoreError};
use parking_lot::RwLock;
use std::collections::BTreeSet;

/// What the marks have beyond the backup.
#[derive(Debug, Clone, Default)]
pub struct LaterMarks {
    /// Those of the jobs that the backup has in memory.
    pub marks: Vec<StoreMark>,
    /// The other jobs that have a held checkpoint. No command can pin it.
    pub past_jobs: BTreeSet<JobId>,
}

impl LaterMarks {
    /// `adopted`: the checkpoints that the store got after the backup.
    pub(super) async fn find(
        store: &Store,
        machine: &RwLock<CoreMachine>,
        adopted: &[(IndexRef, Checkpoint)],
    ) -> Result<Self, StoreError> {
        let mut later = Self::default();
        // 1. A job that has ended since has its values in its rows.
        let secret = machine.read().state().records_key();
        let open = may_have_new_values(machine.read().state(), adopted);
        for job in open {
            let Some(secret) = secret else { break };
            let past = match past_jobs::read(store, secret, job).await {
                Err(StoreError::Damaged { .. }) => None,
                read => read?,
            };
            let Some(past) = past else { continue };
            for (at, kept) in past.state().checkpoint_lists() {
                best_values(kept).for_each(|(which, value)| later.add_value(at, which, value.clone()));
            }
        }
        // 2. Read the marks that the backup does not explain.
        let known = checkpoint_marks::wanted(machine.read().state());
        let mut found = checkpoint_marks::list(store).await?;
        found.retain(|mark| !known.contains_key(mark));
        for mark in found {
            if let Mark::Best(at, which, _) = mark {
                let content = match store.get_at(&mark.key()).await {
                    Err(StoreError::Missing { .. }) => continue,
                    read => read?,
                };
                if let Some(value) = decode(&content) {
                    later.add_value(at, which, value);
                }
            } else {
                later.add_hold(machine.read().state(), mark, adopted);
            }
        }
        Ok(later)
    }

    fn add_value(&mut self, at: IndexRef, checkpoint: ObjectOrigin, value: Validation) {
        let reason = KeptFor { validation: Some(Box::new(value)), ..KeptFor::default() };
        self.marks.push(StoreMark { at, checkpoint, reason });
    }

    fn add_hold(&mut self, state: &State, mark: Mark, adopted: &[(IndexRef, Checkpoint)]) {
        if state.job(mark.job()).is_none() {
            self.past_jobs.insert(mark.job());
            return;
        }
        let held: Vec<(IndexRef, ObjectOrigin)> = match mark {
            Mark::Pinned(at, which) | Mark::Held(at, which) => vec![(at, which)],
            Mark::Step(job, step) => {
                let all = state.checkpoints_of(job, None).chain(adopted.iter().map(|(at, it)| (*at, it)));
                let named = all.filter(|(at, it)| at.job == job && it.step == step);
                named.map(|(at, it)| (at, ObjectOrigin::of(it))).collect()
            }
            Mark::Best(..) => Vec::new(),
        };
        let is_pinned = matches!(mark, Mark::Pinned(..));
        for (at, checkpoint) in held {
            let reason = KeptFor { is_pinned, is_held: !is_pinned, validation: None };
            self.marks.push(StoreMark { at, checkpoint, reason });
        }
    }

    /// The checkpoints that users have pinned since the backup.
    pub(super) fn pins(&self) -> BTreeSet<(IndexRef, ObjectOrigin)> {
        self.marks.iter().filter(|it| it.reason.is_pinned).map(|it| (it.at, it.checkpoint)).collect()
    }
}

/// The jobs that have saved since the backup, or have checkpoints and run in it.
fn may_have_new_values(state: &State, adopted: &[(IndexRef, Checkpoint)]) -> BTreeSet<JobId> {
    let listed = state.checkpoint_lists().map(|(at, _)| at.job);
    let open = listed.filter(|job| state.job(*job).is_some_and(|job| job.ended.is_none()));
    open.chain(adopted.iter().map(|(at, _)| at.job)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::Token;
    use muster_state::test_state::{TestJob, TestState, at};

    #[test]
    fn restore_holds_a_named_step_and_keeps_a_job_that_is_not_in_memory() {
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]));
        let adopted = [3, 4].map(|step| (at(1, 0, 0), Checkpoint { step, ..Checkpoint::default() }));
        let mut later = LaterMarks::default();
        for job in [1, 2] {
            later.add_hold(&test.state, Mark::Step(JobId(job), 4), &adopted);
        }
        let checkpoint = ObjectOrigin { token: Token(0), step: 4, revision: 0 };
        let reason = KeptFor { is_held: true, ..KeptFor::default() };
        assert_eq!(later.marks, [StoreMark { at: at(1, 0, 0), checkpoint, reason }]);
        assert_eq!(later.past_jobs, BTreeSet::from([JobId(2)]));
    }
}
