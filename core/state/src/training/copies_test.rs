//! Tests of local checkpoints in the state: rotation, duties, and lost holders.

use crate::test_state::{TestJob, TestState, stored};
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Outcome, StopReason};
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::copies::{Copies, Duty, Holder, News, PartId, Question};
use muster_model::workers::worker::WorkerState;

const AT: IndexRef = IndexRef { job: JobId(1), task: TaskNo(0), index: 0 };

/// A task that keeps one checkpoint has committed steps 1 to 4 on two workers. Only step 1 is stored.
fn saved() -> (TestState, u64) {
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    test.submit(&TestJob::new().task(&[]).keep(1));
    let token = test.place(AT, &[]).expect("placed");
    let [own, peer] = [1, 2].map(|id| test.state.worker(WorkerId(id)).map(Holder::of));
    for step in 1..=4 {
        let mut saved = stored(step, 1);
        saved.part.copies = Copies { own, peer, is_pending: step > 1, fallback: None };
        assert!(test.save(1, token, 0, AT, saved));
    }
    (test, token)
}

fn part(token: u64, step: u64) -> PartId {
    PartId { at: AT, token: Token(token), rank: 0, step }
}

#[test]
fn local_checkpoints_displace_neither_the_stored_one_nor_the_next_upload() {
    let (mut test, token) = saved();
    // Worker 3 has no copy, so its news does not count.
    for (worker, step, kept) in [(3, 4, &[1, 2, 4][..]), (1, 2, &[2, 4]), (2, 4, &[4])] {
        test.apply(Command::NoteCopy {
            worker: WorkerId(worker),
            part: part(token, step),
            news: News::Stored,
        });
        assert_eq!(test.kept(AT), kept);
    }
}

#[test]
fn oldest_unstored_checkpoint_is_neither_lost_nor_older_than_a_stored_one() {
    let (mut test, token) = saved();
    for (worker, step, news, expected) in
        [(1, 2, News::Damaged, Some(2)), (2, 2, News::Damaged, Some(4)), (1, 4, News::Stored, None)]
    {
        test.apply(Command::NoteCopy { worker: WorkerId(worker), part: part(token, step), news });
        assert_eq!(test.state.oldest_unstored_checkpoints().next().map(|(_, it)| it.step), expected);
    }
}

#[test]
fn local_copy_is_uploaded_by_the_peer_if_the_first_one_is_gone() {
    let (mut test, token) = saved();
    let duties = |test: &TestState| {
        let question = Question::Duties((1..=5).map(|step| part(token, step)).collect());
        test.state.answer_copies(test.state.worker(WorkerId(2)).expect("known"), &question).duties
    };
    assert_eq!(duties(&test), [Duty::Remove, Duty::Keep, Duty::Remove, Duty::Keep, Duty::Keep]);
    test.apply(Command::NoteCopy { worker: WorkerId(1), part: part(token, 2), news: News::Damaged });
    assert_eq!(duties(&test)[1], Duty::Upload(Sha256([1; 32])));
}

#[test]
fn local_checkpoints_without_holders_are_dropped_together() {
    let (mut test, token) = saved();
    test.end(token, AT, Outcome::Exit(85));
    for (worker, step) in [(1, 2), (2, 2), (1, 4), (2, 4)] {
        test.apply(Command::NoteCopy {
            worker: WorkerId(worker),
            part: part(token, step),
            news: News::Damaged,
        });
    }
    let next = test.place(AT, &[]).expect("placed");
    let cause = test.end(next, AT, Outcome::BadCheckpoint { step: 4, reason: "lost".to_owned() });
    assert_eq!((test.kept(AT), cause.map(|cause| cause.is_charged())), (vec![1], Some(false)));
}

#[test]
fn holders_are_drained_after_the_upload_or_at_the_deadline() {
    use WorkerState::{Drained, Draining};
    let (mut test, token) = saved();
    let states = |test: &TestState| [1, 2].map(|id| test.state.worker(WorkerId(id)).expect("known").state);
    for (id, deadline_ms) in [(1, None), (2, Some(1_000))] {
        let request = test.request();
        test.apply(Command::Drain { request, worker: WorkerId(id), deadline_ms, reason: "x".to_owned() });
    }
    test.end(token, AT, Outcome::Exit(0));
    test.register("w2", 0, "a", &[]);
    for (passed, peer) in [(999, Draining), (1, Drained)] {
        test.tick += passed;
        test.apply(Command::Stop { tokens: Vec::new(), reason: StopReason::Drain });
        assert_eq!(states(&test), [Draining, peer]);
        assert_eq!(
            test.state.has_last_copies(test.state.worker(WorkerId(2)).expect("known")),
            peer == Drained
        );
    }
    for step in [2, 4] {
        test.apply(Command::NoteCopy { worker: WorkerId(1), part: part(token, step), news: News::Stored });
    }
    assert_eq!(states(&test), [Drained, Drained]);
    assert!(!test.state.has_last_copies(test.state.worker(WorkerId(2)).expect("known")));
}

#[test]
fn stash_stays_while_its_index_may_resume_on_the_worker() {
    let (mut test, token) = saved();
    let answer = |test: &TestState, id: WorkerId, question: Question| {
        test.state.answer_copies(test.state.worker(id).expect("known"), &question)
    };
    let duties =
        |test: &TestState| [1, 2].map(|id| answer(test, WorkerId(id), Question::Stashes(vec![AT])).duties[0]);
    assert_eq!(answer(&test, WorkerId(2), Question::Parts(part(token, 4))).kept[0].step, 4);
    assert_eq!(duties(&test), [Duty::Keep, Duty::Remove]);
    test.end(token, AT, Outcome::Exit(85));
    assert_eq!(duties(&test), [Duty::Keep; 2]);
    let next = test.place(AT, &[]).expect("placed");
    test.end(next, AT, Outcome::Exit(0));
    assert_eq!(duties(&test), [Duty::Remove; 2]);
}

#[test]
fn worker_that_reads_no_packs_is_not_told_to_collect() {
    let (test, token) = saved();
    let mut worker = test.state.worker(WorkerId(1)).expect("known").clone();
    let question = Question::Tell { part: part(token, 1), news: News::Stored };
    assert!(!test.state.answer_copies(&worker, &question).kept.is_empty());
    worker.spec.version = "0.6.0".to_owned();
    assert!(test.state.answer_copies(&worker, &question).kept.is_empty());
}
