//! Tests of attempts on lost workers: when they end, and when they continue.

use crate::Applied;
use crate::test_state::{TestJob, TestState, at, worker_spec};
use muster_model::command::Command;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::job::IndexState;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::worker::{Incarnation, WorkerState};

impl TestState {
    /// The worker is lost, and stays away beyond the leases of its attempts. Returns the effect of their end.
    pub(crate) fn lose_for_good(&mut self, worker: u64, incarnation: &str) -> Applied {
        let incarnation = Incarnation(incarnation.to_owned());
        self.apply(Command::LoseWorker { worker: WorkerId(worker), incarnation });
        self.end_all_leases(worker)
    }

    /// The leases of all attempts on this lost worker are over.
    pub(crate) fn end_all_leases(&mut self, worker: u64) -> Applied {
        let worker = WorkerId(worker);
        let incarnation = self.state.worker(worker).expect("a worker").incarnation.clone();
        self.apply(Command::EndLeases { worker, incarnation, tokens: self.state.tokens_of(worker) })
    }
}

/// A running attempt with this lease on worker 1, which is then lost.
fn lost(lease_ms: u64) -> (TestState, IndexRef, u64) {
    let mut test = TestState::with_worker(0);
    let index = at(test.submit(&TestJob::new().task(&[]).lease(lease_ms)), 0, 0);
    let token = test.place(index, &[]).expect("placed");
    test.start(1, token, index);
    test.lose("a");
    (test, index, token)
}

fn end_lease(test: &mut TestState, token: u64) -> Reply {
    let (worker, incarnation) = (WorkerId(1), Incarnation("a".to_owned()));
    test.apply(Command::EndLeases { worker, incarnation, tokens: vec![Token(token)] }).reply
}

/// Worker 1 registers and names the incarnations that ended with earlier boots.
fn reboot(test: &mut TestState, incarnation: &str, ended: &[&str]) -> Reply {
    let incarnation_of = |name: &str| Incarnation(name.to_owned());
    let command = Command::RegisterAfterReboot {
        spec: Box::new(worker_spec("w1", 8, 0)),
        incarnation: incarnation_of(incarnation),
        held: Vec::new(),
        ended: ended.iter().map(|name| incarnation_of(name)).collect(),
    };
    test.apply(command).reply
}

/// Worker 1 on its first boot, and a job with three indices and long leases.
fn first_boot() -> (TestState, u64) {
    let mut test = TestState::new();
    test.register("w1", 0, "boot0-a0", &[]);
    let job = test.submit(&TestJob::new().task(&[]).array(3, None).lease(600_000));
    (test, job)
}

#[test]
fn lease_of_ten_seconds_ends_with_the_worker() {
    let (test, index, _) = lost(10_000);
    assert_eq!(test.index_state(index), IndexState::Pending);
}

#[test]
fn lease_longer_than_that_of_the_worker_lets_the_attempt_continue() {
    let (mut test, index, token) = lost(600_000);
    let attempt = test.state.attempt(Token(token)).expect("live");
    assert!(attempt.lease_ms == 600_000 && test.state.is_unreachable(attempt));
    assert_eq!(test.state.used(WorkerId(1)).cpu_milli, 1_000, "it keeps its resources");

    test.register("w1", 0, "a", &[token]);
    let attempt = test.state.attempt(Token(token)).expect("live");
    assert!(!test.state.is_unreachable(attempt));
    assert_eq!(end_lease(&mut test, token), Reply::Changed { indices: 0 }, "the worker has returned");
    assert_eq!(test.end(token, index, Outcome::Exit(0)), Some(Cause::Exit(0)));
    assert_eq!(test.state.job(index.job).map(|job| job.lost), Some(0));
}

#[test]
fn lease_end_makes_the_index_pending_again() {
    let (mut test, index, token) = lost(600_000);
    assert_eq!(end_lease(&mut test, token), Reply::Changed { indices: 1 });
    assert_eq!((test.state.attempt(Token(token)), test.index_state(index)), (None, IndexState::Pending));
    assert_eq!(test.end(token, index, Outcome::Exit(0)), None, "a late result is fenced");
}

#[test]
fn reboot_ends_attempts_before_their_leases() {
    let (mut test, index, _) = lost(600_000);
    reboot(&mut test, "b", &["other"]);
    assert_eq!(test.index_state(index), IndexState::Live, "another machine has rebooted");
    let (mut test, index, _) = lost(600_000);
    reboot(&mut test, "b", &["older", "a"]);
    assert_eq!(test.index_state(index), IndexState::Pending);
}

/// A registration of the first boot arrives a second time: before, between and after those of the
/// next two boots.
#[test]
fn reboot_ends_the_attempts_of_all_earlier_boots_despite_a_delayed_registration() {
    let names = ["boot0-a0", "boot1-a1", "boot2-a2"];
    let registered = Reply::Registered { worker: WorkerId(1) };
    for delayed_until in 0..names.len() {
        let (mut test, job) = first_boot();
        for (boot, name) in names.iter().enumerate() {
            // A worker names only the boots since its last registration.
            let ended = &names[boot.saturating_sub(1)..boot];
            assert_eq!(reboot(&mut test, name, ended), registered);
            let left = test.state.tokens_of(WorkerId(1));
            assert!(left.is_empty(), "boot {boot}, delayed until {delayed_until}: {left:?}");
            let token = test.place(at(job, 0, boot as u32), &[]).expect("placed on this boot");
            if boot != delayed_until {
                continue;
            }
            let expected = match boot {
                0 => registered.clone(),
                _ => Reply::Rejected(Rejection::OldIncarnation { got: names[0].to_owned() }),
            };
            assert_eq!(test.register("w1", 0, names[0], &[]), expected);
            let worker = test.state.worker(WorkerId(1)).expect("registered");
            assert_eq!(worker.incarnation.0, *name, "the current boot stays registered");
            assert_eq!(test.state.tokens_of(WorkerId(1)), [Token(token)], "its attempt continues");
        }
    }
}

/// Nothing proves that the registration of another data directory was delayed.
#[test]
fn reboot_ends_attempts_whose_registration_was_replaced() {
    let (mut test, job) = first_boot();
    test.place(at(job, 0, 0), &[]).expect("placed on the first boot");
    test.register("w1", 0, "other-b0", &[]);
    let unknown = test.place(at(job, 0, 1), &[]).expect("placed on the other machine");
    reboot(&mut test, "boot1-a1", &["boot0-a0"]);
    assert_eq!(test.state.tokens_of(WorkerId(1)), [Token(unknown)]);
}

/// A damaged journal starts another incarnation on the same boot, which does not know its tasks.
#[test]
fn reboot_ends_attempts_of_all_incarnations_of_a_boot() {
    let (mut test, job) = first_boot();
    test.place(at(job, 0, 0), &[]).expect("placed before the damage");
    test.register("w1", 0, "boot0-b0", &[]);
    assert_eq!(test.state.tokens_of(WorkerId(1)).len(), 1, "the task may still run");
    reboot(&mut test, "boot1-b1", &["boot0-b0"]);
    assert!(test.state.tokens_of(WorkerId(1)).is_empty());
}

#[test]
fn reboot_keeps_attempts_of_the_current_boot() {
    let (mut test, job) = first_boot();
    reboot(&mut test, "boot1-a1", &["boot0-a0"]);
    let token = test.place(at(job, 0, 0), &[]).expect("placed on the new boot");
    // The agent restarts, and names the reboot again.
    reboot(&mut test, "boot1-a1", &["boot0-a0"]);
    // The data directory was on another machine, and has returned to this boot.
    reboot(&mut test, "boot1-a3", &["boot1-a1", "boot9-a2"]);
    assert_eq!(test.state.tokens_of(WorkerId(1)), [Token(token)]);
}

#[test]
fn lost_worker_with_running_tasks_is_removed_only_if_its_machine_is_off() {
    let (mut test, index, _) = lost(600_000);
    let (worker, request) = (WorkerId(1), test.request());
    let refused = test.apply(Command::Forget { request: Some(request), worker, incarnation: None }).reply;
    let state = WorkerState::Lost.as_str().to_owned();
    assert_eq!(refused, Reply::Rejected(Rejection::WorkerInUse { worker, state, live: 1 }));
    let request = test.request();
    assert_eq!(test.apply(Command::ForgetLost { request, worker }).reply, Reply::Done);
    assert_eq!((test.state.worker(worker), test.index_state(index)), (None, IndexState::Pending));
}

/// The data of the worker does not prove that its machine has rebooted, so an operator confirms it.
#[test]
fn returned_worker_loses_only_its_attempts_from_before_when_its_machine_was_off() {
    let (mut test, job) = first_boot();
    test.place(at(job, 0, 0), &[]).expect("placed before");
    test.register("w1", 0, "boot1-b1", &[]);
    let token = test.place(at(job, 0, 1), &[]).expect("placed after");
    let unreachable = |test: &TestState| test.state.unreachable_on(WorkerId(1)).count();
    assert_eq!(unreachable(&test), 1);

    let worker = WorkerId(1);
    let request = test.request();
    let ended = test.apply(Command::ForgetLost { request, worker }).reply;
    assert_eq!((ended, unreachable(&test)), (Reply::Changed { indices: 1 }, 0));
    assert_eq!(test.state.tokens_of(worker), [Token(token)]);

    let request = test.request();
    let refused = test.apply(Command::ForgetLost { request, worker }).reply;
    let state = WorkerState::Ready.as_str().to_owned();
    assert_eq!(refused, Reply::Rejected(Rejection::WorkerInUse { worker, state, live: 1 }));
}

#[test]
fn restored_attempts_keep_their_leases_and_their_loss_does_not_count() {
    let mut test = TestState::with_worker(0);
    let index = at(test.submit(&TestJob::new().task(&[]).lease(600_000)), 0, 0);
    // Three counted losses would hold the job.
    for _ in 0..4 {
        let token = test.place(index, &[]).expect("placed");
        test.start(1, token, index);
        test.apply(Command::Restored);
        let attempt = test.state.attempt(Token(token)).expect("live");
        assert!(test.state.is_unreachable(attempt));
        assert_eq!(test.state.used(WorkerId(1)).cpu_milli, 1_000, "it keeps its resources");
        assert_eq!(end_lease(&mut test, token), Reply::Changed { indices: 1 });
        assert_eq!(test.index_state(index), IndexState::Pending);
        test.register("w1", 0, "a", &[]);
    }
}
