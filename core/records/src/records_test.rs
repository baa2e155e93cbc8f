//! Records, their files and their sums.

use crate::files::{HEAD_BYTES, RecordFile, first_submission, parse, updated};
use crate::report::JobCosts;
use crate::{JobRecord, measured};
use muster_documents::{MeanPeakDoc, SlurmJobDoc, SlurmRowDoc, UsageSummaryDoc};
use muster_model::cost::accounting::amount::{PER_GPU_SECOND, PER_MICRO_USD};
use muster_model::cost::accounting::{Amount, Class};
use muster_model::cost::month::Month;
use muster_model::cost::record::{AttemptSize, MonthBooks, RecordFacts};
use muster_model::ids::JobId;
use muster_model::jobs::job::JobState;
use std::collections::BTreeMap;

/// A job with a GPU-hour for 2 USD in November and in December. It is cancelled in January.
fn facts() -> RecordFacts {
    let hour = Amount { time: 3_600 * PER_GPU_SECOND, money: 2_000_000 * PER_MICRO_USD, unpriced: 0 };
    let mut months = Vec::new();
    MonthBooks::entry(&mut months, Month(202_612), "spot").amounts.add(Class::Lost, hour);
    MonthBooks::entry(&mut months, Month(202_611), "spot").amounts.add(Class::Useful, hour);
    RecordFacts {
        name: "train".to_owned(),
        user: "ann".to_owned(),
        queue: "research".to_owned(),
        namespace: "vision".to_owned(),
        priority: 50,
        labels: BTreeMap::from([("note".to_owned(), "two\n\"lines\"".to_owned())]),
        submitted: Month(202_611).start(),
        started: None,
        ended: Some(Month(202_701).start()),
        state: JobState::Cancelled,
        exit_code: Some(125),
        failure: None,
        indices: 1,
        size: AttemptSize::default(),
        months,
        is_partial: false,
    }
}

fn with(old: &str, record: &JobRecord) -> String {
    updated(old.as_bytes(), &[record.identity()].into(), std::slice::from_ref(record)).unwrap()
}

#[test]
fn job_records_have_each_cost_and_the_result_once() {
    let records = JobRecord::all_of(JobId(7), &facts());
    let lines: Vec<_> = records.iter().map(|it| (&*it.month, &*it.state, it.gpu_hours)).collect();
    assert_eq!(
        lines,
        [("2026-11", "continued", 1.0), ("2026-12", "continued", 1.0), ("2027-01", "cancelled", 0.0)]
    );
    assert_eq!(records[1].books(Month(202_612)), facts().months[1]);
    let mut costs = JobCosts::default();
    costs.include(records, &|_| true);
    let doc = costs.into_doc();
    assert_eq!((doc.rows.len(), doc.rows[0].usd.lost, doc.total.usd.total), (1, 2.0, 4.0));
}

#[test]
fn job_record_replaces_its_own_line_but_not_another_job_with_its_id() {
    let first = JobRecord::all_of(JobId(7), &facts()).remove(0);
    let rerun = JobRecord { usd: 3.0, ..first.clone() };
    let other = JobRecord { submitted: "2026-11-09T00:00:00.000Z".to_owned(), ..first.clone() };
    let file = [&first, &other, &rerun, &rerun].into_iter().fold(String::new(), |file, it| with(&file, it));
    assert_eq!(parse(file.as_bytes()).unwrap(), [rerun, other]);
    assert_eq!(first_submission(&file.as_bytes()[..HEAD_BYTES as usize]), Some(&*first.submitted));
}

#[test]
fn job_record_that_is_damaged_stays_and_is_reported() {
    let file = with("{\"job\":3,\"subm", &JobRecord::default());
    assert_eq!(file.lines().count(), 2);
    assert!(parse(file.as_bytes()).unwrap_err().to_string().starts_with("line 1 is no record"));
}

#[test]
fn job_record_files_have_one_name() {
    let file = RecordFile { first_job: 12_000, month: Month(202_611) };
    assert_eq!(RecordFile::of_key("records/2026-11/000000012000.jsonl"), Some(file));
    for name in ["12000.jsonl", "000000012001.jsonl", "000000012000.jsonl.bak"] {
        assert_eq!(RecordFile::of_key(&format!("records/2026-11/{name}")), None);
    }
}

#[test]
fn job_record_has_the_use_over_all_samples() {
    let attempt = |samples, mean| UsageSummaryDoc {
        samples,
        gpu_permille: Some(MeanPeakDoc { mean, peak: mean }),
        ..UsageSummaryDoc::default()
    };
    let used = measured::combined(&[attempt(1, 0), attempt(3, 1_000)]);
    let doc = SlurmJobDoc { used, rows: vec![SlurmRowDoc::default()], ..SlurmJobDoc::default() };
    let mut record = JobRecord::default();
    record.set_details(&doc);
    assert_eq!((record.gpu_utilization, record.memory_peak), (Some(0.75), None));
    assert_eq!(record.details().unwrap(), Some(doc));
}

#[test]
fn job_record_has_the_cost_of_each_queue_of_a_moved_job() {
    let mut facts = facts();
    let hour = facts.months[1].amounts.total();
    for queue in ["research", "short", "empty"] {
        facts.months[1].leave(queue);
        if queue != "short" {
            facts.months[1].amounts.add(Class::Useful, hour);
        }
    }
    let record = JobRecord::all_of(JobId(7), &facts).remove(1);
    let parts: Vec<_> = record.cost_by_queue.iter().map(|it| (&*it.queue, it.gpu_hours, it.usd)).collect();
    assert_eq!(parts, [("research", 2.0, 4.0), ("short", 1.0, 2.0)]);
    assert_eq!(record.books(Month(202_612)).former_queues, facts.months[1].former_queues[1..]);
}

#[test]
fn job_record_without_the_cost_by_queue_is_read() {
    let mut line = serde_json::json!(JobRecord::default());
    assert!(line.as_object_mut().unwrap().remove("cost_by_queue").is_some());
    assert_eq!(parse(line.to_string().as_bytes()).unwrap(), [JobRecord::default()]);
}
