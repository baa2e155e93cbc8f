//! A record waits in the state until the store has it, with the cost of each month.

use crate::test_state::{TestJob, TestState, at, whole};
use crate::{Changes, Entry};
use muster_model::command::Command;
use muster_model::cost::month::Month;
use muster_model::cost::record::{RecordFacts, RecordNews, WrittenRecord};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::time::{Stamp, Tick, Wall};

const JOB: JobId = JobId(1);

/// Job 1 has had one GPU for 5 s. Returns its token too.
fn running() -> (TestState, u64) {
    let mut test = TestState::with_worker(1);
    test.submit(&TestJob::new().task(&[]).gpus(1));
    let token = test.place(at(1, 0, 0), &[0]).expect("placed");
    test.tick = 5_000;
    (test, token)
}

fn failed() -> TestState {
    let (mut test, token) = running();
    test.end(token, at(1, 0, 0), Outcome::Exit(3));
    test
}

/// Two seconds into 2027.
fn new_year(test: &TestState) -> Stamp {
    Stamp { wall: Wall(Month(202_701).start().0 + 2_000), tick: Tick(test.tick) }
}

fn facts(test: &TestState) -> RecordFacts {
    test.state.record_facts(&[JOB], new_year(test)).remove(&JOB).expect("known")
}

fn gpu_seconds(test: &TestState) -> Vec<(u32, f64)> {
    facts(test).months.iter().map(|it| (it.month.0, it.amounts.total().gpu_seconds())).collect()
}

fn written(test: &TestState) -> Command {
    let revision = test.state.waiting_records()[&JOB].revision;
    Command::NoteRecords(RecordNews::Written(vec![WrittenRecord { job: JOB, revision }]))
}

#[test]
fn job_record_has_the_same_months_before_and_after_the_booking() {
    let (mut test, _) = running();
    let expected = [(202_612, 3.0), (202_701, 2.0)];
    assert_eq!(gpu_seconds(&test), expected);
    // The loss of all workers books their time.
    let stamp = new_year(&test);
    test.state.apply(Entry { index: 99, stamp, command: &Command::Restored });
    assert_eq!(test.state.ledger().jobs[&JOB].months.len(), 2);
    assert_eq!(gpu_seconds(&test), expected);
    assert!(test.state.waiting_records().is_empty());
}

#[test]
fn job_stays_until_the_store_has_its_record() {
    for is_archived in [false, true] {
        let mut test = failed();
        let at_end = facts(&test);
        if is_archived {
            test.state.archive_now(JOB, &mut Changes::default());
        }
        test.tick = 86_400_000;
        let retire = Command::Retire { before: Tick(test.tick) };
        test.apply(retire.clone());
        assert_eq!((test.state.namespace_of_id(JOB), facts(&test)), (Some("default"), at_end));
        test.apply(written(&test));
        test.apply(retire);
        assert_eq!(test.state.namespace_of_id(JOB), None);
    }
}

#[test]
fn job_record_outlasts_its_job_under_the_rules_of_the_last_release() {
    let mut test = failed();
    test.state.set_version(muster_model::compat::version::BASELINE);
    let at_end = facts(&test);
    test.tick = 86_400_000;
    test.apply(Command::Retire { before: Tick(test.tick) });
    assert_eq!((test.state.namespace_of_id(JOB), facts(&test)), (None, at_end));
}

#[test]
fn job_record_is_written_again_after_a_change_of_its_checkpoints() {
    let mut test = TestState::with_worker(0);
    test.submit(&TestJob::new().task(&[]).keep(2));
    let token = test.place(at(1, 0, 0), &[]).expect("placed");
    assert!(test.save(1, token, 0, at(1, 0, 0), crate::test_state::stored(10, 1)));
    assert!(test.state.waiting_records().is_empty(), "a running job has no record");
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    assert!(!test.state.waiting_records()[&JOB].is_booked);
    test.apply(written(&test));

    let request = test.request();
    test.apply(Command::ChangeJob { request, target: whole(1), change: Box::new(JobChange::Pin(None)) });

    assert!(test.state.waiting_records().contains_key(&JOB));
}

#[test]
fn records_key_is_never_replaced() {
    let mut test = TestState::new();
    for byte in [1, 2] {
        test.apply(Command::NoteRecords(RecordNews::Key([byte; 32])));
    }
    assert_eq!(test.state.records_key(), Some([1; 32]));
}

#[test]
fn job_record_of_an_earlier_end_does_not_count_after_a_rerun() {
    let mut test = failed();
    let outdated = written(&test);
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(1) });
    let token = test.place(at(1, 0, 0), &[0]).expect("placed");
    test.tick = 7_000;
    test.end(token, at(1, 0, 0), Outcome::Exit(0));
    test.apply(outdated);
    assert_eq!(test.state.waiting_records().len(), 1);
    assert_eq!(gpu_seconds(&test), [(197_001, 7.0)]);
}

#[test]
fn job_record_is_added_by_the_migration() {
    for is_archived in [false, true] {
        let mut test = failed();
        if is_archived {
            test.state.archive_now(JOB, &mut Changes::default());
        }
        // Rows of the first releases have neither records nor months.
        test.state.ledger.waiting_records.remove(&JOB);
        if let Some(books) = test.state.ledger.jobs.get_mut(&JOB) {
            books.months.clear();
        }
        *test.state.version.edit() = Some(crate::stored::FIRST_VERSION);
        test.state.migrate(test.index, test.wall);
        test.tick = 86_400_000;
        test.apply(Command::Retire { before: Tick(test.tick) });
        assert_eq!((facts(&test).exit_code, facts(&test).is_partial), (Some(3), is_archived));
        assert_eq!(gpu_seconds(&test), Vec::from_iter((!is_archived).then_some((197_001, 5.0))));
    }
}

#[test]
fn job_record_leaves_earlier_cost_with_the_former_queue() {
    let mut test = TestState::with_worker(1);
    test.submit(&TestJob::new().task(&[]).gpus(1).task(&[]).gpus(1));
    let run = |test: &mut TestState, task: u32, ms: u64| {
        let token = test.place(at(1, task, 0), &[0]).expect("placed");
        test.tick += ms;
        test.end(token, at(1, task, 0), Outcome::Exit(0));
    };
    run(&mut test, 0, 5_000);
    let update = JobUpdate { queue: Some("long".to_owned()), ..JobUpdate::default() };
    let request = test.request();
    test.apply(Command::ChangeJob { request, target: whole(1), change: Box::new(JobChange::Update(update)) });
    run(&mut test, 1, 2_000);
    let facts = facts(&test);
    let mut sums = Vec::new();
    facts.months.iter().flat_map(|it| it.by_queue(&facts.queue)).for_each(|part| part.add_to(&mut sums));
    let seconds: Vec<_> = sums.iter().map(|it| (it.queue.as_str(), it.amount.gpu_seconds())).collect();
    assert_eq!(seconds, [("default", 5.0), ("long", 2.0)]);
}
