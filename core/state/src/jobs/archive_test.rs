//! Tests of archived jobs: which jobs leave memory, and how long they are kept.

use super::archive::IN_MEMORY_MAX;
use crate::PastJob;
use crate::rows::Changes;
use crate::test_state::{TestJob, TestState, whole};
use muster_model::command::{Command, Target};
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job::{IndexState, JobState};
use muster_model::time::{Tick, Wall};

const HOUR: u64 = 3_600_000;

/// Archives a finished job, as if there were too many newer ones.
fn archive(test: &mut TestState, job: u64) -> Changes {
    let mut changes = Changes::default();
    test.state.archive_now(JobId(job), &mut changes);
    assert_eq!(test.state.check(), Ok(()));
    changes
}

#[test]
fn archived_job_keeps_its_result_and_all_rows() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().named("fit").task(&[]).array(3, None));
    for (index, code) in [(0, 0), (1, 7)] {
        test.run(IndexRef::new(JobId(job), TaskNo(0), index), Outcome::Exit(code));
    }
    let request = test.request();
    test.apply(Command::Cancel {
        request,
        target: Target { index: Some(2), task: Some(TaskNo(0)), ..whole(job) },
    });
    let before = test.state.job(JobId(job)).expect("finished").clone();

    let mut changes = archive(&mut test, job);

    assert!(test.state.job(JobId(job)).is_none());
    let row = &test.state.archived()[&JobId(job)];
    assert_eq!((row.name.as_str(), row.state, row.exit_code), ("fit", JobState::Failed, 7));
    assert_eq!((row.total, row.failed, row.cancelled, row.skipped), (3, 1, 1, 0));
    let rows = changes.archives.remove(&JobId(job)).flatten().expect("its rows");
    let past = PastJob::new(JobId(job), "vision", rows).expect("a job");
    let back = past.job();
    assert_eq!([past.namespace(), test.state.namespace_of_job(back)], ["vision"; 2]);
    let result = |job: &crate::Job| (job.state(), job.exit_code(), job.counts(), job.ended);
    assert_eq!(result(back), result(&before));
    assert_eq!(back.task(TaskNo(0)).indices.state(1), Some(IndexState::Failed));
}

#[test]
fn archived_jobs_that_failed_are_kept_longer() {
    let mut test = TestState::with_worker(0);
    let jobs: Vec<u64> = [0, 1, 0]
        .into_iter()
        .map(|code| {
            let job = test.submit(&TestJob::new().task(&[]));
            test.run(IndexRef::new(JobId(job), TaskNo(0), 0), Outcome::Exit(code));
            job
        })
        .collect();
    archive(&mut test, jobs[0]);
    archive(&mut test, jobs[1]);
    let mut left = |hours: u64| {
        test.tick = hours * HOUR;
        // Jobs are kept for 10 hours.
        let before = Tick(test.tick.saturating_sub(10 * HOUR));
        let applied = test.retire(before);
        let archives: Vec<u64> = applied.changes.archives.keys().map(|id| id.0).collect();
        (test.state.archived().len(), test.state.jobs().count(), archives)
    };
    assert_eq!(left(9), (2, 1, vec![]));
    assert_eq!(left(11), (1, 0, vec![jobs[0]]));
    assert_eq!(left(39), (1, 0, vec![]));
    assert_eq!(left(41), (0, 0, vec![jobs[1]]));
}

#[test]
fn archived_job_is_never_one_that_has_just_ended() {
    let mut test = TestState::with_worker(0);
    for (hour, code) in [(0, 1), (1, 0)] {
        test.tick = hour * HOUR;
        let job = test.submit(&TestJob::new().task(&[]));
        test.run(IndexRef::new(JobId(job), TaskNo(0), 0), Outcome::Exit(code));
    }
    assert_eq!(test.state.next_to_archive(), Some(JobId(1)), "the other job has just ended");
    test.tick = 2 * HOUR;
    test.retire(Tick(0));
    assert_eq!(test.state.next_to_archive(), Some(JobId(2)), "the other job failed");
}

#[test]
fn archived_jobs_are_the_oldest_that_did_not_fail() {
    let mut test = TestState::with_worker(0);
    let job = TestJob::new().task(&[]);
    // Without the check after each command, which reads the whole state.
    let count = IN_MEMORY_MAX as u64 + 2;
    for number in 0..count {
        let request = test.request();
        let submit = Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None };
        test.apply_unchecked(&submit);
        let (id, request) = (number + 1, test.request());
        test.apply_unchecked(&Command::Cancel { request, target: whole(id) });
    }
    assert_eq!(test.state.jobs().count(), IN_MEMORY_MAX);
    assert_eq!(test.state.archived().keys().map(|id| id.0).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(test.state.check(), Ok(()));

    // A rerun returns a job to those that have not ended.
    let request = test.request();
    test.apply(Command::Rerun { request, target: whole(3) });
    assert_eq!(test.job_state(3), "pending");
    let refused = test.request();
    let reply = test.apply(Command::Rerun { request: refused, target: whole(1) }).reply;
    assert_eq!(reply, muster_model::reply::Reply::Rejected(muster_model::reply::Rejection::NoJob(JobId(1))));
}

#[test]
fn archived_job_keeps_its_checkpoints() {
    let mut test = TestState::with_worker(0);
    let job = test.submit(&TestJob::new().task(&[]).keep(2));
    let index = IndexRef::new(JobId(job), TaskNo(0), 0);
    let token = test.place(index, &[]).expect("placed");
    assert!(test.save(1, token, 0, index, crate::test_state::stored(10, 1)));
    test.end(token, index, Outcome::Exit(0));
    let newest = test.state.checkpoints(index)[0].clone();

    let rows = archive(&mut test, job).archives.remove(&JobId(job)).flatten().expect("its rows");

    let past = PastJob::new(JobId(job), "default", rows).expect("a job");
    assert_eq!(past.state().checkpoints(index), [newest]);
}

#[test]
fn past_job_loses_only_its_older_checkpoints() {
    let mut test = TestState::with_worker(0);
    test.wall = Wall(7_000);
    let job = test.submit(&TestJob::new().task(&[]).keep(3));
    let index = IndexRef::new(JobId(job), TaskNo(0), 0);
    let token = test.place(index, &[]).expect("placed");
    for step in [10, 20, 30] {
        assert!(test.save(1, token, 0, index, crate::test_state::stored(step, 1)));
    }
    test.end(token, index, Outcome::Exit(0));
    let kept = test.state.checkpoints.get_mut(&index).expect("saved");
    kept[0].protection.is_milestone = true;
    kept[1].protection.is_milestone = true;
    kept[1].protection.is_pinned = true;
    let keys = test.state.keys_of_job(test.state.job(JobId(job)).expect("a job"));
    let rows = keys.into_iter().filter_map(|key| Some((key.clone(), test.state.row(&key)?))).collect();
    let recorded = crate::RecordedJob { namespace: "default".to_owned(), rows, attempts: Vec::new() };
    assert!(recorded.has_expiring_files());
    assert!(!crate::RecordedJob { rows: Vec::new(), ..recorded.clone() }.has_expiring_files());
    let mut past = PastJob::new(JobId(job), "default", recorded.rows).expect("a job");
    assert_eq!((past.with_expiring_files(), past.ended()), ([index].into(), Wall(7_000)));

    past.expire_older_checkpoints();

    assert_eq!(past.state().checkpoints(index).iter().map(|it| it.step).collect::<Vec<_>>(), [20, 30]);
    assert!(past.with_expiring_files().is_empty());
}
