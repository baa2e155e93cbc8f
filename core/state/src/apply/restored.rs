//! Restores a cluster from a backup of another one. Grants of the old cluster, from before or after
//! the backup, must never be valid in the new one.

use super::{Answer, Apply};
use crate::State;
use muster_model::command::Target;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::reply::Reply;
use muster_model::time::Wall;
use muster_model::training::lineage;
use muster_model::workers::worker::WorkerState;
use std::collections::BTreeSet;

/// Number of tokens to skip: more than any cluster grants between two backups. At 10,000 grants per
/// second, using them takes five days.
pub const TOKENS_SKIPPED: u64 = 1 << 32;

impl Apply<'_> {
    /// Continues tokens far above the backup's last one, marks all workers as lost, and removes open
    /// admissions.
    ///
    /// The processes of the old cluster run until their leases are over. So their attempts keep
    /// their indices and resources until the new leader ends them, as on any lost worker.
    pub(super) fn restored(&mut self) -> Answer {
        // This comes before the leases end, because comparisons with the last token need the new
        // range.
        let last = self.state.meta.last_token.max(self.index);
        self.state.meta.edit().last_token = last.saturating_add(TOKENS_SKIPPED);
        let workers: Vec<WorkerId> = self.state.workers.keys().copied().collect();
        for id in workers {
            self.leave_behind(id);
        }
        // End attempts on workers whose row is not in the backup: no lease of theirs is counted.
        let seats =
            |a: &Attempt| -> Vec<(Token, WorkerId)> { a.seats.iter().map(|s| (a.token, s.worker)).collect() };
        let orphans: Vec<(Token, WorkerId)> = self.state.live.values().flat_map(seats).collect();
        for (token, worker) in orphans {
            if !self.state.workers.contains_key(&worker) {
                self.lose(token, worker);
            }
        }
        if !self.state.members.admissions.is_empty() {
            self.state.members.edit().admissions.clear();
        }
        self.forget_identities();
        // The old cluster may have deleted their files since the backup.
        self.forget_cached(Wall(i64::MAX));
        // The store may be a new one, or have the results of later reruns.
        self.await_all_records();
        Ok(Reply::Done)
    }

    /// Continues job IDs above those in the store, and lets tasks resume from its newer checkpoints.
    pub(super) fn adopt_stored(&mut self, last_job: JobId, checkpoints: &[(IndexRef, Checkpoint)]) -> Reply {
        let state = &mut *self.state;
        state.meta.edit().last_job = state.meta.last_job.max(last_job.0);
        let mut adopted = BTreeSet::new();
        let mut doubtful = BTreeSet::new();
        for (at, new) in checkpoints.iter().filter(|(_, new)| !new.parts.is_empty()) {
            let job = state.jobs.get(&at.job).filter(|job| {
                job.tasks().get(at.task.0 as usize).is_some_and(|task| at.index < task.indices.len())
            });
            let Some(job) = job else { continue };
            let keep = job
                .common(at.task)
                .checkpoint
                .as_deref()
                .map_or(CheckpointSpec::default().keep, |it| it.keep);
            let kept = state.checkpoints.entry(*at).or_default();
            if new.grade.doubt.is_some() {
                lineage::add(kept, new.clone());
                doubtful.insert(*at);
            } else {
                kept.retain(|old| old.step < new.step && old.token <= new.token);
                kept.push(new.clone());
                kept.drain(..kept.len().saturating_sub(keep.max(1) as usize));
            }
            // An earlier restore of the same backup has used the next range of tokens.
            if new.token.0 > state.meta.last_token {
                state.meta.edit().last_token = new.token.0.saturating_add(TOKENS_SKIPPED);
            }
            adopted.insert(*at);
        }
        let behind = state.live.values().filter(|attempt| adopted.contains(&attempt.at));
        for token in behind.map(|attempt| attempt.token).collect::<Vec<Token>>() {
            if let Some(attempt) = state.live.get_mut(&token) {
                attempt.progress.committed = None;
                attempt.progress.taken = None;
            }
        }
        doubtful.into_iter().for_each(|at| self.rotate(at));
        Reply::Done
    }

    /// Keeps the cluster from repeating the work and the notifications of the old one.
    pub(super) fn hold_restored(&mut self) -> Reply {
        let open = self.state.jobs().filter(|job| job.ended.is_none() && job.spec.replica.is_none());
        for job in open.map(|job| job.id).collect::<Vec<JobId>>() {
            // A job whose last attempts are stopping needs no hold.
            let _ = self.hold(&Target { job, task: None, index: None });
        }
        for id in self.state.definitions.heads.keys().cloned().collect::<Vec<_>>() {
            if let Some(head) = self.state.definitions.heads.get_mut(&id) {
                (head.paused, head.is_held) = (true, true);
            }
        }
        self.state.notify.head.edit().is_paused = true;
        Reply::Done
    }

    /// Marks a worker of the old cluster as lost. Its attempts continue, and neither its pool nor its
    /// circuit breaker counts the loss, because the worker did not cause it.
    fn leave_behind(&mut self, id: WorkerId) {
        let Some(worker) = self.state.workers.get_mut(&id) else { return };
        if worker.state == WorkerState::Lost {
            return;
        }
        let pool = worker.spec.pool.clone();
        worker.state = WorkerState::Lost;
        worker.changed = self.stamp;
        self.count_worker_as_it_is(id);
        self.events.push(Event::WorkerChanged { worker: id });
        self.went(&pool);
    }
}

impl State {
    /// Whether the attempt was granted before the cluster was restored from a backup. Only a restore
    /// skips that many tokens.
    #[must_use]
    pub fn is_from_backup(&self, token: Token) -> bool {
        self.last_token().0.saturating_sub(token.0) >= TOKENS_SKIPPED
    }
}
