//! Tests of graded saves: revisions, doubtful and skipped checkpoints, and the last save of a cancelled attempt.

use crate::test_state::{TestJob, TestState, stored, whole, worker_spec};
use muster_model::command::{Command, Report, ReportKind};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Cause, EXIT_SAVED, Outcome, StopReason};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::{Checkpoint, Part, Saved};
use muster_model::jobs::flaw::Remnant;
use muster_model::jobs::job::IndexState;
use muster_model::training::bearing::{Bearing, MetricSteps, ResumeNews, SaveNumber};
use muster_model::training::grade::{Doubt, DoubtKind, Grade};
use muster_model::training::protection::{Mark, Metrics};
use muster_model::workers::task_paths::PATHS_LABEL;
use muster_model::workers::worker::Incarnation;

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };
const MINUTE: u64 = 60_000;

fn folder() -> TestJob {
    TestJob::new().task(&[]).keep(2).dir()
}

/// A cluster whose two workers give their tasks different paths.
fn submitted(job: &TestJob) -> TestState {
    let mut test = TestState::with_worker(0);
    for name in ["w1", "w2"] {
        let mut spec = worker_spec(name, 8, 0);
        spec.labels.insert(PATHS_LABEL.to_owned(), format!("/{name}"));
        let incarnation = Incarnation("a".to_owned());
        test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    }
    test.submit(job);
    test
}

fn begin_on(test: &mut TestState, worker: u64) -> u64 {
    // Long enough for the breakers to close.
    test.tick += 60 * MINUTE;
    let token = test.place_on(worker, AT, &[]).expect("placed");
    test.start(worker, token, AT);
    token
}

fn begin(test: &mut TestState) -> u64 {
    begin_on(test, 1)
}

fn attempt(test: &TestState, token: u64) -> &Attempt {
    test.state.attempt(Token(token)).expect("lives")
}

/// Reports a save after a minute of work. Returns whether it is a commit.
fn save(test: &mut TestState, token: u64, saved: Saved) -> bool {
    test.tick += MINUTE;
    test.save(1, token, 0, AT, saved)
}

fn evict(test: &mut TestState, token: u64) {
    test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Drain });
    test.end(token, AT, Outcome::Signal(15));
}

/// A task whose first attempt has reported these saves, and was evicted.
fn evicted(job: &TestJob, saves: impl IntoIterator<Item = Saved>) -> TestState {
    let mut test = submitted(job);
    let token = begin(&mut test);
    for saved in saves {
        save(&mut test, token, saved);
    }
    evict(&mut test, token);
    test
}

/// Fails the next attempt at once. Returns the step that it got.
fn fail_on(test: &mut TestState, worker: u64, bearing: Bearing) -> Option<u64> {
    let token = begin_on(test, worker);
    let restored = attempt(test, token).progress.restored();
    let remnants = vec![Remnant::Resume(Box::new(ResumeNews { bearing, missing_best: None }))];
    let kind = ReportKind::Ended { outcome: Outcome::Exit(1), artifacts: Vec::new(), ran_ms: 5, remnants };
    test.report(worker, Report { token: Token(token), rank: 0, at: AT, kind });
    restored
}

fn fail(test: &mut TestState) -> Option<u64> {
    fail_on(test, 1, Bearing::default())
}

fn next(test: &TestState) -> Option<u64> {
    test.state.next_resume(AT).map(|it| it.step)
}

fn newest(test: &TestState) -> Checkpoint {
    test.state.checkpoints(AT).last().expect("kept").clone()
}

fn warnings(test: &TestState) -> Vec<CauseKind> {
    test.state.job(AT.job).expect("there").flaws.iter().map(|one| one.flaw.kind()).collect()
}

fn complete(step: u64) -> Saved {
    stored(step, 1)
}

fn with_doubt(step: u64, kind: DoubtKind) -> Saved {
    let doubt = Some(Doubt { kind, file: "a.pt".to_owned() });
    Saved { grade: Grade { doubt, ..Grade::default() }, ..complete(step) }
}

fn torn(step: u64) -> Saved {
    with_doubt(step, DoubtKind::Torn)
}

fn logs(step: u64) -> Saved {
    with_doubt(step, DoubtKind::NoSave)
}

fn revision(revision: u32, saved: Saved) -> Saved {
    Saved { part: Part { revision, ..saved.part }, ..saved }
}

fn amendment(step: u64, number: u32) -> Saved {
    let grade = Grade { is_amendment: true, delay_ms: 30, ..Grade::default() };
    revision(number, Saved { grade, ..stored(step, 2) })
}

fn with_bearing(step: u64, bearing: Bearing) -> Saved {
    Saved { mark: Mark { bearing, ..Mark::default() }, ..complete(step) }
}

#[test]
fn revision_replaces_the_checkpoint_of_its_step() {
    let mut test = submitted(&folder());
    let token = begin(&mut test);
    assert!(save(&mut test, token, complete(10)) && save(&mut test, token, complete(20)));
    assert!(save(&mut test, token, revision(3, stored(20, 2))));
    assert_eq!((newest(&test).id().revision, newest(&test).worked_ms), (3, 3 * MINUTE));
    assert_eq!(test.kept(AT), [10, 20]);
}

#[test]
fn revision_is_refused_if_it_is_late_or_could_spoil_the_checkpoint() {
    let turned = Mark { turned: Metrics::of("loss"), ..Mark::default() };
    for (case, saved) in [
        ("late", revision(1, stored(20, 3))),
        ("of an older step", revision(3, complete(10))),
        ("doubtful", revision(3, torn(20))),
        ("after a NaN", revision(3, Saved { mark: turned, ..complete(20) })),
    ] {
        let mut test = submitted(&folder());
        let token = begin(&mut test);
        assert!(save(&mut test, token, complete(10)) && save(&mut test, token, revision(2, complete(20))));
        let before = test.state.checkpoints(AT).to_vec();
        save(&mut test, token, saved);
        assert_eq!(test.state.checkpoints(AT), before, "{case}");
    }
}

#[test]
fn revision_of_a_gang_waits_for_the_same_revision_of_all_ranks() {
    let mut test = submitted(&folder().workers(2, 2));
    let token = test.gang(AT, &[1, 2]).expect("placed");
    for (worker, rank) in [(1, 0), (2, 1)] {
        test.report(worker, Report { token: Token(token), rank, at: AT, kind: ReportKind::Running });
    }
    assert!(!test.save(1, token, 0, AT, complete(10)) && test.save(2, token, 1, AT, torn(10)));
    assert!(newest(&test).grade.doubt.is_some());
    assert!(!test.save(1, token, 0, AT, amendment(10, 2)));
    assert!(!test.save(2, token, 1, AT, revision(1, complete(10))));
    assert!(test.save(2, token, 1, AT, revision(2, complete(10))), "one rank has new work");
    assert_eq!((newest(&test).id().revision, newest(&test).grade.doubt), (2, None));
}

#[test]
fn amendment_changes_only_the_parts_and_the_delay() {
    let mut test = submitted(&folder());
    let token = begin(&mut test);
    save(&mut test, token, complete(10));
    let before = newest(&test);
    let sheet = attempt(&test, token).progress.timesheet.clone();
    assert!(!save(&mut test, token, amendment(10, 1)));
    assert_eq!(newest(&test), Checkpoint { parts: vec![amendment(10, 1).part], ..before });
    let attempt = attempt(&test, token);
    assert_eq!((&attempt.progress.timesheet, attempt.verdicts.delay_ms()), (&sheet, 30));
}

#[test]
fn amendment_of_the_resumed_checkpoint_is_no_progress() {
    let saves = [complete(10), revision(4, complete(20))];
    for (outcome, cause, resumes) in [(1, Cause::Exit(1), 10), (EXIT_SAVED, Cause::Exit(EXIT_SAVED), 20)] {
        let mut test = evicted(&folder().retry(2, 0), saves.clone());
        let before = newest(&test);
        let token = begin(&mut test);
        assert!(!save(&mut test, token, revision(1, complete(20))), "new work needs a new step");
        save(&mut test, token, amendment(20, 1));
        let parts = vec![amendment(20, 1).part];
        assert_eq!(
            newest(&test),
            Checkpoint { token: Token(token), saved_by: Some(before.token), parts, ..before }
        );
        assert_eq!(attempt(&test, token).progress.committed, None);
        assert_eq!((test.end(token, AT, Outcome::Exit(outcome)), next(&test)), (Some(cause), Some(resumes)));
    }
}

#[test]
fn doubtful_checkpoints_stay_besides_the_complete_ones_and_are_not_resumed() {
    let saves = [complete(10), complete(20), torn(21), torn(22), torn(23)];
    let mut test = evicted(&folder(), saves);
    assert_eq!((test.kept(AT), next(&test)), (vec![10, 20, 22, 23], Some(20)));
    let token = begin(&mut test);
    assert!(save(&mut test, token, complete(21)));
    assert_eq!(
        (test.kept(AT), next(&test), newest(&test).worked_ms),
        (vec![22, 23, 20, 21], Some(21), 3 * MINUTE)
    );
}

#[test]
fn doubtful_checkpoint_is_saved_work_only_without_a_complete_one() {
    for (earlier, cause, saves) in
        [(vec![complete(10)], Cause::Exit(EXIT_SAVED), 0), (vec![], Cause::Saved, 1)]
    {
        let mut test = evicted(&folder(), earlier);
        let token = begin(&mut test);
        save(&mut test, token, torn(15));
        assert_eq!(test.state.timesheet(attempt(&test, token)).map(|sheet| sheet.saves), Some(saves));
        assert_eq!(test.end(token, AT, Outcome::Exit(EXIT_SAVED)), Some(cause));
    }
}

#[test]
fn doubtful_checkpoints_that_fail_lead_to_an_empty_folder_without_a_charge() {
    let mut test = evicted(&folder().retry(1, 0), [torn(1), torn(2)]);
    // Other paths do not excuse them.
    assert_eq!([fail_on(&mut test, 2, Bearing::default()), fail(&mut test)], [Some(2), Some(1)]);
    assert_eq!((test.index_state(AT), next(&test)), (IndexState::Pending, None));
    let token = begin(&mut test);
    assert!(save(&mut test, token, complete(3)));
    assert_eq!((test.kept(AT), next(&test)), (vec![1, 2, 3], Some(3)));
}

#[test]
fn logs_alone_are_restored_but_are_no_save() {
    let mut test = evicted(&folder().retry(2, 0), [logs(7), logs(8)]);
    let token = begin(&mut test);
    let progress = &attempt(&test, token).progress;
    assert_eq!((test.kept(AT), progress.restored(), progress.resumed), (vec![8], Some(8), None));
    save(&mut test, token, logs(9));
    assert_eq!(test.end(token, AT, Outcome::Exit(EXIT_SAVED)), Some(Cause::Exit(EXIT_SAVED)));
    let token = begin(&mut test);
    save(&mut test, token, logs(10));
    assert!(save(&mut test, token, complete(0)));
    assert_eq!((test.kept(AT), warnings(&test), newest(&test).worked_ms), (vec![0], vec![], 2 * MINUTE));
}

#[test]
fn logs_that_break_the_program_are_left_out_once() {
    let mut test = evicted(&folder().retry(2, 0), [logs(0)]);
    assert_eq!([(); 3].map(|()| fail(&mut test)), [Some(0), None, Some(0)]);
    assert_eq!((test.index_state(AT), warnings(&test)), (IndexState::Failed, vec![]));
}

#[test]
fn fallback_follows_only_a_failure_without_new_steps() {
    let steps = |second, seen, reached| Bearing {
        steps: Some(MetricSteps { metric: 1, second, seen, reached }),
        ..Bearing::default()
    };
    for (bearing, resumes) in [
        (steps(62, 80, 80), 60),
        // It has only repeated its history.
        (Bearing { is_opened: true, ..steps(2, 60, 60) }, 40),
    ] {
        let saves = [complete(40), with_bearing(60, steps(2, 5, 60))];
        let mut test = evicted(&folder().retry(3, 0), saves);
        fail_on(&mut test, 1, bearing);
        assert_eq!(next(&test), Some(resumes), "{bearing:?}");
    }
}

#[test]
fn fallback_does_not_follow_a_failure_under_other_paths() {
    for (worker, attempts, resumes) in [(2, 3, 60), (2, 1, 30), (1, 3, 30)] {
        let mut test = evicted(&folder().retry(attempts, 0), [complete(30), complete(60)]);
        fail_on(&mut test, worker, Bearing::default());
        assert_eq!(next(&test), Some(resumes), "{worker}");
    }
}

#[test]
fn skipped_checkpoint_stays_until_the_run_is_far_past_it() {
    let mut test = evicted(&folder(), [complete(40), complete(60)]);
    fail(&mut test);
    let token = begin(&mut test);
    for (step, kept) in
        [(50, [60, 40, 50].as_slice()), (61, &[60, 50, 61]), (62, &[60, 61, 62]), (63, &[62, 63])]
    {
        assert!(save(&mut test, token, complete(step)));
        assert_eq!((test.kept(AT).as_slice(), next(&test)), (kept, Some(step)));
    }
}

#[test]
fn skipped_checkpoint_is_not_replaced_by_a_doubtful_one_of_its_step() {
    let mut test = evicted(&folder(), [complete(40), complete(60)]);
    fail(&mut test);
    let token = begin(&mut test);
    assert!(save(&mut test, token, complete(50)) && save(&mut test, token, torn(60)));
    assert_eq!(test.kept(AT), [60, 40, 50, 60]);
    assert!(save(&mut test, token, revision(1, complete(60))));
    assert_eq!(test.kept(AT), [50, 60]);
}

#[test]
fn folder_has_started_over_only_if_no_save_was_read() {
    let named = |number| {
        let save = Some(SaveNumber { number, series: 0, is_step: true });
        Bearing { first: save, newest: save, ..Bearing::default() }
    };
    for (bearing, has_started_over) in [
        (named(10), true),
        (Bearing { is_opened: true, ..named(10) }, false),
        (Bearing { is_unopened: true, ..Bearing::default() }, true),
    ] {
        let mut test = evicted(&folder(), [with_bearing(900, named(900))]);
        let token = begin(&mut test);
        for step in 901..=903 {
            save(&mut test, token, with_bearing(step, bearing));
        }
        let verdicts = &attempt(&test, token).verdicts;
        assert_eq!(
            (verdicts.has_started_over(), verdicts.has_opened_save()),
            (has_started_over, bearing.is_opened)
        );
        assert_eq!(test.kept(AT).contains(&900), has_started_over);
        let noted = verdicts.saves.as_ref().and_then(|facts| facts.steps_back);
        assert_eq!((noted, verdicts.loses_work_at_a_stop()), (bearing.is_opened.then_some((900, 10)), true));
    }
}

#[test]
fn open_of_a_restored_save_is_news_once() {
    let news = ResumeNews { bearing: Bearing { is_opened: true, ..Bearing::default() }, missing_best: None };
    let mut test = evicted(&folder(), [complete(10)]);
    let token = begin(&mut test);
    assert!(test.state.lacks_resume_news(attempt(&test, token), &news));
    test.apply(Command::NoteResume { token: Token(token), news: Box::new(news.clone()) });
    assert!(!test.state.lacks_resume_news(attempt(&test, token), &news));
    assert!(attempt(&test, token).verdicts.has_opened_save());
}

/// An attempt whose program has ended after a cancel.
fn cancelled() -> (TestState, u64) {
    let mut test = submitted(&folder());
    let token = begin(&mut test);
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(1) });
    test.report(1, Report { token: Token(token), rank: 0, at: AT, kind: ReportKind::Storing });
    (test, token)
}

#[test]
fn cancel_stores_the_last_save_without_strict() {
    let (mut test, token) = cancelled();
    save(&mut test, token, complete(10));
    test.end(token, AT, Outcome::Exit(0));
    assert_eq!((test.job_state(1), test.kept(AT)), ("cancelled", vec![10]));
}

#[test]
fn rerun_during_the_last_upload_of_a_cancelled_attempt_finds_its_save() {
    let (mut test, token) = cancelled();
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(1) });
    assert!(save(&mut test, token, complete(10)));
    test.end(token, AT, Outcome::Exit(EXIT_SAVED));
    assert_eq!((test.index_state(AT), next(&test)), (IndexState::Pending, Some(10)));
}

#[test]
fn storing_after_the_end_of_the_program_is_no_saved_work() {
    let mut test = submitted(&folder());
    let token = begin(&mut test);
    test.tick += 2 * MINUTE;
    test.report(1, Report { token: Token(token), rank: 0, at: AT, kind: ReportKind::Storing });
    assert!(save(&mut test, token, complete(10)));
    let sheet = test.state.timesheet(attempt(&test, token)).expect("a training");
    assert_eq!((newest(&test).worked_ms, sheet.saved_ms), (2 * MINUTE, 2 * MINUTE));
}

#[test]
fn doubtful_files_do_not_rotate_the_last_exact_checkpoint_away() {
    let grade = Grade { doubtful_files: vec!["b.h5".to_owned()], ..Grade::default() };
    let busy = |step| Saved { grade: grade.clone(), ..complete(step) };
    let mut test = evicted(&folder(), [complete(5), complete(10), busy(20), busy(30), busy(40)]);
    assert_eq!((test.kept(AT), next(&test)), (vec![10, 30, 40], Some(40)));
    let token = begin(&mut test);
    save(&mut test, token, complete(50));
    assert_eq!(test.kept(AT), [40, 50]);
}

#[test]
fn cut_save_leaves_all_work_before_it_lost() {
    for (kind, expected) in
        [(DoubtKind::Temporary, MINUTE), (DoubtKind::Open, MINUTE), (DoubtKind::Unsettled, 0)]
    {
        let mut test = submitted(&folder());
        let token = begin(&mut test);
        test.apply(Command::Stop { tokens: vec![Token(token)], reason: StopReason::Notice });

        save(&mut test, token, with_doubt(1, kind));

        let sheet = test.state.timesheet(attempt(&test, token)).expect("a training");
        assert_eq!((sheet.saved_ms, sheet.lag_ms), (MINUTE, expected), "{kind:?}");
    }
}
