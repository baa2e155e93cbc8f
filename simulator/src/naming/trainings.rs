//! Trainings that save, stop and resume, and all that removes their checkpoints: the worker after a commit, and
//! the leader after a week, with a full store, and with their jobs.

use super::Run;
use super::i57_names::Save;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::search::curve::Real;
use muster_model::time::Tick;
use muster_model::training::best::{Goal, SaveScores, Score};
use muster_model::training::milestones::{AFTER_END_MS, spare};
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, at, stored};

/// Maximum number of trainings that have not ended.
const OPEN_MAX: usize = 2;

impl Run {
    fn open_trainings(&self) -> Vec<JobId> {
        let is_open = |id: &JobId| self.cluster.state.job(*id).is_some_and(|job| job.ended.is_none());
        self.trainings.keys().copied().filter(is_open).collect()
    }

    pub(super) fn submit_training(&mut self) {
        if self.open_trainings().len() >= OPEN_MAX {
            return;
        }
        let job = TestJob::new().task(&[]).cpus(100).retry(1_000, 0);
        let keep = self.rng.pick(&[1, 2, CheckpointSpec::default().keep]);
        let id = self.cluster.submit(&job.keep(keep));
        self.trainings.insert(JobId(id), keep as usize);
    }

    /// The attempt of one of the trainings, which starts if need be.
    fn some_attempt(&mut self) -> Option<(IndexRef, Token)> {
        let index = at(self.choose(&self.open_trainings())?.0, 0, 0);
        Some((index, self.attempt_of(index)?))
    }

    pub(super) fn attempt_of(&mut self, index: IndexRef) -> Option<Token> {
        if let Some(attempt) = self.cluster.state.attempt_of(index) {
            return Some(attempt.token);
        }
        let token = Token(self.cluster.place(index, &[])?);
        self.stats.attempts += 1;
        self.report(index, token, ReportKind::Running);
        Some(token)
    }

    fn report(&mut self, at: IndexRef, token: Token, kind: ReportKind) {
        let reports = vec![Report { token, rank: 0, at, kind }];
        self.apply(Command::Reports {
            worker: WorkerId(1),
            incarnation: Incarnation("a".to_owned()),
            reports,
        });
    }

    pub(super) fn end_attempt(&mut self, at: IndexRef, token: Token, outcome: Outcome) {
        self.report(
            at,
            token,
            ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants: Vec::new() },
        );
    }

    pub(super) fn save(&mut self) {
        let Some((at, token)) = self.some_attempt() else { return };
        let progress = &self.cluster.state.attempt(token).expect("it runs").progress;
        let step = progress.step().unwrap_or(0) + 1;
        // 1. Store the files. One of them may be that of the last save.
        let place = (token, step, 0);
        let shelf = self.store.entry(at).or_default();
        let last = progress.committed.and_then(|last| shelf.manifests.get(&(token, last, 0)));
        let unchanged = last.and_then(|files| files.iter().find(|file| file.1 == 1)).copied();
        let files = [(place, 0), if self.rng.chance(700) { unchanged } else { None }.unwrap_or((place, 1))];
        shelf.files.extend(files);
        shelf.manifests.insert(place, files.into());
        // 2. Commit. Each second training validates, before or after the save.
        let loss = (at.job.0 % 2 == 1).then(|| self.rng.below(1_000));
        let mut scores = loss.map(|loss| {
            let score = Score { value: Real::of(loss as f64), is_final: true };
            let goal = Goal { metric: "val_loss".to_owned(), ..Goal::default() };
            Box::new(SaveScores { goal, scores: vec![(step, score)], has_metric_steps: false })
        });
        let early = if self.rng.chance(500) { scores.take() } else { None };
        self.report(at, token, ReportKind::Saved(Saved { scores: early, ..stored(step, 1) }));
        if let Some(scores) = scores {
            self.apply(Command::NoteScores { token, scores });
        }
        self.promises.on_saved(Save { at, token, step }, loss);
        // 3. Remove the garbage, unless the worker is late.
        if self.rng.chance(900) {
            self.collect(at);
        }
    }

    fn collect(&mut self, at: IndexRef) {
        if let Some(shelf) = self.store.get_mut(&at) {
            shelf.collect(self.cluster.state.checkpoints(at));
        }
    }

    /// An attempt fails. Sometimes the next one cannot read its checkpoint, so that steps are saved twice.
    pub(super) fn interrupt(&mut self) {
        let Some((at, token)) = self.some_attempt() else { return };
        self.end_attempt(at, token, Outcome::Exit(1));
        let Some(resumed) = self.cluster.state.next_resume(at).map(|it| Save::of(at, it)) else { return };
        if self.rng.chance(400)
            && let Some(token) = self.attempt_of(at)
        {
            self.end_attempt(
                at,
                token,
                Outcome::BadCheckpoint { step: resumed.step, reason: "unread".to_owned() },
            );
            self.promises.end(|save, reason| save == resumed && reason.is_of_training());
            self.see("Damaged");
        }
    }

    pub(super) fn succeed(&mut self) {
        if let Some((at, token)) = self.some_attempt() {
            self.end_attempt(at, token, Outcome::Exit(0));
            self.submit_training();
        }
    }

    /// A week passes, or the store is full.
    pub(super) fn tidy(&mut self) {
        let is_full = self.rng.chance(500);
        if !is_full {
            self.cluster.tick += AFTER_END_MS + 1;
        }
        let expired = self.cluster.state.expired_milestones(Tick(self.cluster.tick), is_full);
        if !expired.is_empty() {
            self.see("Expired");
        }
        self.apply(Command::TidyCheckpoints { expired, swept: Vec::new() });
        let swept = self.cluster.state.unswept_checkpoints();
        swept.iter().for_each(|at| self.collect(*at));
        self.apply(Command::TidyCheckpoints { expired: Vec::new(), swept });
        for (at, kept) in &mut self.removed {
            if self.cluster.state.frees_older_checkpoints_of(at.job, "default") {
                for place in spare(kept).into_iter().rev() {
                    kept.remove(place);
                }
                self.store.entry(*at).or_default().collect(kept);
            }
        }
    }

    /// Removes all ended jobs that nothing holds.
    pub(super) fn retire(&mut self) {
        let list = |id: &JobId| (at(id.0, 0, 0), self.cluster.state.checkpoints(at(id.0, 0, 0)).to_vec());
        let before: Vec<_> = self.trainings.keys().map(list).collect();
        self.apply(self.cluster.state.all_records_written());
        self.apply(Command::Retire { before: Tick(self.cluster.tick) });
        for (at, kept) in before {
            if !kept.is_empty() && self.cluster.state.job(at.job).is_none() {
                self.removed.insert(at, kept);
                self.see("Removed");
            }
        }
    }
}
