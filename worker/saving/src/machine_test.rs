//! Stops, outages, requests, gangs and the end of an attempt. The results are in `results/lane_test`.

use crate::test_rig::{Rig, WALL_MS, failure, snapshot};
use crate::{
    Event, FailureKind, Leftover, Note, Records, ScanCost, Setup, Snapshot, SnapshotError, Topic, UnsavedWork,
};
use muster_grading::CandidateKind::{Amendment, Save};
use muster_grading::Manner::{Finished, Killed, Stopped};
use muster_grading::Weight;
use muster_grading::pairing::Participation::{Saves, Silent};
use muster_model::jobs::checkpoint::SaveAnswer;
use muster_model::jobs::left_save::PLACE_FOLLOWS;
use muster_model::training::grade::{Doubt, DoubtKind};
use muster_model::training::last_save::UnsavedCause;
use muster_model::training::risk::RiskCause;
use std::time::Duration;

const REJECTED: &str = "step-10.pt was not committed: the store says no; ask an operator";

/// The first try to upload step 10 has failed at 100 ms.
fn with_failed_upload(mut rig: Rig, kind: FailureKind) -> Rig {
    rig.store_error = Some(kind);
    rig.save(10);
    rig
}

// ---- Commits of the watch.

#[test]
fn save_is_uploaded_reported_and_recorded() {
    let mut rig = Rig::watching();
    assert_eq!(rig.save(10), "100: upload 10");
    assert!(rig.saver.summary().is_storing);
    assert_eq!(rig.uploaded(), "report 10");
    assert_eq!(rig.committed(10), "settle 10, record 10");
    assert_eq!(rig.committed(10), "settle 10 again");
    let summary = rig.saver.summary();
    assert_eq!((summary.step, summary.committed_ms, summary.is_storing), (Some(10), Some(100), false));
    assert_eq!(rig.exit(Finished), "close");
    assert!(rig.ending().is_in_time);
    assert_eq!((rig.ending().why_not_committed(None), rig.ending().cause), (None, None));
}

#[test]
fn quick_saves_are_committed_each_second_and_only_the_newest() {
    let mut rig = Rig::watching();
    rig.commit(10);
    assert_eq!([rig.save(20), rig.save(30)], ["", ""]);
    assert_eq!(rig.pass_to(2_000), "1100: upload 30");
}

#[test]
fn refused_revision_with_work_gets_a_step_of_its_own() {
    let mut rig = Rig::watching();
    rig.commit(10);
    rig.pass_to(2_000);
    assert_eq!(rig.find(snapshot(Amendment, 10)), "2100: upload 10.1");
    assert_eq!(rig.send(Event::Uploaded(Err(failure(FailureKind::Refused)))), "upload 11");
}

#[test]
fn snapshot_whose_file_has_changed_is_taken_again_once() {
    let mut rig = Rig::watching();
    rig.save(10);
    for expected in ["upload 20", ""] {
        rig.snapshots.push(snapshot(Save, 20));
        assert_eq!(rig.send(Event::Uploaded(Err(failure(FailureKind::Changed)))), expected);
    }
}

#[test]
fn rejected_snapshot_is_tried_again_under_its_step_after_a_minute() {
    let mut rig = Rig::watching();
    rig.store_error = Some(FailureKind::StoreLocked);
    assert_eq!(rig.save(10), format!("100: upload 10, hint ({REJECTED})"));
    assert_eq!(rig.saver.summary().obstacle.as_deref(), Some(REJECTED));
    assert_eq!(rig.pass_to(121_000), "60100: upload 10; 120100: upload 10");
}

#[test]
fn rejected_snapshot_gets_one_last_try_at_the_end() {
    let mut rig = with_failed_upload(Rig::watching(), FailureKind::StoreError);
    assert_eq!(rig.exit(Stopped), "upload 10, close");
    let ending = rig.ending();
    assert_eq!(ending.failure().as_deref(), Some(REJECTED));
    assert_eq!((ending.is_in_time, ending.cause), (true, Some(UnsavedCause::StoreRefuses)));
}

#[test]
fn complete_save_takes_the_place_of_a_rejected_one() {
    let mut rig = with_failed_upload(Rig::watching(), FailureKind::StoreError);
    rig.store_error = None;
    rig.pass_to(2_000);
    rig.commit(20);
    assert_eq!(rig.exit(Stopped), "close");
    assert_eq!((rig.ending().failure(), rig.ending().cause), (None, None));
}

#[test]
fn pause_after_a_scan_grows_with_its_cost_and_is_shorter_during_a_save() {
    for (is_active, expected) in [(false, "2100: upload 10"), (true, "400: upload 10")] {
        let mut rig = Rig::watching();
        rig.cost = ScanCost { cpu: Duration::from_millis(100), is_active, ..ScanCost::default() };
        rig.pass_to(100);
        rig.snapshots.push(snapshot(Save, 10));
        assert_eq!(rig.pass_to(3_000), expected);
    }
}

// ---- Stops.

#[test]
fn stop_of_a_program_that_computes_does_not_wait() {
    assert_eq!(Rig::watching().stop(1_000, 5_000), "may signal");
    assert_eq!(Rig::asking().stop(1_000, 5_000), "may signal");
}

#[test]
fn notice_during_a_commit_waits_for_its_verdict() {
    let mut rig = Rig::watching();
    rig.save(10);
    assert_eq!(rig.send(Event::Deadline(Some(30_000))), "");
    assert_eq!(rig.stop(10_000, 20_000), "");
    assert_eq!(rig.pass_to(9_000), "");
    assert_eq!(rig.uploaded(), "report 10");
    assert_eq!(rig.committed(10), "settle 10, record 10, may signal after a wait");
}

#[test]
fn save_in_progress_holds_a_stop_until_its_latest_time() {
    let mut rig = Rig::watching();
    rig.view.is_saving = true;
    assert_eq!(rig.stop(1_000, 5_000), "");
    assert_eq!(rig.pass_to(9_000), "5000: may signal after a wait");
}

#[test]
fn time_of_a_stop_begins_again_at_the_end_of_a_save() {
    let mut rig = Rig::watching();
    rig.view.is_saving = true;
    rig.stop(1_000, 5_000);
    rig.pass_to(2_000);
    rig.view.is_saving = false;
    assert_eq!(rig.save(10), "2100: upload 10");
    assert_eq!(rig.pass_to(9_000), "3100: may signal after a wait");
    assert_eq!(rig.uploaded(), "report 10");
}

#[test]
fn one_checkpoint_since_the_stop_is_enough() {
    let mut rig = Rig::watching();
    rig.view.is_saving = true;
    rig.stop(1_000, 5_000);
    rig.save(10);
    rig.uploaded();
    assert_eq!(rig.committed(10), "settle 10, record 10, may signal after a wait");
}

#[test]
fn save_that_begins_just_before_the_signal_holds_it_again() {
    let mut rig = Rig::watching();
    rig.stop(1_000, 5_000);
    rig.view.is_saving = true;
    assert_eq!(rig.send(Event::StopStillWanted), "");
    rig.view.is_saving = false;
    assert_eq!(rig.pass_to(9_000), "100: may signal after a wait");
}

#[test]
fn exit_answers_the_stop_and_the_grace_period() {
    let mut rig = Rig::watching();
    rig.view.is_saving = true;
    rig.stop(1_000, 5_000);
    assert_eq!(rig.exit(Killed), "may signal after a wait, close");
    assert_eq!(rig.stop(1_000, 5_000), "may signal");
    assert_eq!(rig.send(Event::Grace { until_ms: 1_000, latest_ms: 5_000 }), "end grace");
    let mut rig = Rig::watching();
    rig.signal(1_000, 5_000);
    assert_eq!(rig.exit(Stopped), "end grace, close");
}

#[test]
fn save_extends_the_grace_period_up_to_its_bound() {
    for (writes_until_ms, expected) in
        [(0, "1000: end grace"), (2_000, "3100: end grace"), (4_500, "5000: end grace")]
    {
        let mut rig = Rig::watching();
        rig.view.is_writing_save = true;
        rig.signal(1_000, 5_000);
        assert_eq!(rig.pass_to(writes_until_ms), "");
        rig.view.is_writing_save = false;
        assert_eq!(rig.pass_to(9_000), expected);
    }
}

#[test]
fn only_one_save_extends_the_grace_period() {
    let mut rig = Rig::watching();
    rig.view.is_writing_save = true;
    rig.signal(1_000, 5_000);
    rig.pass_to(1_500);
    assert_eq!(rig.save(10), "1600: upload 10");
    assert_eq!(rig.pass_to(9_000), "2600: end grace");
}

#[test]
fn writes_and_requests_of_a_program_that_commits_extend_the_grace_period() {
    let mut rig = Rig::asking();
    rig.written_ms = Some(WALL_MS);
    rig.signal(1_000, 5_000);
    assert_eq!(rig.pass_to(9_000), "3750: end grace");
    let mut rig = Rig::asking();
    rig.request(10, 60_000);
    rig.signal(1_000, 5_000);
    assert_eq!(rig.pass_to(9_000), "5000: end grace");
}

// ---- Outages and limits.

#[test]
fn upload_outlasts_an_outage() {
    let mut rig = with_failed_upload(Rig::watching(), FailureKind::StoreAway);
    assert_eq!(rig.pass_to(2_000), "300: upload 10; 700: upload 10; 1500: upload 10");
    rig.store_error = None;
    assert_eq!(rig.pass_to(4_000), "3100: upload 10");
    assert_eq!(rig.uploaded(), "report 10");
}

#[test]
fn deadline_ends_the_last_commit() {
    let mut rig = with_failed_upload(Rig::watching(), FailureKind::StoreAway);
    rig.send(Event::Deadline(Some(1_000)));
    assert_eq!(rig.exit(Stopped), "");
    assert_eq!(rig.pass_to(3_000), "300: upload 10; 500: upload 10; 1000: given up, close");
    let ending = rig.ending();
    assert_eq!((ending.is_in_time, ending.cause), (false, Some(UnsavedCause::StoreUnreachable)));
    assert_eq!(
        ending.why_not_committed(None).unwrap(),
        format!("step-10.pt was not committed: the store says no; the task has no checkpoint{PLACE_FOLLOWS}")
    );
    assert_eq!(ending.why_late.unwrap(), "the last checkpoint was not committed in time: the store says no");
}

#[test]
fn worker_that_outlasts_its_deadline_keeps_trying() {
    let rig = Rig::of_ranks(1, Setup { outlasts_deadline: true, ..Setup::default() });
    let mut rig = with_failed_upload(rig, FailureKind::StoreAway);
    rig.send(Event::Deadline(Some(1_000)));
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(3_000), "300: upload 10; 500: upload 10; 1300: upload 10; 2300: upload 10");
    assert_eq!(rig.send(Event::Abandoned), "given up, close");
}

#[test]
fn abandoned_attempt_commits_nothing_more() {
    let mut rig = Rig::watching();
    rig.save(10);
    assert_eq!(rig.send(Event::Abandoned), "abort upload");
    assert_eq!(rig.save(20), "");
    assert_eq!(rig.request(30, 5_000), "reply (the attempt has ended)");
    assert_eq!(rig.stop(1_000, 5_000), "may signal");
    assert_eq!(rig.exit(Killed), "close");
    assert_eq!(rig.ending().failure().unwrap(), "step-10.pt was not committed: the upload has not finished");
}

#[test]
fn patience_ends_a_slow_upload() {
    let mut rig = Rig::watching();
    rig.save(10);
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(99_000), "20100: abort upload, close");
    assert_eq!((rig.ending().is_in_time, rig.ending().cause), (false, Some(UnsavedCause::SlowUpload)));
}

#[test]
fn all_patience_begins_again_after_an_outage_of_the_store() {
    let mut rig = with_failed_upload(Rig::watching(), FailureKind::StoreAway);
    rig.exit(Stopped);
    rig.pass_to(60_000);
    rig.store_error = None;
    assert_eq!(rig.pass_to(63_000), "62700: upload 10");
    assert_eq!(rig.uploaded(), "report 10");
    for at_ms in [72_000, 81_000] {
        assert_eq!([rig.pass_to(at_ms), rig.verdict(10, SaveAnswer::Waits)], ["", ""]);
    }
    assert_eq!(rig.pass_to(99_000), "83000: close");
    assert_eq!(rig.ending().cause, Some(UnsavedCause::OtherRanks));
}

#[test]
fn patience_does_not_end_while_the_coordinators_are_away() {
    let mut rig = Rig::watching();
    rig.save(10);
    rig.uploaded();
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(99_000), "");
    assert_eq!(rig.send(Event::Deadline(Some(99_000))), "close");
    assert_eq!(rig.ending().cause, Some(UnsavedCause::CoordinatorsAway));
}

#[test]
fn last_save_of_a_cancelled_attempt_outlasts_denied_access() {
    let mut rig = Rig::watching();
    assert_eq!([rig.send(Event::Cancelled), rig.send(Event::Cancelled)], ["record cancel", ""]);
    let mut rig = with_failed_upload(rig, FailureKind::StoreLocked);
    rig.exit(Stopped);
    rig.pass_to(60_000);
    rig.store_error = None;
    assert_eq!(rig.pass_to(63_000), "62700: upload 10");
    rig.uploaded();
    assert_eq!(rig.committed(10), "settle 10, record 10, close");
    assert!(rig.ending().is_in_time);
}

#[test]
fn cancel_that_an_earlier_agent_has_recorded_outlasts_a_slow_upload() {
    let mut rig = Rig::new(Setup::default(), Records { is_cancelled: true, ..Records::default() });
    rig.request(10, 5_000);
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(99_000), "");
}

// ---- Requests.

#[test]
fn request_can_repeat_its_newest_step_but_not_go_back() {
    let mut rig = Rig::asking();
    for expected in ["settle 10, record 10, reply 10", "settle 10 again, record 10, reply 10"] {
        assert_eq!([rig.request(10, 5_000), rig.uploaded()], ["upload 10", "report 10"]);
        assert_eq!(rig.committed(10), expected);
    }
    assert_eq!(rig.request(9, 5_000), "reply (step 9 is not after step 10, the newest checkpoint)");
}

#[test]
fn request_cannot_use_the_resumed_step() {
    let mut rig = Rig::new(Setup { resumed: Some(10), ..Setup::default() }, Records::default());
    assert_eq!(rig.request(10, 5_000), "reply (step 10 is not after step 10, the newest checkpoint)");
    assert_eq!(rig.request(11, 5_000), "upload 11");
}

#[test]
fn request_that_times_out_says_what_it_has_waited_for() {
    let mut rig = Rig::asking();
    assert_eq!([rig.request(10, 5_000), rig.request(20, 1_000)], ["upload 10", ""]);
    let late = "reply (the checkpoint was not committed within";
    assert_eq!(rig.pass_to(4_000), format!("1000: {late} 1 s: another commit of the task is running)"));
    assert_eq!(rig.pass_to(9_000), format!("5000: abort upload, {late} 5 s: the upload has not finished)"));
}

#[test]
fn refused_request_is_forgotten() {
    let mut rig = Rig::asking();
    rig.request(10, 5_000);
    rig.uploaded();
    assert_eq!(rig.verdict(10, SaveAnswer::Refused("too late".to_owned())), "forget 10, reply (too late)");
}

#[test]
fn request_commits_the_watched_folder_and_ends_the_commits_of_the_watch() {
    let mut rig = Rig::watching();
    rig.snapshots.push(snapshot(Save, 10));
    assert_eq!([rig.request(15, 5_000), rig.uploaded()], ["upload 15", "report 15"]);
    assert_eq!(rig.committed(15), "settle 15, record 15, reply 15");
    assert_eq!([rig.save(20), rig.exit(Finished)], ["", "close"]);
}

#[test]
fn request_tries_three_times_to_find_the_folder_at_rest() {
    for (changes, expected) in [(2, "upload 15"), (3, "reply (the store says no)")] {
        let mut rig = Rig::watching();
        rig.demanded.extend((0..changes).map(|_| Err(SnapshotError::Changed(failure(FailureKind::Changed)))));
        rig.demanded.push_back(Ok(snapshot(Save, 10)));
        assert_eq!(rig.request(15, 5_000), expected);
    }
}

// ---- Gangs.

#[test]
fn second_rank_stores_its_part_of_the_proposed_step() {
    let [mut first, mut second] = Rig::gang();
    assert_eq!(second.save(10), "");
    assert_eq!(first.save(10), "100: upload 10");
    assert_eq!(second.pass_to(200), "200: upload 10");
    for rig in [&mut first, &mut second] {
        assert_eq!([rig.uploaded(), rig.committed(10)], ["report 10", "settle 10, record 10"]);
    }
    assert_eq!([first.exit(Finished), second.exit(Finished)], ["close", ""]);
    assert_eq!(second.pass_to(1_000), "300: close");
}

#[test]
fn rank_that_has_passed_a_step_declines_it() {
    let [mut first, mut second] = Rig::gang();
    assert_eq!([first.save(10), second.save(20)], ["100: upload 10", ""]);
    assert_eq!(first.pass_to(1_000), "200: abort upload");
    assert_eq!(first.exit(Stopped), "close");
    assert_eq!(
        first.ending().failure().unwrap(),
        "step-10.pt was not committed: another rank of the gang has not stored its part of this step"
    );
}

#[test]
fn stop_of_one_rank_waits_for_the_save_of_the_other() {
    let [mut first, mut second] = Rig::gang();
    first.view.is_saving = true;
    first.pass_to(1_000);
    second.pass_to(1_000);
    assert_eq!([second.stop(10_000, 10_000), second.pass_to(5_000)], ["", ""]);
    first.view.is_saving = false;
    first.pass_to(5_000);
    assert_eq!(second.pass_to(9_000), "5050: may signal after a wait");
}

#[test]
fn rank_without_saves_counts_as_saving_once_it_has_stored_rows() {
    for (weight, participation) in [(Weight::Report, Silent), (Weight::Rows, Saves)] {
        let [mut first, mut second] = Rig::gang();
        first.save(10);
        second.demanded.push_back(Ok(Snapshot { weight, ..snapshot(Amendment, 10) }));
        second.verdict(10, SaveAnswer::Waits);
        second.pass_to(8_000);
        assert_eq!(second.uploaded(), "report 10");
        second.committed(10);
        let expected = Note::Participation { rank: 1, participation };
        assert_eq!(second.note(Topic::Participation, 1), Some(expected), "{weight:?}");
    }
}

#[test]
fn ended_rank_does_not_wake_for_further_reports() {
    let [mut first, mut second] = Rig::gang();
    assert_eq!([first.save(10), second.save(10)], ["100: upload 10"; 2]);
    assert_eq!(second.exit(Stopped), "");
    // It only reads whether rank 0 has gone on.
    assert_eq!(second.saver.wake_ms(), Some(2_100));
}

// ---- The warning about changes without a checkpoint.

#[test]
fn complete_checkpoint_ends_the_warning() {
    let mut rig = Rig::watching();
    rig.is_at_risk = true;
    rig.pass_to(1_000);
    assert!(rig.saver.summary().risk.is_some());
    rig.is_at_risk = false;
    rig.commit(10);
    assert_eq!(rig.saver.summary().risk, None);
    assert_eq!(rig.pass_to(2_000), "1200: hint (a complete checkpoint is committed now)");
}

#[test]
fn commit_is_the_cause_of_the_warning_only_after_ten_seconds() {
    let [mut rig, _] = Rig::gang();
    let cause_at = |rig: &mut Rig, at_ms: u64| {
        rig.pass_to(at_ms);
        rig.saver.summary().risk.unwrap().cause
    };
    rig.is_at_risk = true;
    rig.save(10);
    // The check at 1 s is the first to see the commit.
    assert_eq!(cause_at(&mut rig, 10_000), RiskCause::Unknown);
    assert_eq!(cause_at(&mut rig, 11_000), RiskCause::SlowUpload);
    rig.uploaded();
    assert_eq!(cause_at(&mut rig, 12_000), RiskCause::Unpaired);
}

// ---- What the log of the task says.

#[test]
fn doubtful_last_save_counts_as_cut() {
    let mut rig = Rig::watching();
    let mut save = snapshot(Save, 10);
    save.doubt = Some(Doubt { kind: DoubtKind::Torn, file: "a".to_owned() });
    save.lacks = Some("a socket".to_owned());
    rig.find(save);
    rig.uploaded();
    let line = r#"checkpoint 10 is doubtful, because "a" lacks its end"#;
    assert_eq!(rig.committed(10), format!("settle 10, hint ({line}), record 10 as doubtful"));
    rig.exit(Killed);
    let ending = rig.ending();
    assert_eq!(
        ending.why_not_committed(Some("wait longer".to_owned())),
        Some(format!("{line}; wait longer"))
    );
    assert_eq!((ending.failure(), ending.cause), (None, Some(UnsavedCause::Cut)));
    assert_eq!(ending.lacks.unwrap(), "checkpoint 10 is not complete: a socket");
}

#[test]
fn unfinished_save_names_the_newest_checkpoint() {
    let mut rig = Rig::watching();
    rig.commit(10);
    let work = UnsavedWork::Incomplete { name: "step-20.pt".to_owned(), why: "it is empty".to_owned() };
    rig.leftover = Some(Leftover::Unfinished(work));
    rig.exit(Killed);
    assert_eq!(
        rig.ending().why_not_committed(None).unwrap(),
        format!("step-20.pt was not committed: it is empty; the newest one is checkpoint 10{PLACE_FOLLOWS}")
    );
    assert_eq!(rig.ending().cause, Some(UnsavedCause::Cut));
}

#[test]
fn task_without_a_save_gets_no_hint_about_its_grace_period() {
    let mut rig = Rig::watching();
    rig.leftover = Some(Leftover::Nothing(UnsavedWork::Nothing("the folder is empty".to_owned())));
    rig.exit(Killed);
    let line = rig.ending().why_not_committed(Some("wait longer".to_owned()));
    assert_eq!(line.unwrap(), "no checkpoint was committed: the folder is empty");
    assert_eq!(rig.ending().cause, None);
}
