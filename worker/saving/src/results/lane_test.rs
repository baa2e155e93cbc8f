//! The results in the whole machine.

use super::Captured;
use crate::test_rig::{Rig, failure, snapshot};
use crate::{Event, FailureKind, Records, Setup};
use muster_grading::CandidateKind::Amendment;
use muster_grading::Manner::{Failed, Finished, Stopped};
use muster_grading::Weight;

const UNSTORED: &str = "the results that belong to the last checkpoint are not stored";

fn with_results() -> Rig {
    Rig::of_ranks(1, Setup { has_results: true, ..Setup::default() })
}

/// Step 10 is committed at 100 ms, and its results are being uploaded.
fn uploading() -> Rig {
    let mut rig = with_results();
    rig.commit(10);
    rig
}

/// The log has them too, and it is 2,000 ms.
fn stored() -> Rig {
    let mut rig = uploading();
    rig.results_uploaded();
    rig.results_taken();
    rig.pass_to(2_000);
    rig
}

/// Rank 0 has committed step 10 without this rank.
fn without_part() -> Rig {
    let setup = Setup { rank: 1, has_results: true, ..Setup::default() };
    let mut rig = Rig::new(setup, Records { has_peers: true, ..Records::default() });
    assert_eq!(rig.committed(10), "settle 10, capture 0, upload results 0");
    rig
}

#[test]
fn results_follow_their_save_and_the_end_waits_for_them() {
    let mut rig = with_results();
    assert_eq!(rig.save(10), "100: upload 10, capture 100");
    assert_eq!(rig.uploaded(), "report 10 with pending results 100, upload results 100");
    assert_eq!([rig.committed(10), rig.exit(Stopped)], ["settle 10, record 10", ""]);
    assert_eq!(rig.results_uploaded(), "report results 100 up to 10");
    assert_eq!(rig.results_taken(), "collect before 100, close");
    assert_eq!(rig.ending().unstored_results, None);
}

#[test]
fn unchanged_or_no_results_need_no_upload_and_no_report() {
    for (captured, expected) in
        [(Captured::Same, "report 20 with results 100"), (Captured::Empty, "report 20")]
    {
        let mut rig = stored();
        rig.captures.push_back(captured);
        assert_eq!(rig.save(20), "2100: upload 20, capture 2100");
        assert_eq!(rig.uploaded(), expected);
    }
}

#[test]
fn upload_in_progress_serves_a_later_save_with_the_same_results() {
    let mut rig = uploading();
    rig.pass_to(2_000);
    rig.captures.push_back(Captured::Same);
    assert_eq!(rig.save(20), "2100: upload 20, capture 2100");
    assert_eq!(rig.uploaded(), "report 20 with pending results 100");
    assert_eq!(rig.results_uploaded(), "report results 100 up to 20");
}

#[test]
fn next_report_waits_for_the_verdict_on_the_last() {
    let mut rig = uploading();
    rig.results_uploaded();
    rig.pass_to(2_000);
    rig.commit(20);
    assert_eq!(rig.results_uploaded(), "");
    assert_eq!(rig.results_taken(), "collect before 100, report results 2100 up to 20");
}

#[test]
fn revision_waits_for_its_results() {
    let mut rig = stored();
    assert_eq!(rig.find(snapshot(Amendment, 10)), "2100: upload 10.1, capture 2100");
    assert_eq!(rig.uploaded(), "upload results 2100");
    assert_eq!(rig.results_uploaded(), "report 10 with results 2100, report results 2100 up to 10.1");
}

#[test]
fn revision_that_adds_only_logs_keeps_the_results() {
    let mut rig = stored();
    let mut logs = snapshot(Amendment, 10);
    logs.weight = Weight::Log;
    assert_eq!([rig.find(logs), rig.uploaded()], ["2100: upload 10.1", "report 10 with results 100"]);
}

#[test]
fn capture_waits_two_seconds_for_a_good_moment_and_holds_a_stop() {
    let mut rig = with_results();
    rig.captures.extend([Captured::Unsettled; 20]);
    rig.commit(10);
    assert_eq!([rig.stop(9_000, 9_000), rig.pass_to(300)], ["", "200: capture 100; 300: capture 100"]);
    rig.pass_to(2_000);
    assert_eq!(rig.pass_to(9_000), "2100: capture 100 urgently, upload results 100, may signal after a wait");
}

#[test]
fn upload_of_results_holds_no_stop_and_extends_no_grace_period() {
    let mut rig = uploading();
    assert_eq!(rig.stop(1_000, 5_000), "may signal");
    rig.signal(1_000, 5_000);
    assert_eq!(rig.pass_to(9_000), "1000: end grace");
}

#[test]
fn save_after_the_signal_interrupts_the_results() {
    let mut rig = uploading();
    rig.signal(1_000, 5_000);
    assert_eq!(rig.save(20), "200: upload 20, capture 200, abort results");
    assert_eq!(rig.uploaded(), "report 20 with pending results 200, upload results 200");
}

#[test]
fn spoiled_capture_is_repeated_once() {
    let mut rig = uploading();
    let spoiled = || Event::ResultsUploaded(Err(failure(FailureKind::Changed)));
    assert_eq!(rig.send(spoiled()), "capture 101 again, upload results 101");
    let hint = "hint (the results of the task are not stored with its checkpoint: the store says no)";
    assert_eq!(rig.send(spoiled()), hint);
    assert_eq!(rig.pass_to(61_000), "60100: upload results 101");
}

#[test]
fn success_needs_no_upload_of_results() {
    let mut rig = with_results();
    rig.save(10);
    rig.exit(Finished);
    assert_eq!(rig.uploaded(), "report 10 with pending results 100");
    assert_eq!(rig.committed(10), "settle 10, record 10, close");
    assert_eq!(rig.ending().unstored_results, None);
}

#[test]
fn slow_results_do_not_make_their_save_late() {
    let mut rig = uploading();
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(99_000), "20100: abort results, close");
    assert!(rig.ending().is_in_time);
    assert_eq!(rig.ending().unstored_results, Some(format!("{UNSTORED}: their upload has not finished")));
}

#[test]
fn results_outlast_an_outage_but_get_one_try_after_a_rejection() {
    let mut rig = uploading();
    rig.store_error = Some(FailureKind::StoreAway);
    rig.send(Event::ResultsUploaded(Err(failure(FailureKind::StoreAway))));
    rig.exit(Stopped);
    assert_eq!(rig.pass_to(1_000), "300: upload results 100; 700: upload results 100");
    rig.pass_to(60_000);
    rig.store_error = Some(FailureKind::StoreError);
    assert_eq!(rig.pass_to(99_000), "62700: upload results 100, close");
    assert_eq!(rig.ending().unstored_results, Some(format!("{UNSTORED}: the store says no")));
}

#[test]
fn rank_without_a_part_reports_at_the_verdict_and_at_its_end() {
    let mut rig = without_part();
    assert_eq!(rig.committed(10), "settle 10 again");
    assert_eq!(rig.results_uploaded(), "report results 0 up to 10");
    rig.results_taken();
    rig.captures.push_back(Captured::Same);
    assert_eq!(rig.exit(Finished), "capture 1 urgently, report results 0 for all");
    assert_eq!(rig.results_taken(), "collect before 0, close");
}

#[test]
fn rank_whose_results_are_gone_reports_that() {
    let mut rig = without_part();
    rig.captures.push_back(Captured::Empty);
    assert_eq!(rig.committed(20), "settle 20, capture 1, abort results, report results none up to 20");
    assert_eq!(rig.results_taken(), "");
}

#[test]
fn failed_rank_holds_its_gang_only_briefly_in_an_outage() {
    let mut rig = without_part();
    rig.store_error = Some(FailureKind::StoreAway);
    rig.send(Event::ResultsUploaded(Err(failure(FailureKind::StoreAway))));
    rig.exit(Failed);
    rig.pass_to(29_000);
    assert_eq!(rig.pass_to(99_000), "30000: close");
    assert_eq!(rig.ending().unstored_results, Some(format!("{UNSTORED}: the store did not answer")));
}
