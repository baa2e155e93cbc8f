//! Tests of the steps of a move.

use crate::test_state::{TestJob, TestState, at, stored, whole};
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::placement::Seat;
use muster_model::queues::queue::{QueueChange, QueueSetting};
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::mobility::MoveObstacle;
use muster_model::training::moves::{MoveFailure, MovePurpose, MoveStep, PlannedMove, Room};
use muster_model::training::pace::Pace;
use muster_model::training::stall::Finding;
use muster_model::workers::worker::Incarnation;

const MOVED: Option<Cause> = Some(Cause::Evicted(StopReason::MakeRoom));

fn small() -> IndexRef {
    at(1, 0, 0)
}

fn saving() -> TestJob {
    TestJob::new().task(&[]).gpus(2).keep(3)
}

/// Job 1 runs on the first of two workers, and has saved. Job 2 waits.
struct Scene {
    test: TestState,
    token: u64,
}

impl Scene {
    fn new(job: &TestJob) -> Self {
        let mut test = TestState::with_worker(4);
        test.register("w2", 2, "a", &[]);
        test.submit(job);
        test.submit(&TestJob::new().task(&[]).gpus(4));
        let mut scene = Self { test, token: 0 };
        scene.allow_moves(true);
        scene.start_on(1);
        scene.save(1);
        scene
    }

    fn allow_moves(&mut self, on: bool) {
        let settings = vec![QueueSetting::Moves(Some(on)), QueueSetting::MinRun(Some(0))];
        let change = Box::new(QueueChange::Set { queue: "default".to_owned(), settings });
        let request = self.test.request();
        self.test.apply(Command::ChangeQueue { request, change });
    }

    /// A start takes 2 s.
    fn start_on(&mut self, worker: u64) {
        self.token = self.test.place_on(worker, small(), &[0, 1]).expect("placed");
        self.test.tick += 2_000;
        self.test.start(worker, self.token, small());
    }

    fn save(&mut self, step: u64) {
        self.test.tick += 1_000;
        assert!(self.test.save(1, self.token, 0, small(), stored(step, step as u8)));
    }

    fn save_with_lag(&mut self, step: u64, after_ms: u64, lag_ms: u64) {
        self.test.tick += after_ms;
        let mut saved = stored(step, step as u8);
        saved.mark.lag_ms = lag_ms;
        assert!(self.test.save(1, self.token, 0, small(), saved));
    }

    fn step(&mut self, step: MoveStep) -> bool {
        self.test.apply(Command::Move(Box::new(step))).reply == Reply::Changed { indices: 1 }
    }

    fn begin(&mut self) -> bool {
        let planned =
            PlannedMove { token: Token(self.token), target: vec![Seat::whole(WorkerId(2), &[0, 1])] };
        let room = Some(Room { at: at(2, 0, 0), workers: vec![WorkerId(1)] });
        self.step(MoveStep::Begin { moves: vec![planned], room })
    }

    fn give_up(&mut self, why: MoveFailure) -> bool {
        self.step(MoveStep::GiveUp { token: Token(self.token), why })
    }

    fn end(&mut self, outcome: Outcome) -> Option<Cause> {
        self.test.end(self.token, small(), outcome)
    }

    fn move_to_second_worker(&mut self) {
        assert!(self.begin());
        self.save(2);
        assert_eq!(self.end(Outcome::Signal(15)), MOVED);
        self.start_on(2);
    }

    fn stop(&self) -> Option<StopReason> {
        self.test.state.attempt(Token(self.token)).expect("live").stop
    }

    fn obstacle(&self) -> Option<MoveObstacle> {
        let mover = self.test.state.mover(Token(self.token)).expect("live");
        mover.obstacle(MovePurpose::MakeRoom, Tick(self.test.tick))
    }
}

#[test]
fn move_stops_at_the_next_commit_and_uses_no_retry() {
    let mut scene = Scene::new(&saving());
    assert!(scene.begin());
    assert!(!scene.begin(), "it is already moving");
    assert_eq!(scene.stop(), None);
    scene.save(2);
    assert_eq!(scene.stop(), Some(StopReason::MakeRoom));
    assert!(!scene.give_up(MoveFailure::NoSave), "the stop is final");
    scene.test.tick += 500;
    assert_eq!(scene.end(Outcome::Signal(15)), MOVED);
    assert_eq!(scene.test.state.full_delta().moves.len(), 1, "a new leader keeps the target");
    scene.start_on(2);
    assert_eq!(scene.test.state.waiting_move(small()), None);
    assert_eq!(scene.obstacle(), Some(MoveObstacle::Pause(Tick(scene.test.tick + 20_000))));
    let books = scene.test.state.ledger().jobs.get(&JobId(1)).expect("booked");
    assert_eq!(books.move_gpu_ms, 2 * (500 + 2_000));
}

#[test]
fn move_stops_nothing_once_it_has_lost_its_reason_or_its_target() {
    for why in [MoveFailure::Needless, MoveFailure::TargetLost, MoveFailure::Forbidden] {
        let mut scene = Scene::new(&saving());
        assert!(scene.begin());
        match why {
            MoveFailure::Needless => {
                let request = scene.test.request();
                scene.test.apply(Command::Cancel { request, target: whole(2) });
            }
            MoveFailure::TargetLost => {
                let incarnation = Incarnation("a".to_owned());
                scene.test.apply(Command::LoseWorker { worker: WorkerId(2), incarnation });
            }
            _ => scene.allow_moves(false),
        }
        scene.save(2);
        assert_eq!((scene.stop(), scene.test.state.live_moves().count()), (None, 0), "{why:?}");
        scene.test.tick += 60_000;
        assert!(!scene.begin(), "{why:?}");
    }
}

#[test]
fn move_that_is_called_off_begins_a_pause_only_if_that_repeats() {
    let mut scene = Scene::new(&saving().saves_on_signal());
    let mut numbers = Vec::new();
    for _ in 0..2 {
        assert!(scene.begin());
        let attempt = scene.test.state.attempt(Token(scene.token)).expect("live");
        numbers.push(attempt.open_save_request().expect("asked").number);
        assert!(scene.give_up(MoveFailure::Needless));
    }
    assert_eq!(numbers[0], numbers[1], "one signal serves both");
    assert!(matches!(scene.obstacle(), Some(MoveObstacle::Pause(_))));
}

#[test]
fn move_costs_the_time_of_a_start_that_fails() {
    let mut scene = Scene::new(&saving());
    assert!(scene.begin());
    scene.save(2);
    assert_eq!(scene.end(Outcome::Signal(15)), MOVED);
    let token = scene.test.place_on(2, small(), &[0, 1]).expect("placed");
    scene.test.tick += 9_000;
    scene.test.end_rank(2, token, 0, small(), Outcome::Fenced).expect("ended");
    assert_eq!(scene.test.state.ledger().jobs.get(&JobId(1)).expect("booked").move_gpu_ms, 2 * 9_000);
}

#[test]
fn move_without_its_save_is_not_tried_again_before_a_commit() {
    let mut scene = Scene::new(&saving());
    assert!(scene.begin() && scene.give_up(MoveFailure::NoSave));
    scene.test.tick += 60_000;
    assert_eq!(scene.obstacle(), Some(MoveObstacle::MissedSave));
    scene.save(2);
    assert_eq!((scene.stop(), scene.obstacle()), (None, None));
}

#[test]
fn move_stops_at_once_only_what_has_saved_on_sigterm() {
    for (saves, outcome, stops) in
        [(true, Outcome::Evicted, true), (false, Outcome::Evicted, false), (true, Outcome::Signal(9), false)]
    {
        let mut scene = Scene::new(&saving());
        assert!(scene.begin());
        scene.save(2);
        if saves {
            scene.save(3);
        }
        assert_eq!(scene.end(outcome), MOVED);
        scene.start_on(1);
        scene.test.tick += 60_000;
        assert!(scene.begin());
        assert_eq!(scene.stop().is_some(), stops);
    }
}

#[test]
fn move_takes_an_exit_after_its_signal_for_neither_success_nor_failure() {
    for outcome in [Outcome::Exit(0), Outcome::Exit(1), Outcome::Signal(10)] {
        let mut scene = Scene::new(&saving().stops_with(10));
        assert!(scene.begin() && scene.give_up(MoveFailure::Needless));
        assert_eq!(scene.end(outcome), MOVED);
    }
    let mut scene = Scene::new(&saving().saves_on_signal());
    assert!(scene.begin());
    assert_eq!(scene.end(Outcome::Exit(0)), Some(Cause::Exit(0)), "with `every`, the signal ends no program");
}

#[test]
fn move_does_not_take_an_older_save_for_the_requested_one() {
    let mut scene = Scene::new(&saving().saves_on_signal());
    scene.test.tick += 10_000;
    assert!(scene.begin());
    let mut older = stored(2, 2);
    older.mark.lag_ms = 5_000;
    assert!(scene.test.save(1, scene.token, 0, small(), older));
    assert_eq!(scene.stop(), None);
    scene.save(3);
    assert_eq!(scene.stop(), Some(StopReason::MakeRoom));
}

#[test]
fn move_does_not_ask_with_sigint() {
    let mut scene = Scene::new(&saving().stops_with(2));
    assert!(scene.begin());
    assert_eq!(scene.test.state.attempt(Token(scene.token)).expect("live").open_save_request(), None);
}

#[test]
fn move_costs_the_time_until_the_first_step_once() {
    let mut scene = Scene::new(&saving());
    scene.move_to_second_worker();
    for ran_ms in [10_000, 20_000] {
        scene.test.tick += 10_000;
        let finding = Finding::Paced(Pace { ran_ms, begun_ms: 7_000, last_ms: ran_ms, ..Pace::default() });
        scene.test.apply(Command::JudgeAttempt { token: Token(scene.token), finding });
        let books = scene.test.state.ledger().jobs.get(&JobId(1)).expect("booked");
        assert_eq!(books.move_gpu_ms, 2 * (2_000 + 7_000));
    }
}

#[test]
fn move_is_not_repeated_for_a_task_that_has_started_over() {
    let mut scene = Scene::new(&saving());
    scene.move_to_second_worker();
    let mut from_scratch = stored(3, 3);
    from_scratch.mark.bearing.is_unopened = true;
    assert!(scene.test.save(2, scene.token, 0, small(), from_scratch));
    let books = scene.test.state.ledger().jobs.get(&JobId(1)).expect("booked");
    assert_eq!(books.move_gpu_ms, 2 * (2_000 + 2_000), "the start and the repeated work");
    assert_eq!(scene.obstacle(), Some(MoveObstacle::StartedOver));
    scene.test.end_rank(2, scene.token, 0, small(), Outcome::Exit(85)).expect("ended");
    scene.test.tick += 60_000;
    scene.start_on(1);
    assert_eq!(scene.obstacle(), Some(MoveObstacle::StartedOver), "also in later attempts");
    assert!(!scene.begin());
}

#[test]
fn move_does_not_follow_a_side_file() {
    let mut scene = Scene::new(&saving());
    assert!(scene.begin());
    let mut side = stored(2, 2);
    side.grade.has_only_side_files = true;
    assert!(scene.test.save(1, scene.token, 0, small(), side));
    assert_eq!(scene.stop(), None);
    scene.save(3);
    assert_eq!(scene.stop(), Some(StopReason::MakeRoom));
}

#[test]
fn move_lets_a_few_late_commits_pass_unless_saves_are_frequent() {
    for (interval_ms, lag_ms, commits) in [(6_000, 5_500, 4), (60_000, 5_500, 1), (1_000, 1_000, 1)] {
        let mut scene = Scene::new(&saving());
        scene.save_with_lag(2, interval_ms + lag_ms, lag_ms);
        assert!(scene.begin());
        for step in 3..3 + commits {
            assert_eq!(scene.stop(), None);
            scene.save_with_lag(step, interval_ms, lag_ms);
        }
        assert_eq!(scene.stop(), Some(StopReason::MakeRoom), "{interval_ms}");
    }
}

#[test]
fn move_knows_an_end_without_the_requested_save() {
    let mut scene = Scene::new(&saving().stops_with(10));
    scene.test.tick += 5_000;
    assert!(scene.begin());
    let failure = |scene: &Scene| {
        scene.test.state.mover(Token(scene.token)).expect("live").failed_save(&Outcome::Exit(1))
    };
    assert_eq!(failure(&scene), Some(Cause::Exit(1)));
    scene.save(2);
    assert_eq!(failure(&scene), None);
}
