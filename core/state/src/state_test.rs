//! Tests of commands on the state, one guarantee per test. `State::check` compares the state with
//! its rows after every command.

use crate::State;
use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::{Command, Report, ReportKind, Request, Target};
use muster_model::ids::{JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::jobs::job::IndexState::{Cancelled, Failed, Held, Live, Pending, Skipped, Succeeded};
use muster_model::jobs::job_spec::TriggerRule;
use muster_model::reply::{Rejection, Reply};
use muster_model::row_key::Key;
use muster_model::workers::worker::Incarnation;

#[test]
fn request_id_returns_the_same_job_and_rejects_other_payload() {
    let mut test = TestState::new();
    let request = test.request();
    let submit = |job: &TestJob| Command::Submit {
        request: request.clone(),
        spec: job.bytes(),
        parts: 0,
        forecast_micro_usd: None,
    };
    let one = TestJob::new().task(&[]);

    let first = test.apply(submit(&one)).reply;
    let again = test.apply(submit(&one)).reply;
    let other = test.apply(submit(&one.task(&[]))).reply;

    assert_eq!(first, Reply::Submitted { job: JobId(1), tasks: 1, indices: 1 });
    assert_eq!(again, first);
    assert_eq!(other, Reply::Rejected(Rejection::RequestIdReused { id: request.id }));
    assert_eq!(test.state.jobs().count(), 1);
}

#[test]
fn fencing_ignores_report_with_outdated_token() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    let old = test.place(at(job, 0, 0), &[]).unwrap();
    test.lose_for_good(1, "a");
    test.register("w1", 0, "b", &[]);
    let new = test.place(at(job, 0, 0), &[]).unwrap();
    let before = test.state.clone();

    assert_eq!(test.end(old, at(job, 0, 0), Outcome::Exit(0)), None);

    assert!(new > old);
    assert_eq!(test.state, before);
}

#[test]
fn cancel_overrides_a_later_result() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    let token = test.place(at(job, 0, 0), &[]).unwrap();
    let request = test.request();
    let reply = test.apply(Command::Cancel { request, target: whole(job) }).reply;

    let cause = test.end(token, at(job, 0, 0), Outcome::Exit(0));

    assert_eq!(reply, Reply::Changed { indices: 1 });
    assert_eq!(cause, Some(Cause::Cancelled));
    assert_eq!(test.job_state(job), "cancelled");
}

#[test]
fn cancel_stays_final_after_the_loss_of_the_worker() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    test.place(at(job, 0, 0), &[]).unwrap();
    let request = test.request();
    let target = Target { task: Some(TaskNo(0)), ..whole(job) };
    test.apply(Command::Cancel { request, target });

    test.register("w1", 0, "b", &[]);
    test.lose_for_good(1, "b");

    assert_eq!(test.index_state(at(job, 0, 0)), Cancelled);
}

#[test]
fn retry_waits_and_ends_after_the_last_attempt() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).retry(2, 1_000));
    let index = at(job, 0, 0);

    assert_eq!(test.run(index, Outcome::Exit(3)), Some(Cause::Exit(3)));
    assert_eq!(test.index_state(index), Pending);
    test.tick = 999;
    assert_eq!(test.place(index, &[]), None, "it waits");
    test.tick = 1_000;
    assert_eq!(test.run(index, Outcome::Signal(11)), Some(Cause::Signal(11)));

    assert_eq!(test.index_state(index), Failed);
    assert_eq!(test.state.job(JobId(job)).unwrap().exit_code(), Some(128 + 11));
}

#[test]
fn retry_does_not_charge_evictions() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    let index = at(job, 0, 0);
    for reason in [StopReason::Drain, StopReason::Drain, StopReason::Drain] {
        let token = test.place(index, &[]).unwrap();
        test.apply(Command::Stop { tokens: vec![Token(token)], reason });
        assert_eq!(test.end(token, index, Outcome::Signal(15)), Some(Cause::Evicted(reason)));
    }
    test.run(index, Outcome::Exit(0));
    assert_eq!(test.job_state(job), "succeeded");
}

#[test]
fn timeout_does_not_override_a_success() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    let token = test.place(at(job, 0, 0), &[]).unwrap();
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Timeout });
    assert_eq!(test.end(token, at(job, 0, 0), Outcome::Exit(0)), Some(Cause::Exit(0)));
}

#[test]
fn launch_failures_fail_the_index_after_three_in_a_row() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    for n in 1..=3 {
        test.tick += 10_000;
        assert_eq!(test.index_state(at(job, 0, 0)), Pending, "before launch {n}");
        test.run(at(job, 0, 0), Outcome::Launch(Unstarted::of_message("no such program")));
    }
    assert_eq!(test.index_state(at(job, 0, 0)), Failed);
}

#[test]
fn store_outage_queues_the_index_again_with_growing_pauses() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    let index = at(job, 0, 0);
    let mut launch_fails = |reason: &str, pause_ms: u64| {
        let cause = test.run(index, Outcome::Launch(Unstarted::of_message(reason))).expect("ended");
        assert_eq!((cause.is_charged(), test.index_state(index)), (false, Pending), "{reason}");
        test.tick += pause_ms - 1;
        assert_eq!(test.place(index, &[]), None, "{reason} {pause_ms}");
        test.tick += 1;
    };
    launch_fails("no such program", 200);
    launch_fails("no such program", 400);
    for pause_s in [30, 60, 120, 240, 480, 480, 480] {
        launch_fails("its files cannot be read: the store does not answer: timeout", pause_s * 1_000);
    }
    // Launches that failed before the outage are not in a row with these.
    launch_fails("no such program", 200);
    launch_fails("no such program", 400);
    test.run(index, Outcome::Launch(Unstarted::of_message("no such program")));
    assert_eq!(test.index_state(index), Failed);
}

#[test]
fn lost_workers_hold_the_index_until_its_release() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    for (old, new) in [("a", "b"), ("b", "c"), ("c", "d")] {
        assert_eq!(test.index_state(at(job, 0, 0)), Pending);
        test.place(at(job, 0, 0), &[]).unwrap();
        test.lose_for_good(1, old);
        test.register("w1", 0, new, &[]);
    }
    assert_eq!(test.index_state(at(job, 0, 0)), Held);
    assert_eq!(test.job_state(job), "held");

    let request = test.request();
    let reply = test.apply(Command::Release { request, target: whole(job) }).reply;

    assert_eq!(reply, Reply::Changed { indices: 1 });
    assert!(test.place(at(job, 0, 0), &[]).is_some());
}

/// A restarted member only reads changed rows, so every change has to be recorded.
#[test]
fn held_reason_of_an_array_changes_the_task_row() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(2, None));
    for _ in 0..2 {
        test.place(at(job, 0, 0), &[]).unwrap();
        test.lose_for_good(1, "a");
        test.register("w1", 0, "a", &[]);
    }
    test.place(at(job, 0, 0), &[]).unwrap();

    let applied = test.lose_for_good(1, "a");

    assert!(test.state.job(JobId(job)).unwrap().task(TaskNo(0)).reason.is_some());
    assert!(applied.changes.keys.contains(&Key::Task(JobId(job), TaskNo(0))));
}

#[test]
fn incarnation_change_does_not_end_attempts() {
    let mut test = TestState::with_worker(2);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).array(2, None));
    let old = test.place(at(job, 0, 0), &[1]).unwrap();

    // The machine returns with fewer devices. Then a registration from before its reboot is
    // committed.
    test.register("w1", 1, "b", &[]);
    let new = test.place(at(job, 0, 1), &[0]).unwrap();
    let worker = test.state.worker(WorkerId(1)).unwrap().clone();
    test.register("w1", 2, "a", &[old]);

    // The second device is absent, and keeps its number while the old attempt may hold it.
    let absent: Vec<bool> = worker.spec.devices.iter().map(|device| device.absent).collect();
    assert_eq!((worker.former, absent), (Token(old), vec![false, true]));
    assert_eq!(test.state.worker(WorkerId(1)).unwrap().former, Token(new));
    assert_eq!([0, 1].map(|i| test.index_state(at(job, 0, i))), [Live, Live]);
}

#[test]
fn lost_worker_returns_its_attempts_to_the_queue() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]));
    test.place(at(job, 0, 0), &[]).unwrap();
    let lose =
        |name: &str| Command::LoseWorker { worker: WorkerId(1), incarnation: Incarnation(name.to_owned()) };

    let refused = test.apply(lose("older")).reply;
    test.apply(lose("a"));
    assert_eq!(test.index_state(at(job, 0, 0)), Live, "its lease is longer than that of the worker");
    test.end_all_leases(1);

    assert_eq!(refused, Reply::Rejected(Rejection::OldIncarnation { got: "older".to_owned() }));
    assert_eq!(test.index_state(at(job, 0, 0)), Pending);
    assert_eq!(test.place(at(job, 0, 0), &[]), None, "nothing is placed on a lost worker");
}

#[test]
fn array_respects_max_running() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(5, Some(2)));
    let first = test.place(at(job, 0, 0), &[]).unwrap();
    test.place(at(job, 0, 1), &[]).unwrap();
    assert_eq!(test.place(at(job, 0, 2), &[]), None);
    test.end(first, at(job, 0, 0), Outcome::Exit(0));
    assert!(test.place(at(job, 0, 2), &[]).is_some());
}

#[test]
fn gpu_is_never_granted_twice() {
    let mut test = TestState::with_worker(2);
    let job = test.submit(&TestJob::new().task(&[]).gpus(1).array(3, None));
    let token = test.place(at(job, 0, 0), &[1]).unwrap();
    assert_eq!(test.place(at(job, 0, 1), &[1]), None, "taken");
    assert_eq!(test.place(at(job, 0, 1), &[2]), None, "not there");
    assert_eq!(test.place(at(job, 0, 1), &[0, 1]), None, "more than asked");
    assert!(test.place(at(job, 0, 1), &[0]).is_some());
    test.end(token, at(job, 0, 0), Outcome::Exit(0));
    assert!(test.place(at(job, 0, 2), &[1]).is_some());
}

#[test]
fn rerun_repeats_failed_tasks_and_their_children() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[]).task(&[0, 1]));
    test.run(at(job, 0, 0), Outcome::Exit(0));
    test.run(at(job, 1, 0), Outcome::Exit(1));
    assert_eq!(test.index_state(at(job, 2, 0)), Skipped);
    assert_eq!(test.job_state(job), "failed");

    let request = test.request();
    let reply = test.apply(Command::Rerun { request, target: whole(job) }).reply;
    assert_eq!(reply, Reply::Changed { indices: 2 });
    assert_eq!(test.place(at(job, 0, 0), &[]), None, "what succeeded stays");
    assert_eq!(test.place(at(job, 2, 0), &[]), None, "its parent has not run yet");
    test.run(at(job, 1, 0), Outcome::Exit(0));
    test.run(at(job, 2, 0), Outcome::Exit(0));

    assert_eq!(test.job_state(job), "succeeded");
}

/// Members of version 1 do not count a cancelled attempt, and all members must have the same state.
#[test]
fn rerun_after_a_cancel_continues_the_attempt_numbers() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(2, None));
    let index = at(job, 0, 1);
    for _ in 0..2 {
        let token = test.place(index, &[]).unwrap();
        let request = test.request();
        test.apply(Command::Cancel { request, target: whole(job) });
        assert_eq!(test.end(token, index, Outcome::Signal(15)), Some(Cause::Cancelled));
        let request = test.request();
        test.apply(Command::Rerun { request, target: whole(job) });
    }
    let token = test.place(index, &[]).unwrap();
    let attempt = test.state.live().find(|attempt| attempt.token.0 == token);
    assert_eq!(attempt.map(|attempt| attempt.number), Some(3));
}

#[test]
fn rerun_of_parent_does_not_leave_a_running_child_waiting() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).task(&[0]).rule(TriggerRule::OneFailed).retry(5, 1));
    test.run(at(job, 0, 0), Outcome::Exit(1));
    let child = test.place(at(job, 1, 0), &[]).unwrap();
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(job) });
    // Now the parent succeeds. The child has no further indices to run, but one still runs and then
    // fails.
    test.run(at(job, 0, 0), Outcome::Exit(0));
    test.end(child, at(job, 1, 0), Outcome::Exit(1));

    assert_eq!(test.index_state(at(job, 1, 0)), Skipped);
    assert_eq!(test.job_state(job), "succeeded");
}

/// Some indices succeeded under the first verdict, and the others were skipped under the second.
/// The task is no success for children that need one (I5), and no failure for children that need
/// none.
#[test]
fn skipped_is_the_result_of_a_partly_successful_task() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(
        &TestJob::new()
            .task(&[])
            .task(&[0])
            .array(2, None)
            .when("w")
            .task(&[1])
            .task(&[1])
            .rule(TriggerRule::NoneFailed)
            .task(&[1])
            .rule(TriggerRule::OneSuccess),
    );
    let resolve = |run| {
        let reason = Unstarted::of_message("");
        Command::ResolveWhen { job: JobId(job), task: TaskNo(1), run, reason }
    };
    test.run(at(job, 0, 0), Outcome::Exit(0));
    test.apply(resolve(true));
    test.run(at(job, 1, 0), Outcome::Exit(0));
    test.run(at(job, 1, 1), Outcome::Exit(1));
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(job) });
    // The condition is false now, so the remaining index never runs.
    test.apply(resolve(false));

    assert_eq!([0, 1].map(|i| test.index_state(at(job, 1, i))), [Succeeded, Skipped]);
    assert_eq!(test.state.job(JobId(job)).unwrap().task_state(TaskNo(1)), "skipped");
    assert_eq!(test.index_state(at(job, 2, 0)), Skipped, "all_success");
    assert_eq!(test.index_state(at(job, 4, 0)), Skipped, "one_success");
    test.run(at(job, 3, 0), Outcome::Exit(0));
    assert_eq!(test.job_state(job), "succeeded");
}

#[test]
fn when_condition_is_evaluated_again_for_a_retried_index() {
    let mut test = TestState::with_worker(0);
    let child =
        TestJob::new().task(&[]).task(&[0]).rule(TriggerRule::OneFailed).retry(5, 0).array(2, None).when("w");
    let job = test.submit(&child);
    let resolve = |test: &mut TestState, run| {
        let reason = String::new();
        test.apply(Command::ResolveWhen {
            job: JobId(job),
            task: TaskNo(1),
            run,
            reason: CauseKind::Launch.because(reason),
        });
    };
    test.run(at(job, 0, 0), Outcome::Exit(1));
    resolve(&mut test, true);
    let token = test.place(at(job, 1, 0), &[]).unwrap();
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(job) });
    test.run(at(job, 0, 0), Outcome::Exit(1));
    resolve(&mut test, false);
    assert_eq!([0, 1].map(|i| test.index_state(at(job, 1, i))), [Live, Skipped]);

    // The leader evaluates the conditions of tasks that it has to read again.
    let kind = ReportKind::Ended {
        outcome: Outcome::Exit(1),
        artifacts: Vec::new(),
        ran_ms: 5,
        remnants: Vec::new(),
    };
    let reports = vec![Report { token: Token(token), rank: 0, at: at(job, 1, 0), kind }];
    let incarnation = Incarnation("a".to_owned());
    let applied = test.apply(Command::Reports { worker: WorkerId(1), incarnation, reports });
    assert_eq!(applied.changes.reread[&JobId(job)].iter().collect::<Vec<_>>(), [1]);
    resolve(&mut test, false);

    assert_eq!(test.index_state(at(job, 1, 0)), Skipped);
    assert_eq!(test.job_state(job), "failed");
}

#[test]
fn hold_keeps_running_attempts_and_starts_no_others() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(2, None));
    let token = test.place(at(job, 0, 0), &[]).unwrap();
    let request = test.request();
    test.apply(Command::Hold { request, target: whole(job) });
    assert_eq!(test.place(at(job, 0, 1), &[]), None);
    test.end(token, at(job, 0, 0), Outcome::Exit(0));
    assert_eq!(test.index_state(at(job, 0, 0)), Succeeded);
    assert_eq!(test.job_state(job), "held");
}

#[test]
fn array_of_a_million_indices_has_few_rows() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(1_000_000, None));
    test.run(at(job, 0, 999_999), Outcome::Exit(0));
    let rows = test.state.keys().len();
    assert!(rows < 20, "{rows} rows");
    assert_eq!(test.state.job(JobId(job)).unwrap().counts().ready, 999_999);
    let request = test.request();
    let reply = test.apply(Command::Cancel { request, target: whole(job) }).reply;
    assert_eq!(reply, Reply::Changed { indices: 999_999 });
}

#[test]
fn submission_in_parts_needs_all_parts() {
    let mut test = TestState::new();
    let bytes = TestJob::new().task(&[]).bytes().0;
    let (one, two) = bytes.split_at(bytes.len() / 2);
    let request = test.request();
    let submit = || Command::Submit {
        request: request.clone(),
        spec: muster_model::jobs::spec_bytes::SpecBytes(Vec::new()),
        parts: 2,
        forecast_micro_usd: None,
    };
    test.apply(Command::SubmitPart { request: request.clone(), part: 0, bytes: one.to_vec() });
    assert_eq!(test.apply(submit()).reply, Reply::Rejected(Rejection::MissingParts { have: 1, want: 2 }));
    test.apply(Command::SubmitPart { request: request.clone(), part: 1, bytes: two.to_vec() });
    assert_eq!(test.apply(submit()).reply, Reply::Submitted { job: JobId(1), tasks: 1, indices: 1 });
}

#[test]
fn job_submitted_on_hold_starts_only_after_its_release() {
    let mut test = TestState::with_worker(4);
    let (request, spec) = (test.request(), TestJob::new().task(&[]).bytes());
    let submit = |forecast_micro_usd| Command::SubmitHeld {
        request: request.clone(),
        spec: spec.clone(),
        parts: 0,
        forecast_micro_usd,
    };
    let submitted = Reply::Submitted { job: JobId(1), tasks: 1, indices: 1 };
    assert_eq!(test.apply(submit(None)).reply, submitted);
    assert_eq!(test.state.job(JobId(1)).unwrap().counts().ready, 0);
    let release = Command::Release { request: test.request(), target: whole(1) };
    assert!(matches!(test.apply(release).reply, Reply::Changed { .. }));
    assert_eq!(test.state.job(JobId(1)).unwrap().counts().ready, 1);
    // The repeated request neither creates another job nor holds this one again.
    assert_eq!(test.apply(submit(Some(5))).reply, submitted);
    assert_eq!(test.state.job(JobId(1)).unwrap().counts().ready, 1);
}

#[test]
fn request_id_of_a_submission_on_hold_is_rejected_without_the_hold() {
    let mut test = TestState::with_worker(4);
    let spec = TestJob::new().task(&[]).bytes();
    let submit = |request: &Request, is_held: bool| {
        let (request, spec, parts, forecast_micro_usd) = (request.clone(), spec.clone(), 0, None);
        if is_held {
            Command::SubmitHeld { request, spec, parts, forecast_micro_usd }
        } else {
            Command::Submit { request, spec, parts, forecast_micro_usd }
        }
    };
    for is_held in [true, false] {
        let request = test.request();
        let first = test.apply(submit(&request, is_held)).reply;
        assert_eq!(test.apply(submit(&request, is_held)).reply, first);
        let other = test.apply(submit(&request, !is_held)).reply;
        assert_eq!(other, Reply::Rejected(Rejection::RequestIdReused { id: request.id }));
    }
    // 0.1.0 has written two commands. Their request can be repeated after the migration.
    let request = test.request();
    let first = test.apply(submit(&request, false)).reply;
    let Reply::Submitted { job, .. } = first else { panic!("{first:?}") };
    test.apply(Command::Hold {
        request: muster_model::command::Request { id: format!("{}:hold", request.id), ..request.clone() },
        target: whole(job.0),
    });
    assert_eq!(test.apply(submit(&request, true)).reply, first);
}

#[test]
fn release_counts_the_indices_whose_hold_ends() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(3, None));
    let release = |test: &mut TestState| {
        let request = test.request();
        test.apply(Command::Release { request, target: whole(job) }).reply
    };
    assert_eq!(release(&mut test), Reply::Changed { indices: 0 }, "it was never held");
    let request = test.request();
    let held = test.apply(Command::Hold { request, target: whole(job) }).reply;
    assert_eq!(held, Reply::Changed { indices: 3 });
    assert_eq!(release(&mut test), Reply::Changed { indices: 3 });
}

/// Every state of a random run equals the state restored from its rows, and later commands have the
/// same effect on both.
#[test]
fn restored_state_equals_the_original() {
    let mut seed = 7_u64;
    let mut below = |n: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % n
    };
    let mut test = TestState::with_worker(4);
    for _ in 0..600 {
        test.tick += below(500);
        let job = below(6) + 1;
        let index = at(job, below(3) as u32, below(3) as u32);
        let target = match below(3) {
            0 => whole(job),
            1 => Target { task: Some(index.task), ..whole(job) },
            _ => Target { task: Some(index.task), index: Some(index.index), ..whole(job) },
        };
        let request = test.request();
        let live: Vec<(u64, _)> = test.state.live().map(|a| (a.token.0, a.at)).collect();
        match below(12) {
            0 => {
                test.submit(
                    &TestJob::new()
                        .task(&[])
                        .array(3, None)
                        .retry(3, 100)
                        .task(&[0])
                        .task(&[0])
                        .rule(TriggerRule::AllDone),
                );
            }
            1 => drop(test.apply(Command::Cancel { request, target })),
            2 => drop(test.apply(Command::Hold { request, target })),
            3 => drop(test.apply(Command::Release { request, target })),
            4 => drop(test.apply(Command::Rerun { request, target })),
            5 => {
                let (old, new) = if below(3) == 0 { ("b", "a") } else { ("a", "b") };
                if below(2) == 0 {
                    test.lose(old);
                }
                test.register("w1", 4, new, &[]);
            }
            6..=8
                if test
                    .state
                    .job(index.job)
                    .is_some_and(|j| index.index < j.task(index.task).indices.len()) =>
            {
                test.place(index, &[]);
            }
            _ => {
                if let Some((token, index)) = live.get(below(live.len().max(1) as u64) as usize) {
                    let outcomes = [Outcome::Exit(0), Outcome::Exit(1), Outcome::Fenced, Outcome::Oom];
                    test.end(*token, *index, outcomes[below(4) as usize].clone());
                }
            }
        }
        let rows = test.state.keys().into_iter().filter_map(|k| test.state.row(&k).map(|r| (k, r)));
        let again = State::restore(rows).expect("its own rows");
        assert_eq!(again.digest(), test.state.digest());
        if below(20) == 0 {
            test.state = again;
        }
    }
    assert!(test.state.jobs().count() > 5);
}

#[test]
fn when_condition_that_cannot_be_evaluated_fails_the_task() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).array(2, None).when("w").task(&[0]));
    let reason = CauseKind::Condition.because("cannot evaluate `when: w`: x");
    test.apply(Command::ResolveWhen { job: JobId(job), task: TaskNo(0), run: false, reason });
    assert_eq!([0, 1].map(|i| test.index_state(at(job, 0, i))), [Failed; 2]);
    assert_eq!(test.index_state(at(job, 1, 0)), Skipped);
    assert_eq!(test.job_state(job), "failed");
}
