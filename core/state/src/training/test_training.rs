//! A running task that saves, for the tests of which checkpoints stay.

use crate::test_state::{TestJob, TestState, at, stored, whole};
use muster_model::command::Command;
use muster_model::jobs::checkpoint::Saved;
use muster_model::jobs::job_change::JobChange;
use muster_model::reply::Reply;

/// Job 1, whose task runs.
pub struct Training {
    pub test: TestState,
    pub token: u64,
}

impl Training {
    pub fn start(job: &TestJob) -> Self {
        let mut test = TestState::with_worker(0);
        test.submit(job);
        let token = test.place(at(1, 0, 0), &[]).expect("placed");
        test.start(1, token, at(1, 0, 0));
        Self { test, token }
    }

    pub fn keeping_one() -> Self {
        Self::start(&TestJob::new().task(&[]).keep(1))
    }

    pub fn save(&mut self, steps: std::ops::RangeInclusive<u64>) {
        for step in steps {
            self.test.tick += 1_000;
            assert!(self.test.save(1, self.token, 0, at(1, 0, 0), stored(step, 1)));
        }
    }

    pub fn amend(&mut self, step: u64) {
        let mut saved: Saved = stored(step, 2);
        saved.part.revision = 1;
        saved.grade.is_amendment = true;
        self.test.save(1, self.token, 0, at(1, 0, 0), saved);
    }

    pub fn change(&mut self, change: JobChange) -> Reply {
        let request = self.test.request();
        self.test.apply(Command::ChangeJob { request, target: whole(1), change: Box::new(change) }).reply
    }

    pub fn kept(&self) -> Vec<u64> {
        self.test.kept(at(1, 0, 0))
    }
}
