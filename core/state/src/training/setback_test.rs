//! Tests of attempts that do not continue their checkpoint, of failed loads, and of evictions in a row.

use crate::test_state::{TestJob, TestState, stored};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::cost::accounting::Class;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::queues::queue_order::QueueOrder;
use muster_model::queues::{Shield, Slicing};
use muster_model::time::Tick;
use muster_model::training::bearing::{Bearing, MetricSteps, ResumeNews, SaveNumber};
use muster_model::training::protection::Mark;
use muster_model::workers::worker::Incarnation;

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };
const MINUTE: u64 = 60_000;

fn watched() -> TestJob {
    TestJob::new().task(&[]).keep(2).watch()
}

fn submitted(job: &TestJob) -> TestState {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.submit(job);
    test
}

fn begin(test: &mut TestState) -> u64 {
    test.tick += MINUTE;
    let token = test.place(AT, &[]).expect("placed");
    test.start(1, token, AT);
    token
}

fn evict(test: &mut TestState, token: u64) {
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    test.end(token, AT, Outcome::Signal(15));
}

/// Commits saves with these numbers in their names, one in a minute. The step grows in any case.
fn save(test: &mut TestState, token: u64, names: &[u64]) {
    let named = |number| Some(SaveNumber { number, series: 0, is_step: true });
    for name in names {
        test.tick += MINUTE;
        let newest = test.state.attempt(Token(token)).expect("lives").progress.step();
        let step = newest.map_or(*name, |newest| (newest + 1).max(*name));
        let steps = Some(MetricSteps { metric: 1, second: names[0], seen: names[0], reached: *name });
        let bearing = Bearing { first: named(names[0]), newest: named(*name), steps, ..Bearing::default() };
        assert!(test.save(
            1,
            token,
            0,
            AT,
            Saved { mark: Mark { bearing, ..Mark::default() }, ..stored(step, 1) }
        ));
    }
}

/// A task that has saved steps 800 and 900, and was evicted.
fn evicted(job: &TestJob) -> TestState {
    let mut test = submitted(job);
    let token = begin(&mut test);
    save(&mut test, token, &[800, 900]);
    evict(&mut test, token);
    test
}

fn warnings(test: &TestState) -> Vec<CauseKind> {
    test.state.job(AT.job).expect("there").flaws.iter().map(|one| one.flaw.kind()).collect()
}

fn worked_minutes(test: &TestState) -> u64 {
    test.state.checkpoints(AT).last().expect("kept").worked_ms / MINUTE
}

#[test]
fn steps_that_go_back_lose_the_earlier_work_and_keep_the_furthest_checkpoint() {
    let mut test = evicted(&watched());
    let token = begin(&mut test);
    save(&mut test, token, &[10, 20, 30]);
    assert_eq!((warnings(&test), test.kept(AT)), (vec![CauseKind::StartedOver], vec![900, 902, 903]));
    assert_eq!(worked_minutes(&test), 3);
    // The second run has taken longer, and the first one has come further.
    evict(&mut test, token);
    let token = begin(&mut test);
    save(&mut test, token, &[10, 20, 30, 40]);
    assert_eq!((warnings(&test).len(), test.kept(AT)), (1, vec![900, 903, 906, 907]));
}

#[test]
fn task_that_has_started_over_is_shielded_from_priorities() {
    for (names, expected) in [([910, 920], None), ([10, 20], Some(Shield::StartsOver))] {
        let mut test = evicted(&watched());
        let token = begin(&mut test);
        save(&mut test, token, &names);
        let attempt = test.state.attempt(Token(token)).expect("lives");
        assert_eq!(Shield::of_attempt(attempt, test.state.checkpoints(AT)), expected);
    }
}

#[test]
fn time_slice_does_not_end_for_a_task_that_has_started_over() {
    let slicing = Slicing { order: QueueOrder::LeastAttained, slice_ms: MINUTE };
    for (names, may_end) in [([910, 920], true), ([10, 20], false)] {
        let mut test = evicted(&watched());
        // The second of these attempts continues in both cases.
        for names in [names, names.map(|name| name + 20)] {
            let token = begin(&mut test);
            save(&mut test, token, &names);
            let attempt = test.state.attempt(Token(token)).expect("lives");
            let common = test.state.job(AT.job).expect("there").common(AT.task);
            let kept = test.state.checkpoints(AT);
            let now = kept.last().expect("kept").committed.tick;
            assert_eq!(slicing.may_end(attempt, common, kept, now), may_end, "{names:?}");
            evict(&mut test, token);
        }
    }
}

#[test]
fn steps_that_go_on_are_no_setback() {
    let mut test = evicted(&watched());
    let token = begin(&mut test);
    save(&mut test, token, &[910, 920]);
    assert_eq!((warnings(&test), test.kept(AT), worked_minutes(&test)), (vec![], vec![910, 920], 4));
}

#[test]
fn metrics_that_go_back_are_a_setback_without_a_save() {
    let mut test = evicted(&watched());
    let token = Token(begin(&mut test));
    let steps = Some(MetricSteps { metric: 1, second: 800, seen: 810, reached: 810 });
    let news =
        ResumeNews { bearing: Bearing { steps, ..Bearing::default() }, missing_best: Some("a".into()) };
    let is_new =
        |test: &TestState| test.state.lacks_resume_news(test.state.attempt(token).expect("lives"), &news);
    assert!(is_new(&test));
    test.apply(Command::NoteResume { token, news: Box::new(news.clone()) });
    assert!(!is_new(&test));
    assert_eq!(warnings(&test), [CauseKind::BestMissing, CauseKind::StartedOver]);
    let sheet = test.state.timesheet(test.state.attempt(token).expect("lives"));
    assert_eq!(sheet.map(|sheet| sheet.from_ms), Some(0));
}

/// Fails the next attempt at once. Returns the step from which it resumed.
fn fail(test: &mut TestState) -> Option<u64> {
    let token = begin(test);
    let resumed = test.state.attempt(Token(token)).expect("lives").progress.resumed;
    test.end(token, AT, Outcome::Exit(1));
    resumed
}

#[test]
fn start_from_the_beginning_sets_the_skipped_checkpoints_aside() {
    let mut test = evicted(&watched().retry(2, 0));
    assert_eq!([fail(&mut test), fail(&mut test)], [Some(900), Some(800)]);
    let token = begin(&mut test);
    save(&mut test, token, &[10, 20, 30]);
    assert_eq!((warnings(&test), test.kept(AT)), (vec![CauseKind::StartedOver], vec![800, 900, 20, 30]));
    evict(&mut test, token);
    assert_eq!([fail(&mut test), fail(&mut test)], [Some(30), Some(20)]);
    let token = begin(&mut test);
    save(&mut test, token, &[899, 900]);
    let kept = test.kept(AT);
    let set_aside = kept.strip_suffix(&[899, 900]).expect("the new saves come last");
    assert!(!set_aside.contains(&900), "the new run has reached it: {kept:?}");
}

#[test]
fn start_from_the_beginning_that_fails_too_is_no_setback() {
    let mut test = evicted(&watched().retry(2, 0));
    assert_eq!([(); 3].map(|()| fail(&mut test)), [Some(900), Some(800), None]);
    assert_eq!((warnings(&test), test.kept(AT)), (vec![], vec![800, 900]));
}

#[test]
fn task_with_a_folder_stops_if_all_its_checkpoints_fail() {
    let mut test = evicted(&TestJob::new().task(&[]).keep(2).dir());
    assert_eq!([fail(&mut test), fail(&mut test)], [Some(900), Some(800)]);
    assert_eq!((test.index_state(AT), test.kept(AT)), (IndexState::Failed, vec![800, 900]));
}

#[test]
fn failed_load_is_no_evidence_against_a_worker() {
    let trained = Bearing { steps: Some(MetricSteps::default()), ..Bearing::default() };
    for (bearing, points) in [(Bearing::default(), 0), (trained, 10)] {
        let mut test = evicted(&watched().retry(2, 0));
        let token = Token(begin(&mut test));
        let remnants = vec![Remnant::Resume(Box::new(ResumeNews { bearing, missing_best: None }))];
        let kind =
            ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants };
        test.report(1, Report { token, rank: 0, at: AT, kind });
        let token = test.place_on(2, AT, &[]).expect("placed");
        test.end_rank(2, token, 0, AT, Outcome::Exit(0));
        assert_eq!(test.state.workers().map(|it| it.faults.points(Tick(0))).sum::<u64>(), points);
        assert_eq!(test.state.breakers().is_empty(), points == 0);
    }
}

#[test]
fn three_evictions_without_a_new_checkpoint_are_a_warning() {
    let mut test = submitted(&watched());
    for saves in [&[][..], &[], &[10], &[], &[], &[]] {
        assert_eq!(warnings(&test), []);
        let token = begin(&mut test);
        save(&mut test, token, saves);
        evict(&mut test, token);
    }
    assert_eq!((warnings(&test), test.index_state(AT)), (vec![CauseKind::Evictions], IndexState::Pending));
}

/// A task on one GPU.
fn on_a_gpu() -> TestState {
    let mut test = TestState::with_worker(1);
    test.submit(&watched().gpus(1));
    test
}

fn begin_on_a_gpu(test: &mut TestState) -> u64 {
    test.tick += MINUTE;
    let token = test.place(AT, &[0]).expect("placed");
    test.start(1, token, AT);
    token
}

/// The useful and the lost GPU minutes of the job, which are also those of the cluster.
fn booked_minutes(test: &TestState) -> [u128; 2] {
    let ledger = test.state.ledger();
    [Class::Useful, Class::Lost].map(|class| {
        assert_eq!(ledger.job(AT.job).of(class), ledger.totals().booked.of(class));
        ledger.job(AT.job).of(class).time / 1_000 / u128::from(MINUTE)
    })
}

#[test]
fn ledger_loses_the_work_before_each_setback_once() {
    let mut test = on_a_gpu();
    for (names, expected) in [
        (&[800, 900][..], [2, 0]),
        (&[910], [3, 0]),
        (&[50, 60], [2, 3]),
        (&[70], [3, 3]),
        (&[10, 20], [2, 6]),
    ] {
        let token = begin_on_a_gpu(&mut test);
        save(&mut test, token, names);
        evict(&mut test, token);
        assert_eq!(booked_minutes(&test), expected, "{names:?}");
    }
}

#[test]
fn ledger_waits_until_an_attempt_that_started_over_saves_or_succeeds() {
    for (outcome, expected) in [(Outcome::Exit(0), [1, 2]), (Outcome::Fenced, [2, 1])] {
        let mut test = on_a_gpu();
        let token = begin_on_a_gpu(&mut test);
        save(&mut test, token, &[800, 900]);
        evict(&mut test, token);
        let token = begin_on_a_gpu(&mut test);
        let steps = Some(MetricSteps { metric: 1, second: 800, seen: 810, reached: 810 });
        let news = ResumeNews { bearing: Bearing { steps, ..Bearing::default() }, missing_best: None };
        test.apply(Command::NoteResume { token: Token(token), news: Box::new(news) });
        test.tick += MINUTE;
        test.end(token, AT, outcome);
        assert_eq!(booked_minutes(&test), expected);
    }
}

#[test]
fn output_that_was_begun_at_a_save_is_a_warning_after_a_lost_worker() {
    for (begun_outputs, expected) in [(0b101, vec!["a.csv", "c.csv"]), (0, vec![])] {
        let job = TestJob::new().task(&[]).dir().outputs(&["a.csv", "b.pt", "c.csv"]);
        let mut test = submitted(&job);
        let token = begin(&mut test);
        let mark = Mark { begun_outputs, ..Mark::default() };
        assert!(test.save(1, token, 0, AT, Saved { mark, ..stored(1, 1) }));
        test.lose("a");
        // The attempt has a longer lease than its worker.
        let incarnation = Incarnation("a".to_owned());
        test.apply(Command::EndLeases { worker: WorkerId(1), incarnation, tokens: vec![Token(token)] });
        test.tick += MINUTE;
        let token = test.place_on(2, AT, &[]).expect("placed");
        assert_eq!(test.state.job(AT.job).expect("there").distinct_flaws().count(), 0);
        test.end_rank(2, token, 0, AT, Outcome::Exit(0));
        let job = test.state.job(AT.job).expect("there");
        let paths: Vec<&str> = job.distinct_flaws().map(|(one, _)| one.flaw.subject()).collect();
        assert_eq!(paths, expected);
    }
}
