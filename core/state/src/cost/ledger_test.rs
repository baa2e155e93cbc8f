//! Tests of the ledger in the state. `State::check` compares the sum of all classes with the
//! capacity after every command.

use crate::test_state::{TestJob, TestState, at, stored, worker_spec};
use muster_model::command::{Command, Placement, Report, ReportKind};
use muster_model::cost::accounting::{Amount, Class};
use muster_model::cost::month::Month;
use muster_model::ids::{JobId, Token, WorkerId};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::{Seat, Share};
use muster_model::reply::Reply;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::training::stall::Finding;
use muster_model::workers::fleet::{Fleet, PoolSpec};
use muster_model::workers::resources::GpuAmount;
use muster_model::workers::worker::{Incarnation, WorkerSpec};
use std::collections::BTreeMap;

/// Device milliseconds and millionths of a USD by class, without empty classes.
type Counted = BTreeMap<&'static str, (u64, u64)>;

fn counted(test: &TestState) -> Counted {
    let amounts = test.state.classes_at(Stamp { wall: Wall(0), tick: Tick(test.tick) });
    let of = |class: Class| {
        let amount = amounts.of(class);
        (class.as_str(), (u64::try_from(amount.time / 1_000).expect("small"), amount.micro_usd()))
    };
    Class::ALL.into_iter().filter(|class| !amounts.of(*class).is_none()).map(of).collect()
}

/// Device milliseconds by class.
fn times(test: &TestState) -> BTreeMap<&'static str, u64> {
    counted(test).into_iter().map(|(class, (ms, _))| (class, ms)).collect()
}

/// A worker whose devices each cost a millionth of a USD per millisecond.
fn priced(name: &str, gpus: usize) -> WorkerSpec {
    let mut spec = worker_spec(name, 8, gpus);
    let usd = format!("{:.1}", 3.6 * gpus.max(1) as f64);
    spec.labels.insert("usd_per_hour".to_owned(), usd);
    spec
}

fn comes(test: &mut TestState, spec: WorkerSpec, incarnation: &str) {
    let incarnation = Incarnation(incarnation.to_owned());
    test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
}

fn runs(test: &mut TestState, worker: u64, token: u64, rank: u32, index: muster_model::ids::IndexRef) {
    test.report(worker, Report { token: Token(token), rank, at: index, kind: ReportKind::Running });
}

/// A worker with two priced devices, and a job that holds the first one since 100 and runs since
/// 300.
fn running() -> (TestState, u64) {
    let mut test = TestState::new();
    comes(&mut test, priced("w1", 2), "a");
    test.submit(&TestJob::new().task(&[]).gpus(1));
    test.tick = 100;
    let token = test.place(at(1, 0, 0), &[0]).expect("placed");
    test.tick = 300;
    runs(&mut test, 1, token, 0, at(1, 0, 0));
    (test, token)
}

#[test]
fn ledger_counts_a_success_as_useful_and_the_rest_as_idle() {
    let (mut test, token) = running();
    test.tick = 1_300;
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    test.tick = 2_000;
    let idle = 2 * 100 + 1_200 + 2 * 700;
    // Each device millisecond costs a millionth of a USD.
    let expected = [("idle", (idle, idle)), ("starting", (200, 200)), ("useful", (1_000, 1_000))];
    assert_eq!(counted(&test), Counted::from(expected));
    let spent = test.state.ledger().job(JobId(1));
    assert_eq!(spent.of(Class::Useful).micro_usd(), 1_000);
    assert_eq!(spent.total().micro_usd(), 1_200);
}

#[test]
fn cost_counter_grows_while_a_task_runs() {
    let (mut test, token) = running();
    let counted = |test: &TestState| {
        let counters = test.state.counters();
        let usd: u64 = counters.queues.values().map(Amount::micro_usd).sum();
        (counters.classes.of(Class::Useful).micro_usd(), usd)
    };
    // Counters have the time of the last entry.
    test.tick = 1_300;
    test.apply(Command::Settle);
    assert_eq!(counted(&test), (0, 200 + 1_000), "the work may still be lost");
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    assert_eq!(counted(&test), (1_000, 200 + 1_000));
}

/// The end of the attempt of [`running`], whose program ran for `ran_ms`, at this wall time.
fn ends_after(test: &mut TestState, token: u64, outcome: Outcome, ran_ms: u64, wall: i64) -> crate::Applied {
    let kind = ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms, remnants: Vec::new() };
    let reports = vec![Report { token: Token(token), rank: 0, at: at(1, 0, 0), kind }];
    let (worker, incarnation) = (WorkerId(1), Incarnation("a".to_owned()));
    let command = Command::Reports { worker, incarnation, reports };
    let stamp = Stamp { wall: Wall(wall), tick: Tick(test.tick) };
    test.index += 1;
    let applied = test.state.apply(crate::Entry { index: test.index, stamp, command: &command });
    assert_eq!(test.state.check(), Ok(()));
    applied
}

/// The ticks of the log stand still while there is no leader.
#[test]
fn ledger_counts_work_that_went_on_without_a_leader() {
    for (outcome, class) in [(Outcome::Exit(0), "useful"), (Outcome::Fenced, "lost")] {
        let (mut test, token) = running();
        test.tick = 1_300;
        ends_after(&mut test, token, outcome, 51_000, 0);
        let expected = [("idle", 2 * 100 + 1_200), ("starting", 200), (class, 51_000)];
        assert_eq!(times(&test), BTreeMap::from(expected));
    }
}

#[test]
fn attempt_that_ended_without_a_leader_did_not_run_until_the_next_one() {
    let (mut test, token) = running();
    test.tick = 1_300;
    let ended = ends_after(&mut test, token, Outcome::Exit(0), 20_000, 600_000);
    let history = &ended.changes.history[0];
    assert_eq!((history.started.map(|at| at.wall), history.ended.wall), (Some(Wall(0)), Wall(20_000)));
    let job = test.state.job(JobId(1)).expect("a job");
    assert_eq!(job.ended.map(|at| at.wall), Some(Wall(20_000)));
}

/// The worker reports the end after it has stored the last checkpoint, which can take long.
#[test]
fn attempt_lost_without_a_leader_never_holds_its_task() {
    let index = at(1, 0, 0);
    for stored_ms in [1_000, 300_000] {
        let (mut test, mut token) = running();
        for _ in 0..4 {
            // The program ran for the first minute of an outage of 70 s.
            test.tick += stored_ms;
            let wall = i64::try_from(stored_ms).expect("small") + 70_000;
            let ended = ends_after(&mut test, token, Outcome::Fenced, 60_000, wall);
            assert_eq!(ended.changes.history[0].cause, Cause::NoLeader, "{stored_ms}");
            assert_eq!(test.index_state(index), IndexState::Pending, "{stored_ms}");
            token = test.place(index, &[0]).expect("placed");
            runs(&mut test, 1, token, 0, index);
        }
    }
}

#[test]
fn ledger_counts_unsaved_work_as_lost() {
    let (mut test, token) = running();
    test.tick = 800;
    assert!(test.save(1, token, 0, at(1, 0, 0), stored(5, 1)));
    test.tick = 1_300;
    assert_eq!(times(&test)["useful"], 1_000, "time counts as useful until the attempt ends");
    test.end(token, at(1, 0, 0), Outcome::Signal(9));
    assert_eq!((times(&test)["useful"], times(&test)["lost"]), (500, 500));
    test.tick = 1_400;
    test.apply(Command::Rerun {
        request: muster_model::command::Request { id: "x".to_owned(), user: "ann".to_owned() },
        target: crate::test_state::whole(1),
    });
    let token = test.place(at(1, 0, 0), &[0]).expect("placed");
    test.tick = 1_650;
    runs(&mut test, 1, token, 0, at(1, 0, 0));
    assert_eq!(times(&test)["restarting"], 250);
}

#[test]
fn ledger_counts_the_work_between_a_save_and_its_commit_as_unsaved() {
    // The attempt runs from 300 to 1,300, and has commits at 800 and 1,000.
    for (lags_ms, outcome, useful_ms) in [
        ([100, 50], Outcome::Signal(9), 650),
        ([100, 250], Outcome::Signal(9), 450),
        ([100, u64::MAX], Outcome::Signal(9), 400),
        ([100, 50], Outcome::Exit(0), 1_000),
    ] {
        let (mut test, token) = running();
        for (tick, lag_ms) in [800, 1_000].into_iter().zip(lags_ms) {
            let mut saved = stored(tick, 1);
            saved.mark.lag_ms = lag_ms;
            test.tick = tick;
            assert!(test.save(1, token, 0, at(1, 0, 0), saved));
        }
        test.tick = 1_300;
        test.end(token, at(1, 0, 0), outcome);
        assert_eq!(counted(&test)["useful"], (useful_ms, useful_ms), "{lags_ms:?}");
    }
}

#[test]
fn ledger_counts_waiting_for_peers_for_each_rank() {
    let mut test = TestState::new();
    comes(&mut test, priced("w1", 1), "a");
    comes(&mut test, priced("w2", 1), "a");
    test.submit(&TestJob::new().task(&[]).gpus(1).workers(2, 2));
    let index = at(1, 0, 0);
    let seats = vec![Seat::whole(WorkerId(1), &[0]), Seat::whole(WorkerId(2), &[0])];
    let token = test.grant(Placement { at: index, seats, port: 20_000 }).expect("placed");
    test.tick = 10;
    runs(&mut test, 1, token, 0, index);
    test.tick = 40;
    runs(&mut test, 2, token, 1, index);
    test.tick = 140;
    test.end_rank(1, token, 0, index, Outcome::Exit(0));
    test.tick = 200;
    // Rank 0: 10 starting, 30 waiting, 100 useful, 60 waiting. Rank 1: 40 starting, 160 useful.
    let expected = [("starting", 50), ("waiting_for_peers", 90), ("useful", 260)];
    assert_eq!(times(&test), BTreeMap::from(expected));
    // One rank fails, so the work of both ranks is lost.
    test.end_rank(2, token, 1, index, Outcome::Exit(1));
    let expected = [("starting", 50), ("waiting_for_peers", 90), ("lost", 260)];
    assert_eq!(times(&test), BTreeMap::from(expected));
}

#[test]
fn ledger_ignores_time_after_the_loss_of_a_worker() {
    let mut test = TestState::new();
    comes(&mut test, priced("w1", 1), "a");
    comes(&mut test, priced("w2", 1), "a");
    test.submit(&TestJob::new().task(&[]).gpus(1).workers(2, 2));
    let index = at(1, 0, 0);
    let seats = vec![Seat::whole(WorkerId(1), &[0]), Seat::whole(WorkerId(2), &[0])];
    let token = test.grant(Placement { at: index, seats, port: 20_000 }).expect("placed");
    runs(&mut test, 1, token, 0, index);
    runs(&mut test, 2, token, 1, index);
    test.tick = 100;
    test.lose_for_good(1, "a");
    test.tick = 150;
    test.end_rank(2, token, 1, index, Outcome::Signal(9));
    assert_eq!(
        times(&test),
        BTreeMap::from([("lost", 250)]),
        "the second ran 150, the first until it was lost"
    );
    test.tick = 400;
    comes(&mut test, priced("w1", 1), "b");
    test.tick = 500;
    assert_eq!(times(&test), BTreeMap::from([("lost", 250), ("idle", 350 + 100)]));
}

#[test]
fn ledger_counts_parts_of_a_device_separately() {
    let mut test = TestState::new();
    comes(&mut test, priced("w1", 1), "a");
    test.submit(&TestJob::new().task(&[]).amount(GpuAmount::Fraction(300)));
    let share = Share { device: 0, milli: 300, memory: 0 };
    let seat = Seat { worker: WorkerId(1), devices: vec![share] };
    let token = test.grant(Placement::single(at(1, 0, 0), seat)).expect("placed");
    runs(&mut test, 1, token, 0, at(1, 0, 0));
    test.tick = 1_000;
    assert_eq!(times(&test), BTreeMap::from([("useful", 300), ("idle", 700)]));
}

#[test]
fn ledger_counts_a_free_quarantined_device_as_unhealthy() {
    let (mut test, token) = running();
    let quarantine = |test: &mut TestState, uuid: &str| {
        let request = test.request();
        let reason = "tested".to_owned();
        test.apply(Command::QuarantineDevice { request, uuid: uuid.to_owned(), reason });
    };
    quarantine(&mut test, "w1-0");
    quarantine(&mut test, "w1-1");
    test.tick = 400;
    test.end(token, at(1, 0, 0), Outcome::Signal(9));
    test.tick = 500;
    // The second device since 300, the first since 400.
    assert_eq!(
        times(&test),
        BTreeMap::from([("idle", 200 + 200), ("starting", 200), ("lost", 100), ("unhealthy", 300)])
    );
    let request = test.request();
    test.apply(Command::ReturnDevice { request, uuid: "w1-0".to_owned(), reason: String::new() });
    test.tick = 600;
    assert_eq!((times(&test)["unhealthy"], times(&test)["idle"]), (400, 500));
}

#[test]
fn ledger_counts_no_capacity_for_a_lost_worker() {
    let (mut test, _) = running();
    test.tick = 500;
    test.lose_for_good(1, "a");
    let then = counted(&test);
    assert_eq!(then["lost"], (200, 200));
    test.tick = 9_000;
    assert_eq!(counted(&test), then);
    assert_eq!(test.state.ledger().totals().capacity_at(Tick(9_000)).time, 2 * 500 * 1_000);
}

#[test]
fn ledger_applies_a_new_price_from_its_change_on() {
    let mut test = TestState::with_worker(1);
    test.submit(&TestJob::new().task(&[]).gpus(1));
    let token = test.place(at(1, 0, 0), &[0]).expect("placed");
    runs(&mut test, 1, token, 0, at(1, 0, 0));
    for micro_usd_per_hour in [Some(3_600_000), Some(7_200_000), None] {
        test.tick += 100;
        let pool = PoolSpec { micro_usd_per_hour, ..PoolSpec::default() };
        let pools = BTreeMap::from([("default".to_owned(), pool)]);
        test.apply(Command::SetFleet { fleet: Box::new(Fleet { pools, ..Fleet::default() }) });
    }
    test.tick += 100;
    // 100 ms each without a price, at 1, at 2, and without a price.
    assert_eq!(counted(&test), Counted::from([("useful", (400, 300))]));
}

#[test]
fn ledger_counts_cost_without_gpu_time_for_cpu_workers() {
    let mut test = TestState::new();
    comes(&mut test, worker_spec("w1", 8, 0), "a");
    comes(&mut test, priced("w2", 0), "a");
    test.submit(&TestJob::new().task(&[]).cpus(2_000).task(&[]).cpus(2_000));
    let free = test.place_on(1, at(1, 0, 0), &[]).expect("placed");
    let paid = test.place_on(2, at(1, 1, 0), &[]).expect("placed");
    runs(&mut test, 1, free, 0, at(1, 0, 0));
    runs(&mut test, 2, paid, 0, at(1, 1, 0));
    test.tick = 1_000;
    // The task uses a quarter of the CPUs.
    assert_eq!(counted(&test), Counted::from([("useful", (0, 250)), ("idle", (0, 750))]));
    // With a new incarnation, the CPUs of the old one's attempts do not count as used.
    comes(&mut test, priced("w2", 0), "b");
    test.tick = 2_000;
    assert_eq!(counted(&test), Counted::from([("useful", (0, 250)), ("idle", (0, 1_750))]));
    assert_eq!(test.state.ledger().totals().capacity_at(Tick(2_000)).time, 0);
}

#[test]
fn ledger_ignores_cpu_tasks_on_gpu_workers() {
    let mut test = TestState::new();
    comes(&mut test, priced("w1", 1), "a");
    test.submit(&TestJob::new().task(&[]).cpus(8_000));
    test.place(at(1, 0, 0), &[]).expect("placed");
    test.tick = 50;
    assert_eq!(counted(&test), Counted::from([("idle", (50, 50))]));
}

#[test]
fn ledger_accounts_have_owner_and_month() {
    let (mut test, token) = running();
    test.tick = 1_300;
    // The entry that ends it is 400 ms into a month.
    let month = Month(202_611);
    let stamp = Stamp { wall: Wall(month.start().0 + 400), tick: Tick(test.tick) };
    test.index += 1;
    let kind = ReportKind::Ended {
        outcome: Outcome::Exit(0),
        artifacts: Vec::new(),
        ran_ms: 1_000,
        remnants: Vec::new(),
    };
    let report = Report { token: Token(token), rank: 0, at: at(1, 0, 0), kind };
    let command = Command::Reports {
        worker: WorkerId(1),
        incarnation: Incarnation("a".to_owned()),
        reports: vec![report],
    };
    test.state.apply(crate::Entry { index: test.index, stamp, command: &command });
    assert_eq!(test.state.check(), Ok(()));
    let of = |queue: &str, month: Month| {
        let accounts = test.state.ledger().accounts();
        let found = accounts.filter(|a| (a.key.queue.as_str(), a.key.month) == (queue, month));
        found.map(|a| a.amounts.of(Class::Useful).time / 1_000).sum::<u128>()
    };
    assert_eq!((of("default", month), of("default", month.before()), of("", month)), (400, 600, 0));
    let owner = test.state.ledger().accounts().find(|a| !a.key.user.is_empty()).map(|a| a.key.clone());
    assert_eq!(owner.map(|key| (key.user, key.pool)), Some(("ann".to_owned(), "default".to_owned())));
}

#[test]
fn ledger_keeps_the_sum_of_retired_jobs() {
    let (mut test, token) = running();
    test.tick = 1_300;
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    let before = counted(&test);
    assert!(matches!(test.retire(Tick(2_000)).reply, Reply::Changed { indices: 1 }));
    assert_eq!(test.state.ledger().job(JobId(1)), Default::default());
    assert_eq!(counted(&test), before);
}

#[test]
fn ledger_counts_a_stall_as_lost_from_the_last_progress_on() {
    let (mut test, token) = running();
    let judge = |finding| Command::JudgeAttempt { token: Token(token), finding };
    for tick in [2_000, 2_300] {
        test.tick = tick;
        test.apply(judge(Finding::Stalled { since: Tick(1_300), suspects: Vec::new(), stops: false }));
    }
    test.tick = 3_300;
    assert_eq!((counted(&test)["useful"], counted(&test)["lost"]), ((1_000, 1_000), (2_000, 2_000)));
    test.apply(judge(Finding::Resumed));
    test.tick = 3_800;
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    assert_eq!((times(&test)["useful"], times(&test)["lost"]), (1_500, 2_000));
}
