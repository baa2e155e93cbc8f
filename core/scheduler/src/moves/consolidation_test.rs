//! Tests of moves to cheaper machines, from the pool's offer to the next attempt.

use crate::{Plan, Policy, Replacement, View, plan};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::time::Tick;
use muster_model::training::moves::{MoveFailure, MoveStep};
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use muster_state::test_state::{TestJob, TestState, at, stored, worker_spec};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const TASK: IndexRef =
    IndexRef { job: muster_model::ids::JobId(1), task: muster_model::ids::TaskNo(0), index: 0 };

fn task() -> TestJob {
    TestJob::new().task(&[]).cpus(4_000).dir()
}

/// The workers 1 and 2 are on-demand, and 3 to 5 are spot. Job 1 has run on `workers` for 10 minutes, and has saved.
fn running(job: &TestJob, workers: &[u64]) -> TestState {
    let mut test = TestState::new();
    for number in 1..=5 {
        let spot = number > 2;
        let pool = if spot { "spot" } else { "demand" }.to_owned();
        let spec = WorkerSpec { spot, pool, ..worker_spec(&format!("w{number}"), 8, 0) };
        let incarnation = Incarnation("a".to_owned());
        test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    }
    set_moves(&mut test, true);
    test.submit(job);
    let token = match workers {
        [worker] => test.place_on(*worker, TASK, &[]),
        _ => test.gang(TASK, workers),
    };
    let token = Token(token.expect("placed"));
    for (rank, worker) in (0..).zip(workers) {
        test.report(*worker, Report { token, rank, at: TASK, kind: ReportKind::Running });
    }
    test.tick = 10 * MINUTE;
    save(&mut test, 1);
    test
}

fn set_moves(test: &mut TestState, is_on: bool) {
    let request = test.request();
    let settings = vec![QueueSetting::Moves(Some(is_on))];
    let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
    test.apply(Command::ChangeQueue { request, change });
}

fn workers_of(test: &TestState) -> Vec<u64> {
    test.state.attempt_of(TASK).expect("live").seats.iter().map(|seat| seat.worker.0).collect()
}

fn token_of(test: &TestState) -> Token {
    test.state.attempt_of(TASK).expect("live").token
}

fn save(test: &mut TestState, step: u64) {
    for (rank, worker) in (0..).zip(workers_of(test)) {
        test.save(worker, token_of(test).0, rank, TASK, stored(step, step as u8));
    }
}

fn view_of(test: &TestState) -> View {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    view
}

fn replacement(test: &TestState, workers: &[u64]) -> Replacement {
    Replacement {
        workers: workers.iter().copied().map(WorkerId).collect(),
        tokens: vec![token_of(test)],
        pool: "spot".to_owned(),
        machines: workers.len() as u32,
    }
}

/// A cycle of a new leader, whose plan is applied.
fn cycle(test: &mut TestState, offered: &[Replacement]) -> Plan {
    let mut view = view_of(test);
    view.offer_replacements(offered, Tick(test.tick));
    let planned = plan(&mut view, Tick(test.tick), &Policy::default());
    test.apply(Command::ApplyPlan { placements: planned.placements.clone() });
    for step in &planned.moves {
        test.apply(Command::Move(Box::new(step.clone())));
    }
    planned
}

fn begin(test: &mut TestState, workers: &[u64]) -> Plan {
    let offered = replacement(test, workers);
    cycle(test, &[offered])
}

/// The workers of the attempt that follows the next save.
fn restart(test: &mut TestState) -> Vec<u64> {
    test.tick += MINUTE;
    save(test, 2);
    assert_eq!(test.state.attempt_of(TASK).expect("live").stop, Some(StopReason::Consolidate));
    let token = token_of(test).0;
    for (rank, worker) in (0..).zip(workers_of(test)) {
        test.end_rank(worker, token, rank, TASK, Outcome::Evicted);
    }
    cycle(test, &[]);
    let mut workers = workers_of(test);
    workers.sort_unstable();
    workers
}

/// The number of seats that job 1 would move, or why it stays.
fn verdict(test: &TestState) -> Result<u32, &'static str> {
    let view = view_of(test);
    let busy = view.busy_machines(|pool| pool == "demand", Tick(test.tick));
    assert_eq!(busy.len(), 1);
    busy[0].tasks.clone().map(|tasks| tasks[0].seats)
}

#[test]
fn consolidation_stops_a_task_only_at_its_next_save() {
    let mut test = running(&task(), &[1]);
    begin(&mut test, &[1]);
    assert_eq!(test.state.attempt_of(TASK).expect("live").stop, None);
    assert_eq!(verdict(&test), Err("a task is moving to a cheaper machine"));
    assert_eq!(restart(&mut test), [3]);
}

#[test]
fn consolidation_moves_a_gang_with_a_deadline_and_keeps_its_cheap_workers() {
    let gang = task().workers(2, 2).deadline(20 * HOUR, 10 * HOUR);
    for (workers, replaced, expected) in [([1, 2], &[1, 2][..], [3, 4]), ([1, 5], &[1], [3, 5])] {
        let mut test = running(&gang, &workers);
        assert_eq!(verdict(&test), Ok(replaced.len() as u32));
        begin(&mut test, replaced);
        assert_eq!(restart(&mut test), expected);
    }
}

#[test]
fn consolidation_without_moves_on_takes_only_tasks_that_commit_on_request() {
    let on_request = TestJob::new().task(&[]).saves_on_signal();
    for (job, is_moved) in [(on_request, true), (task(), false)] {
        let mut test = running(&job, &[1]);
        set_moves(&mut test, false);
        let request = test.request();
        let settings = vec![QueueSetting::Preemption(Some(true))];
        let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
        test.apply(Command::ChangeQueue { request, change });
        assert_eq!(verdict(&test).is_ok(), is_moved);
        assert_eq!(begin(&mut test, &[1]).moves.len(), usize::from(is_moved));
    }
}

#[test]
fn consolidation_keeps_time_for_the_loss_of_the_new_machine() {
    // The task saves each 10 minutes. Two restarts and a look take 22, and 1.5 hours have a risk of 3.
    for (slack, is_moved) in [(30 * MINUTE, false), (40 * MINUTE, true)] {
        let test = running(&task().deadline(HOUR + slack, HOUR), &[1]);
        assert_eq!(verdict(&test).is_ok(), is_moved, "{:?}", verdict(&test));
    }
}

#[test]
fn consolidation_leaves_the_machines_to_waiting_tasks() {
    let mut test = running(&task(), &[1]);
    test.submit(&TestJob::new().task(&[]).cpus(8_000).array(4, None));
    let planned = begin(&mut test, &[1]);
    assert_eq!((planned.placements.len(), planned.moves), (4, Vec::new()));
}

#[test]
fn consolidation_is_given_up_if_the_old_machine_stays_or_the_new_one_goes() {
    type Event = fn(&mut TestState);
    let events: [(Event, MoveFailure); 2] = [
        (
            |test| {
                let other = at(test.submit(&TestJob::new().task(&[]).cpus(1_000)), 0, 0);
                let token = test.place_on(1, other, &[]).expect("placed");
                test.start(1, token, other);
            },
            MoveFailure::Needless,
        ),
        (
            |test| {
                test.apply(Command::LoseWorker {
                    worker: WorkerId(3),
                    incarnation: Incarnation("a".to_owned()),
                });
            },
            MoveFailure::TargetLost,
        ),
    ];
    for (event, why) in events {
        let mut test = running(&task(), &[1]);
        begin(&mut test, &[1]);
        event(&mut test);
        assert_eq!(cycle(&mut test, &[]).moves, [MoveStep::GiveUp { token: token_of(&test), why }]);
        save(&mut test, 2);
        assert_eq!(test.state.attempt_of(TASK).expect("live").stop, None);
    }
}

#[test]
fn consolidation_pauses_for_a_task_that_does_not_take_its_machines() {
    let test = running(&task(), &[1]);
    let mut view = view_of(&test);
    let offered = [replacement(&test, &[1])];
    let is_movable = |view: &View, now| view.busy_machines(|_| true, Tick(now))[0].tasks.is_ok();
    for (minutes, expected) in [(10, true), (12, true), (13, false)] {
        view.offer_replacements(&offered, Tick(minutes * MINUTE));
        assert_eq!(is_movable(&view, minutes * MINUTE), expected, "{minutes}");
    }
    assert!(is_movable(&view, 73 * MINUTE));
}
