//! Tests of the circuit breakers of workers: which failures count.
//!
//! A defective worker fails everything, while a flaky program also fails elsewhere or works later.

use crate::test_state::{TestJob, TestState, at};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::BadOutput;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::jobs::job::IndexState;
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::workers::breaker::{BreakerKey, FAST_MS, Gate, OPEN_FIRST_MS, TASKS_MAX};

const NAMES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

/// A cluster with the workers 1 to `workers`.
fn cluster(workers: u64) -> TestState {
    let mut test = TestState::new();
    for n in 1..=workers {
        test.register(&format!("w{n}"), 0, "a", &[]);
    }
    test
}

/// Submits a job with this name, which is its command, and ends its attempt on the worker after 1 s.
fn run(test: &mut TestState, worker: u64, name: &str, outcome: Outcome) {
    let job = test.submit(&TestJob::new().named(name).task(&[]));
    let token = test.place_on(worker, at(job, 0, 0), &[]).expect("placed");
    test.tick += 1_000;
    test.end_rank(worker, token, 0, at(job, 0, 0), outcome);
}

fn gate(test: &TestState, worker: u64) -> Gate {
    let breaker = test.state.breakers().get(&BreakerKey::Worker(WorkerId(worker)));
    breaker.map_or(Gate::Closed, |b| b.gate(Tick(test.tick)))
}

/// The gate of the only command that has failed.
fn command_gate(test: &TestState) -> Gate {
    let mut breakers = test.state.breakers().iter();
    let breaker = breakers.find(|(key, _)| matches!(key, BreakerKey::Command(_)));
    breaker.map_or(Gate::Closed, |(_, b)| b.gate(Tick(test.tick)))
}

fn undrain(test: &mut TestState, worker: u64) -> Reply {
    let request = test.request();
    test.apply(Command::Undrain { request, worker: WorkerId(worker) }).reply
}

/// An array with this name, which is its command, and number of indices. Failed ones run again.
fn array(test: &mut TestState, name: &str, count: u32) -> u64 {
    test.submit(&TestJob::new().named(name).task(&[]).array(count, None).retry(9, 0))
}

/// Runs an index on the worker for 100 ms.
fn try_index(test: &mut TestState, worker: u64, job: u64, index: u32, outcome: Outcome) {
    let token = test.place_on(worker, at(job, 0, index), &[]).expect("placed");
    test.start(worker, token, at(job, 0, index));
    test.tick += 100;
    test.end_rank(worker, token, 0, at(job, 0, index), outcome);
}

/// Worker 1 fails the first attempts of an array until its breaker opens, while one works on worker 2.
fn fail_only_on_first(test: &mut TestState) {
    let job = array(test, "array", 8);
    for index in 0..6 {
        try_index(test, 1, job, index, Outcome::Exit(1));
    }
    try_index(test, 2, job, 6, Outcome::Exit(0));
    assert_eq!(gate(test, 1), Gate::Closed);
    try_index(test, 1, job, 7, Outcome::Exit(1));
}

#[test]
fn breaker_stays_closed_for_the_failures_of_a_user() {
    let outcomes = [
        Outcome::Exit(1),
        Outcome::Signal(11),
        Outcome::Oom,
        Outcome::ContractOutput(BadOutput::of_message("out")),
        Outcome::Launch(Unstarted::of_message("program \"pyhton\" not found")),
    ];
    let mut test = cluster(2);
    for (name, outcome) in NAMES.iter().zip(outcomes.iter().cycle()) {
        run(&mut test, 1, name, outcome.clone());
    }
    assert_eq!([gate(&test, 1), gate(&test, 2)], [Gate::Closed; 2]);
}

#[test]
fn breaker_opens_for_a_worker_that_fails_an_array_which_works_elsewhere() {
    let mut test = cluster(2);
    fail_only_on_first(&mut test);
    assert_eq!([gate(&test, 1), gate(&test, 2)], [Gate::Open(Tick(test.tick + OPEN_FIRST_MS)), Gate::Closed]);
}

#[test]
fn breaker_opens_for_fast_failures_whose_results_are_stored_slowly() {
    let mut test = cluster(2);
    let job = array(&mut test, "array", 8);
    let fail = |test: &mut TestState, index| {
        let at = at(job, 0, index);
        let token = test.place_on(1, at, &[]).expect("placed");
        test.start(1, token, at);
        test.report(1, Report { token: Token(token), rank: 0, at, kind: ReportKind::Storing });
        test.tick += 2 * FAST_MS;
        test.end_rank(1, token, 0, at, Outcome::Exit(1));
    };
    (0..6).for_each(|index| fail(&mut test, index));
    try_index(&mut test, 2, job, 6, Outcome::Exit(0));
    assert_eq!(gate(&test, 1), Gate::Closed);
    fail(&mut test, 7);
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
}

#[test]
fn breaker_stays_closed_for_programs_that_work_at_the_third_attempt() {
    let mut test = cluster(3);
    let jobs = ["a", "b", "c"].map(|name| array(&mut test, name, 8));
    for round in 0..3 {
        for job in jobs {
            for index in 0..8 {
                // The first two attempts on workers 1 and 2, the last one on worker 3.
                let outcome = if round == 2 { Outcome::Exit(0) } else { Outcome::Exit(1) };
                try_index(&mut test, round + 1, job, index, outcome);
                assert_eq!([1, 2, 3].map(|worker| gate(&test, worker)), [Gate::Closed; 3]);
            }
        }
    }
    let next = array(&mut test, "d", 8);
    for index in 0..8 {
        try_index(&mut test, 1, next, index, Outcome::Exit(1));
    }
    assert_eq!(gate(&test, 1), Gate::Closed);
}

#[test]
fn breaker_of_a_command_stays_closed_while_its_tasks_have_attempts_left() {
    let mut test = cluster(3);
    let job = test.submit(&TestJob::new().named("flaky").task(&[]).array(8, None).retry(3, 0));
    for round in 0..2 {
        for index in 0..8 {
            let worker = u64::from(index + round) % 3 + 1;
            try_index(&mut test, worker, job, index, Outcome::Exit(1));
            assert_eq!(command_gate(&test), Gate::Closed, "{round} {index}");
        }
    }
    try_index(&mut test, 1, job, 0, Outcome::Exit(1));
    assert_eq!(command_gate(&test), Gate::Open(Tick(test.tick + OPEN_FIRST_MS)));

    // A test that fails doubles the wait, even if its task has attempts left.
    test.tick += OPEN_FIRST_MS;
    let next = array(&mut test, "flaky", 1);
    try_index(&mut test, 1, next, 0, Outcome::Exit(1));
    assert_eq!(command_gate(&test), Gate::Open(Tick(test.tick + 2 * OPEN_FIRST_MS)));
}

#[test]
fn breaker_of_a_command_opens_for_failed_launches_with_attempts_left() {
    let mut test = cluster(3);
    let job = array(&mut test, "typo", 6);
    for index in 0..6 {
        assert_eq!(command_gate(&test), Gate::Closed, "{index}");
        let outcome = Outcome::Launch(Unstarted::of_message("program \"pyhton\" not found"));
        try_index(&mut test, u64::from(index) % 3 + 1, job, index, outcome);
    }
    assert_eq!(command_gate(&test), Gate::Open(Tick(test.tick + OPEN_FIRST_MS)));
}

#[test]
fn breaker_opens_for_a_worker_that_fails_many_commands_which_work_elsewhere() {
    let mut test = cluster(2);
    for (name, gate_before) in NAMES.iter().zip([Gate::Closed; TASKS_MAX + 1]) {
        assert_eq!(gate(&test, 1), gate_before, "{name}");
        let job = array(&mut test, name, 1);
        try_index(&mut test, 1, job, 0, Outcome::Exit(1));
        try_index(&mut test, 2, job, 0, Outcome::Exit(0));
    }
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
}

const NO_IMAGE: &str = "image \"localhost/x:1\" is not on this worker, and `pull: never` is set";
const NO_ENGINE: &str = "cannot start the container: runc: exit status 1";

#[test]
fn breaker_stays_closed_for_the_image_or_mount_of_one_job() {
    for reason in [
        NO_IMAGE,
        NO_ENGINE,
        "the mount /data does not exist on this worker",
        "no disk space for image \"x\" on the worker (os error 28)",
    ] {
        let mut test = cluster(2);
        let job = array(&mut test, "array", 10);
        for index in 0..10 {
            if index == 7 {
                try_index(&mut test, 2, job, index, Outcome::Exit(0));
            } else {
                try_index(&mut test, 1, job, index, Outcome::Launch(Unstarted::of_message(reason)));
            }
        }
        assert_eq!(gate(&test, 1), Gate::Closed, "{reason}");
    }
}

#[test]
fn breaker_opens_for_a_broken_engine_but_not_for_many_missing_images() {
    for (reason, opens) in [(NO_IMAGE, false), (NO_ENGINE, true)] {
        let mut test = cluster(2);
        for name in &NAMES[..=TASKS_MAX] {
            let job = array(&mut test, name, 2);
            try_index(&mut test, 1, job, 0, Outcome::Launch(Unstarted::of_message(reason)));
            try_index(&mut test, 2, job, 1, Outcome::Exit(0));
        }
        assert_eq!(gate(&test, 1) != Gate::Closed, opens, "{reason}");
    }
}

#[test]
fn missing_image_fails_an_index_only_if_its_task_runs_nowhere() {
    let mut test = cluster(2);
    let job = array(&mut test, "array", 2);
    let token = test.place_on(2, at(job, 0, 1), &[]).expect("placed");
    test.start(2, token, at(job, 0, 1));
    let refuse = |test: &mut TestState| {
        test.tick += 60_000;
        try_index(test, 1, job, 0, Outcome::Launch(Unstarted::of_message(NO_IMAGE)));
        test.index_state(at(job, 0, 0))
    };
    for _ in 0..5 {
        assert_eq!(refuse(&mut test), IndexState::Pending);
    }
    test.end_rank(2, token, 0, at(job, 0, 1), Outcome::Exit(0));
    assert_eq!(refuse(&mut test), IndexState::Failed);
}

#[test]
fn breaker_stays_closed_for_a_program_that_its_user_corrects() {
    let mut test = cluster(2);
    let broken = array(&mut test, "train", 8);
    for index in 0..8 {
        try_index(&mut test, 1, broken, index, Outcome::Exit(1));
    }
    let corrected = array(&mut test, "train", 8);
    for index in 0..8 {
        try_index(&mut test, 2, corrected, index, Outcome::Exit(0));
    }
    run(&mut test, 1, "other", Outcome::Exit(1));
    assert_eq!(gate(&test, 1), Gate::Closed);
}

#[test]
fn breaker_stays_closed_for_a_program_that_fails_at_random() {
    let mut test = cluster(2);
    let job = array(&mut test, "random", 32);
    for n in 0..16 {
        // Worker 1 always has bad luck, worker 2 every third time.
        try_index(&mut test, 1, job, 2 * n, Outcome::Exit(1));
        try_index(&mut test, 2, job, 2 * n + 1, Outcome::Exit(i32::from(n % 3 == 0)));
    }
    assert_eq!([gate(&test, 1), gate(&test, 2)], [Gate::Closed; 2]);
}

#[test]
fn breaker_stays_closed_after_a_success_on_the_worker() {
    let mut test = cluster(2);
    for name in &NAMES[..3] {
        run(&mut test, 1, name, Outcome::Exit(1));
    }
    run(&mut test, 1, "other", Outcome::Exit(0));
    for name in &NAMES[..3] {
        run(&mut test, 2, name, Outcome::Exit(0));
    }
    assert_eq!(gate(&test, 1), Gate::Closed);
}

#[test]
fn breaker_opens_at_once_for_faults_of_the_machine() {
    let mut test = cluster(2);
    for name in &NAMES[..3] {
        let full = "fork: No space left on device (os error 28)";
        run(&mut test, 1, name, Outcome::Launch(Unstarted::of_message(full)));
    }
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
}

#[test]
fn breaker_closes_when_the_other_worker_drains() {
    let mut test = cluster(2);
    fail_only_on_first(&mut test);
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
    let request = test.request();
    test.apply(Command::Drain { request, worker: WorkerId(2), deadline_ms: None, reason: String::new() });
    assert_eq!(gate(&test, 1), Gate::Closed);
    run(&mut test, 1, "d", Outcome::Exit(1));
    assert_eq!(gate(&test, 1), Gate::Closed);
}

#[test]
fn undrain_closes_the_breaker_and_reports_a_change() {
    let mut test = cluster(2);
    fail_only_on_first(&mut test);
    assert_eq!(undrain(&mut test, 1), Reply::Changed { indices: 1 });
    assert_eq!(gate(&test, 1), Gate::Closed);
    assert_eq!(undrain(&mut test, 1), Reply::Changed { indices: 0 });
}

/// Starts an index on the worker, where it keeps running.
fn keep_running(test: &mut TestState, worker: u64, job: u64, index: u32) {
    let token = test.place_on(worker, at(job, 0, index), &[]).expect("placed");
    test.start(worker, token, at(job, 0, index));
}

#[test]
fn breaker_opens_when_others_have_passed_the_point_of_failure() {
    let mut test = cluster(2);
    let job = array(&mut test, "long", 100);
    keep_running(&mut test, 2, job, 99);
    // Each failure takes 100 ms, and the attempt on worker 2 has passed that after 1 s.
    for index in 0..9 {
        try_index(&mut test, 1, job, index, Outcome::Exit(1));
        assert_eq!(gate(&test, 1), Gate::Closed, "{index}");
    }
    try_index(&mut test, 1, job, 9, Outcome::Exit(1));
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
}

#[test]
fn breaker_stays_closed_while_the_worker_runs_others_that_started_with_the_failures() {
    let mut test = cluster(2);
    let job = array(&mut test, "long", 100);
    keep_running(&mut test, 2, job, 99);
    keep_running(&mut test, 1, job, 98);
    for index in 0..12 {
        try_index(&mut test, 1, job, index, Outcome::Exit(1));
    }
    assert_eq!(gate(&test, 1), Gate::Closed);
    // Attempts that started long before the failures show nothing.
    test.tick += 2 * FAST_MS;
    let opened = (12..24).any(|index| {
        try_index(&mut test, 1, job, index, Outcome::Exit(1));
        gate(&test, 1) != Gate::Closed
    });
    assert!(opened);
}

#[test]
fn breaker_opens_for_a_full_disk_under_a_single_array() {
    let mut test = cluster(2);
    let job = array(&mut test, "array", 10);
    let full = || Outcome::Launch(Unstarted::of_message("fork: No space left on device (os error 28)"));
    for index in 0..8 {
        try_index(&mut test, 1, job, index, full());
    }
    assert_eq!(gate(&test, 1), Gate::Closed);
    try_index(&mut test, 2, job, 8, Outcome::Exit(0));
    try_index(&mut test, 1, job, 9, full());
    assert!(matches!(gate(&test, 1), Gate::Open(_)));
}
