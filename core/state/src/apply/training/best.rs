//! Gives checkpoints the values of the validation metric that ranks report. `best` in the model compares them.

use crate::State;
use crate::apply::Apply;
use muster_model::ids::Token;
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::reply::Reply;
use muster_model::training::best::{SaveScores, Validation};
use muster_model::training::grade::StepSource;

impl State {
    /// What a report adds to the checkpoints of an attempt, by their positions.
    fn new_validations(&self, attempt: &Attempt, report: &SaveScores) -> Vec<(usize, Validation)> {
        let at = attempt.at;
        // Muster has no copy of a save in a shared folder.
        if self.job(at.job).is_none_or(|job| job.spec.saves_in_shared_folder(job.common(at.task))) {
            return Vec::new();
        }
        // An attempt that is stopped between a save and its validation leaves that to the next one.
        let mut resumed = self.restored_checkpoint(attempt);
        resumed.take_if(|it| it.origin.is_some() || attempt.verdicts.has_started_over());
        let new = |(place, checkpoint): (usize, &Checkpoint)| {
            let is_own = checkpoint.saver() == attempt.token || Some(checkpoint) == resumed;
            let is_other_count =
                report.has_metric_steps && checkpoint.grade.step_source == StepSource::Counter;
            if !is_own || is_other_count {
                return None;
            }
            let (_, score) = report.scores.iter().rfind(|(step, _)| *step == checkpoint.step)?;
            let validation = Validation { goal: report.goal.clone(), score: *score };
            validation.replaces(checkpoint.validation.as_deref()).then_some((place, validation))
        };
        self.checkpoints(at).iter().enumerate().filter_map(new).collect()
    }

    /// Whether `Command::NoteScores` would change anything.
    #[must_use]
    pub fn lacks_scores(&self, attempt: &Attempt, report: &SaveScores) -> bool {
        !self.new_validations(attempt, report).is_empty()
    }
}

impl Apply<'_> {
    /// Records the values. A checkpoint that is no longer the best one goes with the next rotation.
    pub(crate) fn note_scores(&mut self, token: Token, report: &SaveScores) -> Reply {
        let Some(attempt) = self.state.live.get(&token) else { return Reply::Done };
        let at = attempt.at;
        for (place, validation) in self.state.new_validations(attempt, report) {
            let kept = self.state.checkpoints.get_mut(&at).expect("it has that position");
            kept[place].validation = Some(Box::new(validation));
        }
        Reply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState, at, stored};
    use crate::training::test_training::Training;
    use muster_model::command::{Command, Report, ReportKind};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::checkpoint::Saved;
    use muster_model::jobs::flaw::Remnant;
    use muster_model::search::curve::Real;
    use muster_model::training::best::{Goal, Score, best};

    fn losses(values: &[(u64, f64)]) -> Box<SaveScores> {
        let score = |(step, value): &(u64, f64)| (*step, Score { value: Real::of(*value), is_final: true });
        let goal = Goal { metric: "val_loss".to_owned(), ..Goal::default() };
        Box::new(SaveScores { goal, scores: values.iter().map(score).collect(), has_metric_steps: false })
    }

    fn save(training: &mut Training, step: u64, scores: Box<SaveScores>) {
        training.test.tick += 1_000;
        let saved = Saved { scores: Some(scores), ..stored(step, 1) };
        assert!(training.test.save(1, training.token, 0, at(1, 0, 0), saved));
    }

    fn best_step(test: &TestState) -> Option<u64> {
        best(test.state.checkpoints(at(1, 0, 0))).map(|it| it.step)
    }

    #[test]
    fn best_checkpoint_outlasts_the_rotation_the_thinning_and_a_full_store() {
        for (job, count, left) in [
            (TestJob::new().task(&[]), 7, &[17, 38, 39, 40][..]),
            (TestJob::new().task(&[]).keep(1), 2, &[17, 40]),
        ] {
            let mut training = Training::start(&job);
            for step in 1..=40_u32 {
                save(&mut training, step.into(), losses(&[(step.into(), step.abs_diff(17).into())]));
            }
            assert_eq!(training.kept().len(), count, "{:?}", training.kept());
            training.test.apply(Command::TidyCheckpoints { expired: vec![at(1, 0, 0)], swept: Vec::new() });
            assert_eq!((best_step(&training.test), &training.kept()[..]), (Some(17), left));
            assert_eq!(training.test.state.expired_milestones(Default::default(), true), []);
        }
    }

    #[test]
    fn best_checkpoint_gets_a_value_that_follows_its_save() {
        let mut training = Training::keeping_one();
        let token = Token(training.token);
        training.save(1..=1);
        save(&mut training, 2, losses(&[(1, 0.5)]));
        assert_eq!(training.kept(), [1, 2], "with the next save");

        let scores = losses(&[(2, 0.4)]);
        let lacks =
            |test: &TestState| test.state.lacks_scores(test.state.attempt(token).expect("lives"), &scores);
        assert!(lacks(&training.test));
        training.test.apply(Command::NoteScores { token, scores: scores.clone() });
        assert!(!lacks(&training.test));
        training.save(3..=4);
        assert_eq!(training.kept(), [2, 4], "while the attempt runs");

        let remnants = vec![Remnant::SaveScores(losses(&[(4, 0.1)]))];
        let kind =
            ReportKind::Ended { outcome: Outcome::Exit(0), artifacts: Vec::new(), ran_ms: 5, remnants };
        training.test.report(1, Report { token, rank: 0, at: at(1, 0, 0), kind });
        assert_eq!(best_step(&training.test), Some(4), "at its end");
    }

    #[test]
    fn best_checkpoint_stays_until_the_value_that_beats_it_is_final() {
        let mut training = Training::keeping_one();
        save(&mut training, 1, losses(&[(1, 0.5)]));
        let mut open = losses(&[(2, 0.1)]);
        open.scores[0].1.is_final = false;
        save(&mut training, 2, open);
        save(&mut training, 3, losses(&[(2, f64::NAN)]));
        assert_eq!(training.kept(), [1, 3]);
    }

    #[test]
    fn best_checkpoint_is_compared_across_attempts_and_a_resumed_one_gets_its_value() {
        let mut training = Training::start(&TestJob::new().task(&[]).retry(3, 0));
        training.save(1..=1);
        save(&mut training, 2, losses(&[(2, 0.5)]));
        training.save(3..=3);
        training.test.end(training.token, at(1, 0, 0), Outcome::Exit(1));
        training.token = training.test.place(at(1, 0, 0), &[]).expect("placed");
        let token = Token(training.token);
        training.test.apply(Command::NoteScores { token, scores: losses(&[(1, 0.1), (3, 0.4)]) });
        save(&mut training, 4, losses(&[(4, 0.45)]));
        assert_eq!(best_step(&training.test), Some(3));
    }

    #[test]
    fn best_checkpoint_keeps_its_value_in_a_revision_and_takes_none_by_chance() {
        let mut training = Training::keeping_one();
        save(&mut training, 1, losses(&[(1, 0.5)]));
        let mut revision = stored(1, 2);
        revision.part.revision = 1;
        let mut counted = stored(2, 1);
        counted.grade.step_source = StepSource::Counter;
        for saved in [revision, counted] {
            training.test.save(1, training.token, 0, at(1, 0, 0), saved);
        }
        let scores = Box::new(SaveScores { has_metric_steps: true, ..*losses(&[(2, 0.1)]) });
        training.test.apply(Command::NoteScores { token: Token(training.token), scores });
        let kept = training.test.state.checkpoints(at(1, 0, 0));
        assert_eq!((kept.len(), best(kept).map(|it| (it.step, it.id().revision))), (2, Some((1, 1))));
    }
}
