//! The results that travel with saves: those of a new checkpoint, their reports, and their end. The rules are in
//! [`muster_model::jobs::kept_results`]. Out of scope: the objects, which ranks and the leader remove.

use crate::State;
use crate::apply::Apply;
use muster_model::command::Report;
use muster_model::compat::new_settings::is_new_worker;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::{SaveId, Saved};
use muster_model::jobs::flaw::Flaw;
use muster_model::jobs::job::JobState;
use muster_model::jobs::kept_results::{CheckpointResults, known_answer, reserve_position};
use muster_model::training::results::{RankResults, ResultsReport};
use std::collections::BTreeSet;

impl State {
    /// Whether the worker of this rank stores and restores results with saves.
    pub(crate) fn carries_results(&self, attempt: &Attempt, rank: u32) -> bool {
        let worker = attempt.seats.get(rank as usize).and_then(|seat| self.worker(seat.worker));
        self.rules().results_travel()
            && !attempt.progress.predates_results
            && worker.is_none_or(|worker| is_new_worker(&worker.spec.version))
    }
}

impl Apply<'_> {
    /// The results of all ranks at a save that is being committed. `parts` are the offers that it consists of.
    pub(crate) fn collect_results(
        &mut self,
        token: Token,
        save: SaveId,
        parts: &[(u32, Saved)],
    ) -> Option<Box<CheckpointResults>> {
        let attempt = self.state.live.get(&token)?;
        let of_rank = |rank: u32| match parts.get(rank as usize) {
            Some((_, part)) => attempt.progress.results_at(save, rank, Some(part.results)),
            None if self.state.carries_results(attempt, rank) => {
                attempt.progress.results_at(save, rank, None)
            }
            None => Some(RankResults::Empty),
        };
        let results = CheckpointResults::of(token, save, (0..attempt.seats.len() as u32).map(of_rank));
        self.state.live.get_mut(&token)?.progress.forget_results_up_to(save);
        results
    }

    /// Gives new results to the checkpoint that the attempt has just amended.
    pub(crate) fn amend_results(
        &mut self,
        at: IndexRef,
        token: Token,
        step: u64,
        results: Option<Box<CheckpointResults>>,
    ) {
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return };
        let had_reserve = reserve_position(kept).is_some();
        if let Some(amended) = kept.iter_mut().rfind(|it| (it.token, it.step) == (token, step)) {
            amended.results = results;
        }
        if had_reserve {
            self.release_reserve(at);
        }
    }

    /// Gives the results of a rank to the checkpoints that lack them, and keeps them for those to come.
    pub(crate) fn note_results(&mut self, report: &Report, results: &ResultsReport) {
        let Report { token, rank, at, .. } = *report;
        let Some(attempt) = self.state.live.get(&token) else { return };
        if known_answer(attempt, self.state.checkpoints(at), rank, results).is_some() {
            return;
        }
        // The leader learns of checkpoints with the changes of their live attempt, so this comes in any case.
        let Some(attempt) = self.state.live.get_mut(&token) else { return };
        attempt.progress.remember_results(rank, results);
        let Some(kept) = self.state.checkpoints.get_mut(&at) else { return };
        let had_reserve = reserve_position(kept).is_some();
        for checkpoint in kept.iter_mut() {
            checkpoint.take_results(token, rank, results);
        }
        if had_reserve {
            self.release_reserve(at);
        }
    }

    /// Lets the save before the newest one go, unless it is still needed.
    fn release_reserve(&mut self, at: IndexRef) {
        let before = self.state.checkpoints(at).len();
        if reserve_position(self.state.checkpoints(at)).is_none() {
            self.rotate(at);
        }
        // Workers remove files only after a commit, and none may follow.
        if self.state.checkpoints(at).len() < before {
            self.note_garbage(at);
        }
    }

    /// Forgets the results of an index that has succeeded, so that a member removes their objects.
    pub(crate) fn drop_results(&mut self, at: IndexRef) {
        if self.state.checkpoints(at).iter().all(|it| it.results.is_none()) {
            return;
        }
        for checkpoint in self.state.checkpoints.get_mut(&at).into_iter().flatten() {
            checkpoint.results = None;
        }
        self.rotate_released(at);
    }

    /// The same for a job that has ended. Until its success, a task of a group may have to run again.
    pub(crate) fn drop_results_of(&mut self, job: JobId) {
        let with_results = self.state.checkpoints_of(job, None).filter(|(_, it)| it.results.is_some());
        let indices: BTreeSet<IndexRef> = with_results.map(|(at, _)| at).collect();
        if !indices.is_empty() && self.state.jobs[&job].state() == JobState::Succeeded {
            indices.into_iter().for_each(|at| self.drop_results(at));
        }
    }

    /// Warns if a new attempt has results that one of its workers cannot restore.
    pub(crate) fn note_unrestored_results(&mut self, token: Token) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let restored = self.state.restored_checkpoint(attempt).filter(|it| it.results.is_some());
        let Some(restored) = restored else { return };
        let (at, ranks) = (attempt.at, attempt.seats.len());
        let is_left = |rank: u32| {
            !self.state.carries_results(attempt, rank) && !restored.results_for(rank, ranks).is_empty()
        };
        if (0..ranks as u32).any(is_left) {
            let files =
                vec![format!("all up to checkpoint {}, which an older worker has resumed", restored.step)];
            self.job_mut(at.job).record_flaw(at.task, Some(at.index), Flaw::Abandoned { files });
        }
    }

    /// The attempts that live at the rise of the version were started without the order to report results.
    pub(crate) fn mark_attempts_without_results(&mut self) {
        for token in self.state.live.keys().copied().collect::<Vec<Token>>() {
            if let Some(attempt) = self.state.live.get_mut(&token) {
                attempt.progress.predates_results = true;
            }
        }
    }
}
