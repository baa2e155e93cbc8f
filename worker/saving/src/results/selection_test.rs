use super::Debt::{Continue, WriteAgain};
use super::Treatment::{LeaveOut, Store, StoreBeginning};
use super::*;
use muster_grading::{End, Form, Manner};

const BEFORE: i64 = 500;
const AFTER: i64 = 2_000;
const RUNNING: CaptureOrder =
    CaptureOrder { serial: 1, saved_ms: 1_000, saved_before_ms: Some(500), end: None, is_urgent: true };
const KILLED: CaptureOrder =
    CaptureOrder { end: Some(End { manner: Manner::Killed, signalled_ms: None }), ..RUNNING };

/// A new file that was written for 100 ms.
fn file(path: &str, born_ms: i64, writer: Writer) -> ResultFile {
    ResultFile {
        path: path.to_owned(),
        size: 2_000,
        born_ms: Some(born_ms),
        written_ms: born_ms + 100,
        is_renamed: false,
        writer,
        history: History::New,
    }
}

/// Files of an ended task that were written one after the other.
fn series(born_ms: i64, sizes: &[u64]) -> Vec<ResultFile> {
    let nth = |(n, size): (i64, &u64)| ResultFile {
        size: *size,
        ..file(&format!("doc{n}.npy"), born_ms + n * 100, Writer::Unknown)
    };
    (0..).zip(sizes).map(nth).collect()
}

fn treat(files: &[ResultFile], order: CaptureOrder, form: Form) -> Vec<Treatment> {
    select(files, &order, &|_| form).unwrap()
}

#[test]
fn open_file_is_treated_by_its_name_its_age_and_its_history() {
    for (path, born_ms, history, expected) in [
        ("train.log", AFTER, History::New, StoreBeginning(None)),
        ("worker-1.log", AFTER, History::New, StoreBeginning(None)),
        ("study.db", AFTER, History::New, Store),
        ("model.tmp", AFTER, History::New, LeaveOut(None)),
        ("model.tmp", BEFORE, History::New, StoreBeginning(None)),
        ("model.pt", AFTER, History::New, LeaveOut(None)),
        ("model.pt", 1_000, History::New, LeaveOut(None)),
        ("model.pt", 999, History::New, StoreBeginning(Some(Continue))),
        ("MODEL.PT", AFTER, History::Rewritten, StoreBeginning(Some(Continue))),
        ("rows.csv", AFTER, History::New, StoreBeginning(None)),
        ("notes.txt", BEFORE, History::New, StoreBeginning(None)),
        ("rank1.csv", AFTER, History::New, StoreBeginning(None)),
        ("part-1.csv", AFTER, History::New, LeaveOut(None)),
        ("part-1.csv", BEFORE, History::Grown, StoreBeginning(Some(Continue))),
        ("part-1.csv", BEFORE, History::Rewritten, StoreBeginning(Some(Continue))),
        ("frames.bin", BEFORE, History::New, StoreBeginning(Some(Continue))),
        ("frames.bin", BEFORE, History::Grown, StoreBeginning(None)),
    ] {
        let open = ResultFile { history, ..file(path, born_ms, Writer::Open) };
        assert_eq!(treat(&[open], RUNNING, Form::Unknown), [expected], "{path} {born_ms} {history:?}");
    }
}

#[test]
fn appended_file_comes_back() {
    let files = [file("frames.bin", AFTER, Writer::Appending), file("all.json", BEFORE, Writer::Appending)];
    assert_eq!(treat(&files, RUNNING, Form::Unknown), [StoreBeginning(None); 2]);
}

#[test]
fn file_of_a_series_that_was_open_at_the_save_comes_back_if_it_is_continued_or_looks_whole() {
    for (size, writer, history, form, expected) in [
        (1_000, Writer::Open, History::New, Form::Unknown, LeaveOut(Some(WriteAgain))),
        (1_000, Writer::Appending, History::New, Form::Unknown, StoreBeginning(None)),
        (1_000, Writer::Open, History::Grown, Form::Unknown, StoreBeginning(Some(Continue))),
        (2_000, Writer::Appending, History::New, Form::Unknown, StoreBeginning(None)),
        (1_000, Writer::Open, History::New, Form::Whole, StoreBeginning(None)),
    ] {
        let open = ResultFile { size, history, ..file("shard-2.bin", BEFORE, writer) };
        let files = [file("shard-0.bin", 0, Writer::Gone), file("shard-1.bin", 100, Writer::Gone), open];
        assert_eq!(treat(&files, RUNNING, form), [Store, Store, expected], "{size} {writer:?} {history:?}");
    }
}

#[test]
fn short_file_of_an_ended_task_comes_back_if_it_was_flushed_for_the_save() {
    let owed = LeaveOut(Some(WriteAgain));
    for (saved_ms, signalled_ms, expected) in [
        (800, None, StoreBeginning(Some(Continue))),
        (799, None, owed),
        (2_800, None, StoreBeginning(Some(Continue))),
        (2_801, None, owed),
        (1_000, Some(779), StoreBeginning(Some(Continue))),
        (1_000, Some(780), owed),
        (1_000, Some(1_000), owed),
        (1_000, Some(1_001), StoreBeginning(Some(Continue))),
    ] {
        let order =
            CaptureOrder { saved_ms, end: Some(End { manner: Manner::Killed, signalled_ms }), ..RUNNING };
        let mut files = series(BEFORE, &[2_000, 2_000, 1_000]);
        files.iter_mut().for_each(|file| file.path = file.path.replace("npy", "bin"));
        assert_eq!(
            treat(&files, order, Form::Unknown),
            [Store, Store, expected],
            "{saved_ms} {signalled_ms:?}"
        );
    }
}

#[test]
fn empty_file_was_not_flushed_for_the_save() {
    let mut files = series(BEFORE, &[2_000, 0]);
    files.iter_mut().for_each(|file| file.path = file.path.replace("npy", "bin"));
    assert_eq!(treat(&files, KILLED, Form::Unknown), [Store, LeaveOut(Some(WriteAgain))]);
}

#[test]
fn file_from_the_tick_of_the_save_is_after_it_unless_the_program_saves_with_open_files() {
    for (first_ms, writer, expected) in [
        (0, Writer::Open, LeaveOut(None)),
        (400, Writer::Open, LeaveOut(None)),
        (500, Writer::Open, LeaveOut(None)),
        (450, Writer::Open, LeaveOut(Some(WriteAgain))),
        (0, Writer::Appending, StoreBeginning(Some(Continue))),
    ] {
        let files = [file("shard-0.bin", first_ms, Writer::Gone), file("shard-1.bin", 1_000, writer)];
        assert_eq!(treat(&files, RUNNING, Form::Unknown), [Store, expected], "{first_ms} {writer:?}");
    }
}

#[test]
fn capture_waits_only_to_avoid_a_debt() {
    let patient = CaptureOrder { is_urgent: false, ..RUNNING };
    for (born_ms, writer, order, expected) in [
        (BEFORE, Writer::Open, patient, None),
        (AFTER, Writer::Open, patient, Some(LeaveOut(None))),
        (BEFORE, Writer::Gone, patient, Some(Store)),
        (
            BEFORE,
            Writer::Unknown,
            CaptureOrder { is_urgent: false, ..KILLED },
            Some(StoreBeginning(Some(Continue))),
        ),
    ] {
        let selected = select(&[file("model.pt", born_ms, writer)], &order, &|_| Form::Torn);
        assert_eq!(selected, expected.map(|it| vec![it]), "{born_ms} {writer:?}");
    }
}

#[test]
fn last_file_of_an_ended_task_needs_evidence() {
    let finished =
        |signalled_ms| CaptureOrder { end: Some(End { manner: Manner::Finished, signalled_ms }), ..RUNNING };
    for (order, is_renamed, form, expected) in [
        (KILLED, false, Form::Unknown, LeaveOut(None)),
        (KILLED, true, Form::Unknown, Store),
        (KILLED, false, Form::Whole, Store),
        (finished(None), false, Form::Unknown, Store),
        (finished(Some(AFTER)), false, Form::Unknown, LeaveOut(None)),
    ] {
        let last = ResultFile { is_renamed, ..file("model.pt", AFTER, Writer::Unknown) };
        assert_eq!(treat(&[last], order, form), [expected], "{order:?} {is_renamed} {form:?}");
    }
}

#[test]
fn result_of_another_kind_may_count_a_file_as_done_but_a_log_does_not() {
    for (follower, form, expected) in [
        ("done.csv", Form::Unknown, Store),
        ("done.csv", Form::Torn, LeaveOut(Some(WriteAgain))),
        ("train.log", Form::Unknown, LeaveOut(None)),
    ] {
        let files = [file("model.pt", AFTER, Writer::Unknown), file(follower, AFTER, Writer::Gone)];
        assert_eq!(treat(&files, KILLED, form), [expected, Store], "{follower} {form:?}");
    }
}

#[test]
fn table_of_an_ended_task_is_stored_up_to_its_last_line() {
    let table = file("rows.csv", BEFORE, Writer::Unknown);
    assert_eq!(treat(&[table], KILLED, Form::Unknown), [StoreBeginning(None)]);
}

#[test]
fn last_file_of_a_series_is_compared_with_those_before_it() {
    for (born_ms, sizes, expected) in [
        (AFTER, &[2_000, 2_000, 2_000][..], Store),
        (AFTER, &[2_000, 2_000], LeaveOut(None)),
        (AFTER, &[2_000, 2_000, 1_000], LeaveOut(None)),
        (AFTER, &[1_000, 2_000, 3_000], LeaveOut(None)),
        (BEFORE, &[2_000, 3_000, 1_000], Store),
        (BEFORE, &[2_000, 2_000, 1_000], LeaveOut(Some(WriteAgain))),
        (BEFORE, &[2_000, 0], LeaveOut(Some(WriteAgain))),
    ] {
        let mut all = vec![Store; sizes.len() - 1];
        all.push(expected);
        assert_eq!(treat(&series(born_ms, sizes), KILLED, Form::Unknown), all, "{born_ms} {sizes:?}");
    }
}

#[test]
fn smaller_file_that_took_less_than_half_the_usual_time_is_cut() {
    for (took_ms, expected) in [(49, LeaveOut(Some(WriteAgain))), (50, Store)] {
        let mut files = series(BEFORE, &[2_000, 3_000, 1_000]);
        files[2].written_ms += took_ms - 100;
        assert_eq!(treat(&files, KILLED, Form::Unknown), [Store, Store, expected], "{took_ms}");
    }
}

#[test]
fn kill_can_meet_parallel_writers_in_each_of_the_last_files() {
    let sizes: Vec<u64> = (1..=258).collect();
    let mut files = series(AFTER, &sizes);
    for file in &mut files {
        file.born_ms = Some(AFTER);
    }
    let mut expected = vec![LeaveOut(None); sizes.len()];
    expected[0] = Store;
    assert_eq!(treat(&files, KILLED, Form::Unknown), expected);
}
