//! Tests of the results that travel with saves: what checkpoints know of them, and where the next attempt resumes.

use crate::test_state::{TestJob, TestState, stored};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::compat::version::{BASELINE, CURRENT};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Outcome, StopReason};
use muster_model::jobs::checkpoint::{Part, SaveId, Saved, Sha256};
use muster_model::jobs::flaw::{Flaw, Remnant};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::kept_results::known_answer;
use muster_model::training::grade::Grade;
use muster_model::training::results::{Coverage, RankResults, ResultsId, ResultsReport, StoredResults};

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };

fn submitted(job: &TestJob) -> TestState {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.submit(job);
    test
}

fn begin(test: &mut TestState) -> u64 {
    test.tick += 3_600_000;
    let token = test.place(AT, &[]).expect("placed");
    test.start(1, token, AT);
    token
}

fn one(keep: u32) -> (TestState, u64) {
    let mut test = submitted(&TestJob::new().task(&[]).keep(keep));
    let token = begin(&mut test);
    (test, token)
}

fn run_gang(test: &mut TestState) -> u64 {
    let token = test.gang(AT, &[1, 2]).expect("placed");
    for rank in [0, 1] {
        send(test, token, rank, ReportKind::Running);
    }
    token
}

fn gang() -> (TestState, u64) {
    let mut test = submitted(&TestJob::new().task(&[]).workers(2, 2).keep(3));
    let token = run_gang(&mut test);
    (test, token)
}

fn send(test: &mut TestState, token: u64, rank: u32, kind: ReportKind) {
    test.report(u64::from(rank) + 1, Report { token: Token(token), rank, at: AT, kind });
}

fn attempt(test: &TestState, token: u64) -> &Attempt {
    test.state.attempt(Token(token)).expect("lives")
}

fn evict(test: &mut TestState, token: u64) {
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    test.end(token, AT, Outcome::Signal(15));
}

fn capture(token: u64, serial: u64) -> StoredResults {
    StoredResults {
        id: ResultsId { token: Token(token), serial },
        manifest: Sha256([1; 32]),
        size: 1,
        files: 1,
    }
}

/// A save whose results have its step as their serial.
fn pending(token: u64, step: u64) -> Saved {
    Saved { results: RankResults::Pending(capture(token, step).id), ..stored(step, 1) }
}

fn with_results(token: u64, step: u64) -> Saved {
    Saved { results: RankResults::Stored(capture(token, step)), ..stored(step, 1) }
}

fn up_to(token: u64, step: u64) -> ResultsReport {
    ResultsReport {
        coverage: Coverage::UpTo(SaveId { step, revision: 0 }),
        stored: Some(capture(token, step)),
    }
}

fn revision(saved: Saved, grade: Grade) -> Saved {
    Saved { part: Part { revision: 1, ..stored(saved.step, 2).part }, grade, ..saved }
}

/// For each kept checkpoint its step and the results of a rank: `-` none, `?` unknown, `pN` pending, `sN` stored.
fn listed(test: &TestState, rank: u32) -> String {
    let words = test.state.checkpoints(AT).iter().map(|it| {
        match it.results.as_ref().map_or(Some(RankResults::Empty), |all| all.of_rank(rank)) {
            None => format!("{}?", it.step),
            Some(RankResults::Empty) => format!("{}-", it.step),
            Some(RankResults::Pending(id)) => format!("{}p{}", it.step, id.serial),
            Some(RankResults::Stored(stored)) => format!("{}s{}", it.step, stored.id.serial),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn results_report_fills_only_what_it_covers_and_what_is_lacking() {
    let (mut test, token) = one(4);
    for saved in [with_results(token, 1), pending(token, 2), pending(token, 3), pending(token, 4)] {
        assert!(test.save(1, token, 0, AT, saved));
    }
    let report = up_to(token, 3);
    let answer =
        |test: &TestState| known_answer(attempt(test, token), test.state.checkpoints(AT), 0, &report);
    assert_eq!(answer(&test), None);
    send(&mut test, token + 9, 0, ReportKind::Results(report));
    assert_eq!(listed(&test, 0), "1s1 2p2 3p3 4p4");

    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    send(&mut test, token, 0, ReportKind::Storing);
    send(&mut test, token, 0, ReportKind::Results(report));

    assert_eq!(listed(&test, 0), "1s1 2s3 3s3 4p4");
    let named = [1, 3, 4].map(|serial| capture(token, serial).id).to_vec();
    assert_eq!(answer(&test).and_then(|it| it.kept), Some(named));
}

#[test]
fn results_report_before_the_commit_of_a_gang_is_remembered() {
    let (mut test, token) = gang();
    assert!(!test.save(1, token, 0, AT, pending(token, 10)));
    send(&mut test, token, 0, ReportKind::Results(up_to(token, 10)));
    assert!(test.save(2, token, 1, AT, pending(token, 10)));
    assert_eq!([0, 1].map(|rank| listed(&test, rank)), ["10s10", "10p10"]);
    assert_eq!(attempt(&test, token).progress.early_results, []);
}

#[test]
fn results_of_a_rank_without_a_part_are_unknown_until_its_report() {
    let (mut test, token) = gang();
    let single = |step| Saved { single: true, ..stored(step, 1) };
    test.save(1, token, 0, AT, single(10));
    assert_eq!(listed(&test, 1), "10?");
    send(&mut test, token, 1, ReportKind::Results(ResultsReport { stored: None, ..up_to(token, 10) }));
    assert_eq!(test.state.checkpoints(AT)[0].results, None);
    test.save(1, token, 0, AT, single(20));
    let last = ResultsReport { coverage: Coverage::All, ..up_to(token, 7) };
    send(&mut test, token, 1, ReportKind::Results(last));
    test.end_rank(2, token, 1, AT, Outcome::Exit(0));
    test.save(1, token, 0, AT, single(30));
    assert_eq!(listed(&test, 1), "10- 20s7 30s7");
}

#[test]
fn results_are_not_awaited_from_an_attempt_of_the_last_release() {
    let mut test = TestState::new();
    test.apply(Command::Bootstrap { version: BASELINE });
    for name in ["w1", "w2"] {
        test.register(name, 0, "a", &[]);
    }
    test.submit(&TestJob::new().task(&[]).workers(2, 2).keep(2));
    let token = run_gang(&mut test);
    test.save(1, token, 0, AT, Saved { single: true, ..stored(10, 1) });
    test.apply(Command::SetVersion { version: CURRENT });
    test.save(1, token, 0, AT, Saved { single: true, ..stored(20, 1) });
    assert_eq!(listed(&test, 1), "10- 20-");
}

#[test]
fn results_stay_with_an_amendment_of_logs_and_change_with_other_revisions() {
    let logs = Grade { is_amendment: true, ..Grade::default() };
    let work = Grade { amends_work: true, ..logs.clone() };
    for (grade, is_later_attempt, expected) in [
        (logs.clone(), false, "10s10"),
        (logs, true, "10p10"),
        (work.clone(), false, "10s99"),
        (work, true, "10s99"),
        (Grade::default(), false, "10s99"),
    ] {
        let (mut test, mut token) = one(2);
        test.save(1, token, 0, AT, pending(token, 10));
        if is_later_attempt {
            evict(&mut test, token);
            token = begin(&mut test);
        }
        let saved = Saved { results: RankResults::Stored(capture(token, 99)), ..stored(10, 1) };
        test.save(1, token, 0, AT, revision(saved, grade.clone()));
        send(&mut test, token, 0, ReportKind::Results(up_to(token, 10)));
        assert_eq!(listed(&test, 0), expected, "{grade:?} {is_later_attempt}");
    }
}

#[test]
fn resume_takes_the_save_before_only_if_that_alone_has_its_results() {
    for (are_stored, resumed, skipped) in [
        (vec![true, true], 2, None),
        (vec![true, false], 1, Some(2)),
        (vec![false, true], 2, None),
        (vec![true, false, false], 3, None),
        (vec![false], 1, None),
    ] {
        let (mut test, token) = one(3);
        for (step, is_stored) in (1..).zip(&are_stored) {
            let saved = if *is_stored { with_results(token, step) } else { pending(token, step) };
            test.save(1, token, 0, AT, saved);
        }
        evict(&mut test, token);
        let token = begin(&mut test);
        let next = attempt(&test, token);
        let noted = next.verdicts.saves.as_ref().and_then(|facts| facts.step_without_results);
        assert_eq!((next.progress.resumed, noted), (Some(resumed), skipped), "{are_stored:?}");
    }
}

#[test]
fn resume_from_the_save_before_can_commit_the_skipped_step_again() {
    let (mut test, token) = one(1);
    test.save(1, token, 0, AT, with_results(token, 10));
    test.save(1, token, 0, AT, pending(token, 20));
    evict(&mut test, token);
    let token = begin(&mut test);
    assert!(test.save(1, token, 0, AT, pending(token, 20)));
    assert_eq!(test.state.next_resume(AT).map(|it| it.step), Some(10));
    send(&mut test, token, 0, ReportKind::Results(up_to(token, 20)));
    assert_eq!(listed(&test, 0), "20s20");
}

#[test]
fn save_before_the_newest_stays_until_the_results_arrive_or_the_task_succeeds() {
    for (has_succeeded, expected) in [(false, "20s20"), (true, "20-")] {
        let (mut test, token) = one(1);
        test.save(1, token, 0, AT, with_results(token, 10));
        test.save(1, token, 0, AT, pending(token, 20));
        assert_eq!(listed(&test, 0), "10s10 20p20");
        if has_succeeded {
            test.end(token, AT, Outcome::Exit(0));
        } else {
            send(&mut test, token, 0, ReportKind::Results(up_to(token, 20)));
        }
        assert_eq!((listed(&test, 0).as_str(), test.state.unswept_checkpoints()), (expected, vec![AT]));
    }
}

#[test]
fn lost_results_fail_a_task_that_is_not_strict() {
    let (mut test, token) = one(2);
    let remnants = vec![Remnant::Flaw(Flaw::ResultsLost { files: "rows.csv".into(), attempt: 1 })];
    let outcome = Outcome::Exit(0);
    send(&mut test, token, 0, ReportKind::Ended { outcome, artifacts: Vec::new(), ran_ms: 5, remnants });
    assert_eq!(test.index_state(AT), IndexState::Failed);
}
