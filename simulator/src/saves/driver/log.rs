//! The log and the leader for one attempt, around their real rules for reports. They always answer, and remove only
//! the checkpoints that a new one supersedes.

use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, RankState};
use muster_model::jobs::checkpoint::{Checkpoint, Part, Progress, SaveAnswer, SaveId, Saved};
use muster_model::jobs::kept_results::{CheckpointResults, known_answer};
use muster_model::jobs::placement::Seat;
use muster_model::jobs::saving::{known, revised, whole};
use muster_model::time::Stamp;
use muster_model::training::grade::Grade;
use muster_model::training::lineage::{Quality, best_quality, set_skipped_aside, supersedes};
use muster_model::training::results::{ResultsAnswer, ResultsReport};
use muster_model::training::stall::AttemptFacts;

/// A message to the worker of a rank.
#[derive(Debug)]
pub struct Verdict {
    pub rank: u32,
    pub save: SaveId,
    pub answer: SaveAnswer,
}

#[derive(Debug, Clone)]
pub struct Log {
    pub kept: Vec<Checkpoint>,
    attempt: Attempt,
    has_dir: bool,
}

impl Log {
    pub fn new(kept: Vec<Checkpoint>, token: Token, ranks: usize, progress: Progress, has_dir: bool) -> Self {
        let attempt = Attempt {
            at: IndexRef::new(JobId(1), TaskNo(0), 0),
            number: token.0 as u32,
            token,
            seats: (1..=ranks as u64).map(|worker| Seat::whole(WorkerId(worker), &[])).collect(),
            port: 0,
            ranks: if ranks > 1 { vec![RankState::Running; ranks] } else { Vec::new() },
            failed: None,
            artifacts: Vec::new(),
            state: AttemptState::Running,
            stop: None,
            asked: None,
            placed: Stamp::default(),
            started: Some(Stamp::default()),
            progress,
            lease_ms: 0,
            remnants: Vec::new(),
            verdicts: AttemptFacts::default(),
            has_new_limit: false,
        };
        Self { kept, attempt, has_dir }
    }

    /// The checkpoint that the attempt has committed or amended last.
    pub fn last_taken(&self) -> Option<&Checkpoint> {
        let save = self.attempt.progress.taken?;
        self.kept.iter().rfind(|it| (it.token, it.id()) == (self.attempt.token, save))
    }

    pub fn on_saved(&mut self, rank: u32, saved: &Saved) -> Vec<Verdict> {
        let save = saved.id();
        let mut verdicts = Vec::new();
        if known(&self.attempt, &self.kept, rank, saved).is_none() {
            let offers = &mut self.attempt.progress.offers;
            offers.retain(|(other, _)| *other != rank);
            let place = offers.partition_point(|(other, _)| *other < rank);
            offers.insert(place, (rank, saved.clone()));
            if let Some((parts, _)) = whole(&self.attempt, saved) {
                self.commit(saved, parts);
                let committed = || SaveAnswer::Committed { kept: self.kept.clone() };
                return self.live_ranks().map(|rank| Verdict { rank, save, answer: committed() }).collect();
            }
            verdicts = self.refusals(rank);
        }
        let answer = self.answer(rank, saved);
        // A rank that saves nothing learns of each step of rank 0 in this way.
        if rank == 0 && self.has_dir && answer == Some(SaveAnswer::Waits) {
            let lacks_part =
                |other: &u32| self.attempt.progress.offer(*other).is_none_or(|it| it.id() < save);
            let awaited = self.live_ranks().filter(lacks_part);
            verdicts.extend(awaited.map(|rank| Verdict { rank, save, answer: SaveAnswer::Waits }));
        }
        verdicts.extend(answer.map(|answer| Verdict { rank, save, answer }));
        verdicts
    }

    /// The worker of a rank stores nothing more.
    pub fn on_left(&mut self, rank: u32) -> Vec<Verdict> {
        if let Some(state) = self.attempt.ranks.get_mut(rank as usize) {
            *state = RankState::Ended;
        }
        self.refusals(rank)
    }

    pub fn on_results(&mut self, rank: u32, report: &ResultsReport) -> ResultsAnswer {
        self.attempt.progress.remember_results(rank, report);
        for checkpoint in &mut self.kept {
            checkpoint.take_results(self.attempt.token, rank, report);
        }
        known_answer(&self.attempt, &self.kept, rank, report).expect("the log has just taken the report")
    }

    fn live_ranks(&self) -> impl Iterator<Item = u32> {
        (0..self.attempt.seats.len() as u32).filter(|rank| !self.attempt.has_ended(*rank))
    }

    /// The leader also refuses a step that another rank has passed.
    fn answer(&self, rank: u32, saved: &Saved) -> Option<SaveAnswer> {
        let answer = known(&self.attempt, &self.kept, rank, saved)?;
        let is_passed = self.attempt.progress.offers.iter().any(|(_, offer)| offer.id() > saved.id());
        if answer == SaveAnswer::Waits && is_passed {
            return Some(SaveAnswer::Refused("another rank has stored a later step".to_owned()));
        }
        Some(answer)
    }

    /// For the parts that the rank `cause` has just made hopeless.
    fn refusals(&self, cause: u32) -> Vec<Verdict> {
        let refusal = |rank: u32| {
            let saved = self.attempt.progress.offer(rank)?;
            let answer = self.answer(rank, saved).filter(|it| matches!(it, SaveAnswer::Refused(_)))?;
            Some(Verdict { rank, save: saved.id(), answer })
        };
        self.live_ranks().filter(|rank| *rank != cause).filter_map(refusal).collect()
    }

    fn commit(&mut self, saved: &Saved, parts: Vec<Part>) {
        let token = self.attempt.token;
        let save = saved.id();
        let replaced = revised(&self.attempt, &self.kept, saved).map(|old| (old.token, old.step));
        let ranks = self.attempt.seats.len() as u32;
        let progress = &mut self.attempt.progress;
        // 1. Combine what the ranks know.
        let mut offers = std::mem::take(&mut progress.offers);
        offers.truncate(parts.len());
        let grade = offers.iter().fold(offers[0].1.grade.clone(), |all, (_, offer)| all.with(&offer.grade));
        let own = |rank: u32| offers.get(rank as usize).map(|(_, offer)| offer.results);
        let results = CheckpointResults::of(
            token,
            save,
            (0..ranks).map(|rank| progress.results_at(save, rank, own(rank))),
        );
        progress.forget_results_up_to(save);
        progress.taken = Some(save);
        // 2. Amend a checkpoint. New logs do not move its save, so it keeps the results of that moment.
        let amended = replaced.filter(|_| grade.is_amendment);
        if let Some(old) = self.kept.iter_mut().rfind(|it| Some((it.token, it.step)) == amended) {
            old.saved_by = Some(old.saver()).filter(|saver| *saver != token);
            old.token = token;
            old.parts = parts;
            old.grade.doubtful_files = grade.doubtful_files;
            if grade.amends_work {
                old.results = results;
            }
            return;
        }
        // 3. Or add one.
        let grade = Grade { is_amendment: false, amends_work: false, ..grade };
        let new = Checkpoint { step: save.step, token, parts, grade, results, ..Checkpoint::default() };
        if new.quality() > Quality::OnlyLogs && Some(new.quality()) >= best_quality(&self.kept) {
            set_skipped_aside(&mut self.kept, token, progress.resumed);
            progress.committed = Some(save.step);
        }
        self.kept.retain(|old| !supersedes(&new, old));
        self.kept.push(new);
    }
}
