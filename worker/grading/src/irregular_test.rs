//! Programs that are not regular, one test for each rule. The simulator generates many more.

use super::rules_test::{AMENDMENT, PROGRESS, Run, SAVE, SIZE, doubtful};
use super::*;
use muster_model::training::grade::{Doubt, DoubtKind};

const PAIR: [&str; 2] = ["model.pt", "state.json"];
/// Long enough for a doubtful save to be stored.
const HANG_MS: i64 = 11_000;

fn lacks() -> [(CandidateKind, Option<DoubtKind>); 1] {
    [doubtful(DoubtKind::Lacks)]
}

#[test]
fn lone_write_of_any_file_costs_no_later_save() {
    for lone in PAIR {
        let mut run = Run::new(None);
        for _ in 0..3 {
            run.save(&PAIR, 3_000);
        }
        run.save(&[lone], 3_000);
        for _ in 0..3 {
            assert_eq!(run.save(&PAIR, 3_000), [SAVE], "{lone}");
        }
    }
}

#[test]
fn lone_write_of_the_last_file_does_not_complete_the_next_half_save() {
    let mut run = Run::new(None);
    for _ in 0..2 {
        run.save(&PAIR, 3_000);
    }
    run.save(&["state.json"], 3_000);
    assert_eq!(run.save(&["model.pt"], HANG_MS), lacks());
}

#[test]
fn file_from_the_start_teaches_no_order() {
    for gap_ms in [0, 400, 3_000] {
        let mut run = Run::new(None);
        run.save(&["state.json"], gap_ms);
        run.save(&PAIR, 3_000);
        for _ in 0..2 {
            assert_eq!(run.save(&PAIR, 3_000), [SAVE], "{gap_ms}");
        }
        assert_eq!(run.save(&["model.pt"], HANG_MS), lacks(), "{gap_ms}");
    }
}

#[test]
fn wrong_order_of_an_earlier_attempt_heals() {
    let mut run = Run::new(None);
    for _ in 0..3 {
        run.save(&["state.json", "model.pt"], 3_000);
    }
    let mut next = Run::resuming(&run);
    assert_eq!(next.save(&PAIR, 3_000), [SAVE]);
    assert_eq!(next.save(&["model.pt"], HANG_MS), lacks());
}

#[test]
fn second_of_two_saves_that_are_quicker_than_settle_is_complete() {
    let mut run = Run::new(None);
    assert_eq!(run.pass(5_000), []);
    assert_eq!(run.save(&PAIR, 800), []);
    assert_eq!(run.save(&PAIR, 800), [SAVE]);
}

#[test]
fn quick_saves_with_varying_files_are_complete() {
    let mut run = Run::new(None);
    run.save(&["last.pt"], 800);
    for names in [&["last.pt"][..], &["last.pt", "e3.pt", "best.pt"], &["last.pt"], &["last.pt", "best.pt"]] {
        assert_eq!(run.save(names, 800).last(), Some(&SAVE), "{names:?}");
    }
}

#[test]
fn word_best_excuses_only_a_side_file() {
    for (names, is_excused) in [
        (["last.pt", "best.pt"], true),
        (["bestseller/model.bin", "bestseller/optim.bin"], false),
        (["best-lr/model.bin", "best-lr/optim.bin"], false),
        (["best_model.pt", "best_optim.pt"], false),
        (["optim.bin", "bestseller.bin"], false),
        (["state.json", "best_model.pt"], false),
    ] {
        let mut run = Run::new(None);
        for _ in 0..2 {
            run.save(&names, 3_000);
        }
        assert_eq!(run.save(&names[..1], HANG_MS), if is_excused { [SAVE] } else { lacks() }, "{names:?}");
    }
}

#[test]
fn files_of_a_best_model_need_each_other() {
    let names = ["last.pt", "best_model.pt", "best_optim.pt"];
    let mut run = Run::new(None);
    for _ in 0..2 {
        run.save(&names, 3_000);
    }
    assert_eq!(run.save(&names[..2], HANG_MS), lacks());
}

#[test]
fn file_is_optional_after_a_save_without_it_until_four_had_it() {
    let both = ["model.pt", "lowest_loss.pt"];
    for (saves_with_it, expected) in [(3, [SAVE]), (4, lacks())] {
        let mut run = Run::new(None);
        for names in [&both[..], &both, &both[..1]] {
            run.save(names, 3_000);
        }
        for _ in 0..saves_with_it {
            run.save(&both, 3_000);
        }
        assert_eq!(run.save(&both[..1], HANG_MS), expected, "{saves_with_it}");
    }
}

#[test]
fn small_part_of_a_save_is_the_save_when_it_comes_twice() {
    let mut run = Run::new(None);
    for _ in 0..2 {
        run.save(&["state.json", "model.pt"], 3_000);
    }
    assert_eq!(run.save(&["state.json"], 3_000), []);
    assert_eq!(run.save(&["state.json"], 3_000), [SAVE]);
}

#[test]
fn save_that_reopens_its_file_is_complete_only_after_the_last_piece() {
    let mut run = Run::new(None);
    run.pass(3_000);
    for _ in 0..4 {
        for pieces in 1..=3 {
            assert_eq!(run.overwrite("model.h5", pieces * SIZE).pass(400), [], "{pieces}");
        }
        assert_eq!(run.pass(3_000), [SAVE]);
    }
}

#[test]
fn file_that_is_reopened_at_each_step_is_stored_until_it_rests() {
    let mut run = Run::new(None);
    let taken: Vec<_> = (0..40).flat_map(|_| run.overwrite("chain.h5", 80 * SIZE).pass(100)).collect();
    assert_eq!(taken, [PROGRESS; 3]);
    assert!(run.grader.is_busy("chain.h5"));
    assert_eq!(run.pass(3_000).last(), Some(&SAVE));
    assert!(!run.grader.is_busy("chain.h5"));
}

#[test]
fn kill_within_a_step_of_a_reopened_file_is_doubtful() {
    let mut run = Run::new(None);
    for _ in 0..20 {
        run.overwrite("chain.h5", SIZE).pass(100);
    }
    run.open.push("chain.h5");
    run.overwrite("chain.h5", SIZE).scan(None);
    run.taken.clear();
    assert_eq!(run.end(Manner::Killed), [(CandidateKind::Progress, Some(DoubtKind::Open))]);
}

#[test]
fn only_file_whose_copy_is_always_spoiled_turns_busy() {
    for (names, is_busy) in [(&PAIR[..1], true), (&PAIR[..], false)] {
        let mut run = Run::new(None);
        run.spoils_saves = true;
        for _ in 0..6 {
            run.save(names, 500);
        }
        assert_eq!(run.grader.is_busy("model.pt"), is_busy, "{names:?}");
    }
}

#[test]
fn status_beside_the_saves_is_no_part_of_them() {
    let mut run = Run::new(None);
    for _ in 0..3 {
        for _ in 0..8 {
            run.write("status.json", 20).pass(300);
        }
        run.save(&PAIR, 0);
    }
    assert!(run.grader.is_busy("status.json") && !run.grader.is_busy("state.json"));
}

/// Writes a new file for two seconds, and leaves it open. Returns the snapshots meanwhile.
fn begin_result(run: &mut Run, path: &'static str) -> Vec<Candidate> {
    run.open = vec![path];
    for piece in 1..=20 {
        run.write(path, piece * 100).now_ms += 100;
        run.scan(None);
    }
    std::mem::take(&mut run.taken)
}

#[test]
fn unfinished_result_is_left_out_once_others_were_finished() {
    for [first, second] in [["sample1.txt", "sample2.txt"], ["liver.txt", "lung.txt"], ["a/r.bin", "b/r.bin"]]
    {
        let mut run = Run::new(None);
        let during_first = begin_result(&mut run, first);
        let unfinished: Vec<&String> = during_first.iter().take(1).flat_map(|it| &it.unfinished).collect();
        // Only a number shows that a first file is a result.
        assert_eq!(unfinished, Vec::from_iter((first != "sample1.txt").then_some(first)));
        let during_second = begin_result(&mut run, second);
        assert_eq!((&during_second[0].doubt, &during_second[0].save.name), (&None, &first.to_owned()));
        assert_eq!(during_second[0].left_out, BTreeSet::from([second.to_owned()]));
        assert!(run.grader.is_saving(run.now_ms, i64::MAX), "a stop waits for the result");
        assert_eq!(run.end(Manner::Killed), [AMENDMENT, doubtful(DoubtKind::Open)]);
    }
}

#[test]
fn first_picture_or_file_of_a_numbered_run_is_left_out_too() {
    for path in ["img_0.png", "run3/data.bin"] {
        let mut run = Run::new(None);
        let mut taken = begin_result(&mut run, path);
        run.scan(Some(End { manner: Manner::Killed, signalled_ms: None }));
        taken.append(&mut run.taken);
        assert!(taken.iter().all(|it| it.left_out.contains(path)), "{path}: {taken:?}");
    }
}

#[test]
fn save_that_begins_at_the_signal_extends_the_grace_however_slowly_it_grows() {
    let mut run = Run::new(None);
    let signalled_ms = run.now_ms;
    run.open = vec!["model.pt"];
    for piece in 1..=40 {
        run.write("model.pt", piece * 1_000).now_ms += 600;
        run.scan(None);
        assert!(run.grader.is_writing_save(run.now_ms, signalled_ms), "piece {piece}");
    }
}

#[test]
fn new_open_file_comes_along_only_with_a_save_that_was_made_beside_it() {
    let mut run = Run::new(None);
    for _ in 0..2 {
        run.save(&PAIR, 3_000);
    }
    begin_result(&mut run, "frames.xyz");
    let present = run.grader.present(run.now_ms);
    assert_eq!(((present.kind, None), present.left_out.len()), (AMENDMENT, 1));
    assert_eq!(run.save(&PAIR, 3_000), [SAVE]);
    let present = run.grader.present(run.now_ms);
    assert!(present.left_out.is_empty() && present.unfinished.is_empty());
}

#[test]
fn file_whose_writers_are_unknown_is_doubtful_unless_it_was_renamed() {
    for (is_renamed, expected) in [(false, doubtful(DoubtKind::Unobserved)), (true, SAVE)] {
        let mut run = Run::new(None);
        run.write("model.bin", SIZE).next.are_writers_unknown = true;
        run.next.changes[0].is_renamed = is_renamed;
        assert_eq!(run.pass(HANG_MS), [expected]);
    }
}

#[test]
fn file_that_has_only_grown_is_not_called_short() {
    let mut run = Run::new(None);
    for rows in 1..=3 {
        run.write("chain.txt", rows * 1_000).pass(3_000);
    }
    assert_eq!(run.write("chain.txt", 4_000).end(Manner::Killed), [doubtful(DoubtKind::Unobserved)]);
}

#[test]
fn doubt_names_a_real_file_or_a_pattern() {
    let mut run = Run::new(None);
    for step in 1..=2 {
        run.save(&[&format!("step-{step}/model.pt"), &format!("step-{step}/optim.pt")], 3_000);
    }
    let mut next = Run::resuming(&run);
    for (run, file) in [(&mut run, "step-2/optim.pt"), (&mut next, "step-*/optim.pt")] {
        run.save(&["step-3/model.pt"], 3_000);
        let expected = Doubt { kind: DoubtKind::Lacks, file: file.to_owned() };
        assert_eq!(run.grader.present(run.now_ms).doubt, Some(expected));
    }
}

#[test]
fn first_scan_of_a_starved_worker_finds_the_save_before_a_crash() {
    let mut run = Run::new(None);
    for step in [10, 20, 30] {
        run.now_ms += 4_000;
        run.write(&format!("step-{step}/model.pt"), SIZE);
        if step == 20 {
            run.write("LATEST", 7);
            run.next.changes.last_mut().unwrap().is_link = true;
        }
    }
    run.scan(Some(End { manner: Manner::Killed, signalled_ms: None }));
    let complete = run.taken.iter().rfind(|it| it.doubt.is_none()).unwrap();
    assert_eq!((complete.save.step_in_name, complete.left_out.len()), (Some(20), 1));
}

#[test]
fn round_that_never_ends_forgets_its_temporary_files() {
    let mut run = Run::new(Some("DONE"));
    run.write("model.pt", SIZE);
    for _ in 0..5_000 {
        run.write("scratch.tmp", 10).pass(100);
        run.remove("scratch.tmp").pass(100);
    }
    let round = run.grader.round.as_ref().unwrap();
    assert!(round.has("model.pt") && round.writes().len() < 1_000, "{}", round.writes().len());
}

#[test]
fn files_that_follow_done_cost_no_later_save() {
    // The first of them can have the same time as the file of `done`, or have come before it once.
    for (followers, is_tied) in [(["latest.bin", "ema.bin"], true), (["best.bin", "best_optim.bin"], false)] {
        let mut run = Run::new(Some("DONE"));
        run.write("model.pt", SIZE).write(followers[0], SIZE);
        run.now_ms -= i64::from(is_tied);
        run.write("DONE", 1).write(followers[1], SIZE).pass(3_000);
        for save in 2..6 {
            run.write("model.pt", SIZE).write("DONE", 1).write(followers[0], SIZE).write(followers[1], SIZE);
            assert_eq!(run.pass(3_000).first(), Some(&SAVE), "{followers:?}, save {save}");
        }
    }
}

#[test]
fn save_that_begins_directly_after_done_is_no_addition() {
    let mut run = Run::new(Some("DONE"));
    run.save(&["first.bin"], 3_000);
    for _ in 0..12 {
        run.write("second.bin", SIZE).write("DONE", 1).write("first.bin", SIZE);
        assert_eq!(run.pass(3_000).iter().find(|(_, doubt)| doubt.is_none()), None);
    }
}

#[test]
fn first_save_after_a_resume_needs_no_file_of_the_start() {
    let mut first = Run::new(None);
    first.save(&["data.idx", "version.bin"], 3_000);
    first.save(&PAIR, 3_000);
    first.save(&PAIR, 3_000);
    let mut run = Run::resuming(&first);
    assert_eq!(run.save(&["data.idx"], 3_000), []);
    assert_eq!(run.save(&PAIR, 3_000), [SAVE]);
}

#[test]
fn files_of_the_start_are_not_needed_once_the_program_has_gone_on() {
    for (start_ms, has_log, expected) in [(0, true, true), (0, false, false), (8_000, true, false)] {
        let mut run = Run::new(None);
        run.pass(start_ms);
        run.save(&["search.ckp", "distances.bin"], 8_000);
        assert_eq!(run.save(&["search.ckp"], 1_500), []);
        if has_log {
            run.write("run.log", 10);
        }
        assert_eq!(run.pass(500) == [SAVE], expected, "start at {start_ms} ms, log: {has_log}");
    }
}

#[test]
fn text_that_grows_between_the_saves_is_no_save() {
    let mut run = Run::new(None);
    let mut saves = 0;
    for row in 1..=24 {
        run.write("scalars.json", row * 100);
        if row % 4 == 0 {
            run.write("model.pt", SIZE);
        }
        let taken = run.pass(2_000);
        saves += taken.iter().filter(|it| row > 12 && **it == SAVE).count();
    }
    assert_eq!(saves, 3);
    assert!(run.grader.is_busy("scalars.json"));
    assert_eq!(run.overwrite("scalars.json", 100).pass(100), []);
    assert!(!run.grader.is_busy("scalars.json"));
}

#[test]
fn header_does_not_vouch_for_a_file_that_was_changed_in_place_at_a_kill() {
    for (form, is_seen_closed, is_complete) in [
        (Form::Closed, false, false),
        (Form::InPlace, false, false),
        (Form::InPlace, true, true),
        (Form::Whole, false, true),
    ] {
        let mut run = Run::new(None);
        run.form = form;
        for _ in 0..3 {
            run.save(&["chain.h5"], 3_000);
        }
        run.overwrite("chain.h5", SIZE);
        if is_seen_closed {
            run.scan(None);
        }
        assert_eq!(run.end(Manner::Killed) == [SAVE], is_complete, "{form:?}");
    }
}

#[test]
fn kill_directly_after_a_change_of_a_reopened_file_is_doubtful() {
    for (quiet_ms, doubt) in [(0, Some(DoubtKind::Open)), (500, None)] {
        let mut run = Run::new(None);
        for _ in 0..20 {
            run.overwrite("chain.h5", SIZE).pass(100);
        }
        run.overwrite("chain.h5", SIZE).now_ms += quiet_ms;
        assert_eq!(run.end(Manner::Killed), [(CandidateKind::Progress, doubt)]);
    }
}

#[test]
fn round_lasts_from_its_first_write_until_its_snapshot_or_its_removal() {
    let mut run = Run::new(None);
    run.save(&PAIR, 200);
    assert!(run.grader.has_round());
    assert_eq!(run.pass(800), [SAVE]);
    assert!(!run.grader.has_round());
    run.pass(3_000);
    run.save(&["scratch.tmp"], 0);
    assert!(run.grader.has_round());
    run.remove("scratch.tmp").pass(100);
    assert!(!run.grader.has_round());
}

#[test]
fn restored_save_is_lost_when_its_data_is_overwritten_but_not_its_description() {
    let mut first = Run::new(None);
    first.save(&["config.json", "model.pt"], 3_000);
    for (path, expected) in [("config.json", None), ("model.pt", Some("model.pt"))] {
        let mut run = Run::resuming(&first);
        run.save(&[path], 0);
        assert_eq!(run.grader.last.lost.as_deref(), expected);
    }
}

#[test]
fn part_of_the_saves_that_is_slow_once_does_not_become_busy() {
    let mut run = Run::new(None);
    for _ in 0..3 {
        run.save(&PAIR, 3_000);
    }
    run.open.push("model.pt");
    assert_eq!(run.save(&["model.pt"], 2_000), []);
    assert!(!run.grader.is_busy("model.pt"));
}

#[test]
fn only_a_table_is_cut_at_its_last_whole_line() {
    assert!(names::is_table("out/rows.JSONL"));
    assert!(!names::is_table("rows.csv/model.pt"));
}
