//! Tests of the work at risk, and of the verdict that a folder changes without a complete checkpoint.

use crate::test_state::{TestJob, TestState, stored};
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Outcome, StopReason};
use muster_model::jobs::checkpoint::Saved;
use muster_model::time::Wall;
use muster_model::training::grade::{Doubt, DoubtKind};
use muster_model::training::risk::{RiskCause, RiskWarning};

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };
const MINUTE: u64 = 60_000;

/// A running task with `checkpoint.dir`.
struct Scene {
    test: TestState,
    token: u64,
}

impl Scene {
    fn new() -> Self {
        let mut test = TestState::with_worker(1);
        test.submit(&TestJob::new().task(&[]).keep(2).dir());
        let mut scene = Self { test, token: 0 };
        scene.begin();
        scene
    }

    fn begin(&mut self) {
        self.token = self.test.place(AT, &[]).expect("placed");
        self.test.start(1, self.token, AT);
    }

    fn attempt(&self) -> &Attempt {
        self.test.state.attempt(Token(self.token)).expect("lives")
    }

    fn wait(&mut self, ms: u64) {
        self.test.tick += ms;
        self.test.wall = Wall(self.test.wall.0 + ms.cast_signed());
    }

    /// Reports a save after a minute of work.
    fn save(&mut self, saved: Saved) {
        self.wait(MINUTE);
        self.test.save(1, self.token, 0, AT, saved);
    }

    /// In whole seconds.
    fn at_risk(&self) -> Option<u64> {
        self.test.state.at_risk_ms(self.attempt(), self.test.wall).map(|ms| ms / 1_000)
    }

    /// Reports a warning after `ms`. Returns the number of new events.
    fn warn(&mut self, ms: u64, rank: u32, cause: RiskCause) -> u64 {
        self.wait(ms);
        let before = self.test.state.last_event();
        let warning = Box::new(RiskWarning { rank, cause, done: None });
        self.test.apply(Command::NoteRisk { token: Token(self.token), warning });
        self.test.state.last_event() - before
    }

    fn cause(&self) -> Option<RiskCause> {
        self.attempt().risk_warning().map(|warning| warning.cause.clone())
    }
}

fn complete(step: u64, lag_ms: u64) -> Saved {
    let mut saved = Saved { took_ms: 0, ..stored(step, 1) };
    saved.mark.lag_ms = lag_ms;
    saved
}

fn doubtful(step: u64) -> Saved {
    let mut saved = complete(step, 0);
    saved.grade.doubt = Some(Doubt { kind: DoubtKind::Undeclared, file: "DONE".to_owned() });
    saved
}

fn amendment(step: u64, revision: u32, amends_work: bool) -> Saved {
    let mut saved = complete(step, 2_000);
    saved.part.revision = revision;
    saved.grade.is_amendment = true;
    saved.grade.amends_work = amends_work;
    saved
}

#[test]
fn at_risk_counts_from_the_save_that_a_resume_would_take() {
    let mut scene = Scene::new();
    for (what, saved, seconds) in [
        ("the only one, although doubtful", doubtful(1), 0),
        ("from the save, not its upload", complete(2, 20_000), 20),
        ("only logs", amendment(2, 1, false), 80),
        ("a database", amendment(2, 2, true), 2),
        ("doubtful after a complete one", doubtful(3), 62),
        ("the program's own commit", Saved { took_ms: 7_000, ..complete(4, 0) }, 7),
    ] {
        scene.save(saved);
        assert_eq!(scene.at_risk(), Some(seconds), "{what}");
    }
    scene.test.apply(Command::Stop { tokens: vec![Token(scene.token)], reason: StopReason::Drain });
    scene.test.end(scene.token, AT, Outcome::Signal(15));
    scene.wait(60 * MINUTE);
    scene.begin();
    scene.save(doubtful(5));
    assert_eq!(scene.at_risk(), Some(60), "since the start of the attempt that has resumed");
    scene.test.wall.0 += 5_000;
    assert_eq!(scene.at_risk(), Some(65), "ticks stand still during a failover");
}

#[test]
fn at_risk_goes_on_counting_after_commits_of_side_files() {
    let mut scene = Scene::new();
    scene.save(complete(1, 0));
    for step in 2..=4 {
        let mut side = complete(step, 0);
        side.grade.has_only_side_files = true;
        scene.save(side);
    }
    scene.save(amendment(4, 1, true));
    assert_eq!(scene.at_risk(), Some(240));
    scene.save(complete(5, 0));
    assert_eq!(scene.at_risk(), Some(0));
}

#[test]
fn risk_warning_has_one_event_and_lasts_until_a_complete_checkpoint_advances() {
    let mut scene = Scene::new();
    assert_eq!(scene.warn(MINUTE, 0, RiskCause::Unknown), 1);
    assert_eq!(scene.warn(MINUTE, 0, RiskCause::Unknown), 0);
    scene.save(doubtful(1));
    assert_eq!(scene.cause(), Some(RiskCause::Unknown));
    scene.save(complete(2, 0));
    assert_eq!(scene.cause(), None);
    assert_eq!(scene.warn(1_000, 0, RiskCause::Unknown), 0, "the commit has overtaken it");
    assert_eq!(scene.warn(MINUTE, 0, RiskCause::Unknown), 1);
    scene.save(amendment(2, 1, false));
    assert_eq!(scene.cause(), Some(RiskCause::Unknown));
    scene.save(amendment(2, 2, true));
    assert_eq!(scene.cause(), None);
}

#[test]
fn risk_warning_of_a_gang_is_a_failure_or_else_that_of_the_lowest_rank() {
    let mut scene = Scene::new();
    let denied = RiskCause::CommitFailed("denied".to_owned());
    for (ms, rank, cause, expected) in [
        (MINUTE, 1, RiskCause::Unknown, RiskCause::Unknown),
        (1_000, 0, RiskCause::Unpaired, RiskCause::Unpaired),
        (1_000, 0, RiskCause::SlowUpload, RiskCause::Unpaired),
        (MINUTE, 0, RiskCause::SlowUpload, RiskCause::SlowUpload),
        (1_000, 2, denied.clone(), denied.clone()),
        (MINUTE, 0, RiskCause::Unpaired, denied.clone()),
    ] {
        scene.warn(ms, rank, cause);
        assert_eq!(scene.cause(), Some(expected));
    }
}
