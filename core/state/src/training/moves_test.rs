//! Tests of the steps of a move.

use crate::test_state::{TestJob, TestState, at, stored, whole};
use muster_model::command::Command;
use muster_model::compat::version::CURRENT;
use muster_model::ids::{IndexRef, JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::placement::Seat;
use muster_model::queues::queue::{QueueChange, QueueSetting};
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::mobility::MoveObstacle;
use muster_model::training::moves::{MoveFailure, MovePurpose, MoveStep, PlannedMove, Room};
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
        test.apply(Command::SetVersion { version: CURRENT });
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
