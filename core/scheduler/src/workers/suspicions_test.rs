//! Tests of the questions before a preemption and before a pool grows.

use crate::{Policy, View, plan};
use muster_model::artifacts::outside::{LISTED, UNLISTED};
use muster_model::command::Command;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::queues::queue::{ALL_QUEUES, QueueChange, QueueSetting};
use muster_model::time::Tick;
use muster_model::workers::fleet::PoolSpec;
use muster_model::workers::server_question::{ANSWERED, QuestionStage, QuestionStep};
use muster_state::test_state::{TestJob, TestState, at};

const WORKER: WorkerId = WorkerId(1);

/// A worker whose two GPUs run a task with a low priority.
struct Rig {
    test: TestState,
    view: View,
}

fn outage() -> Outcome {
    Outcome::Launch(CauseKind::Input.because("503").during_outage("hub:80", None).reported())
}

fn urgent(url: &str, digest: &str) -> TestJob {
    TestJob::new().priority(90).task(&[]).gpus(1).input(url, digest)
}

impl Rig {
    fn new() -> Self {
        let mut test = TestState::with_worker(2);
        let request = test.request();
        let settings = vec![QueueSetting::Preemption(Some(true))];
        let change = Box::new(QueueChange::Set { queue: ALL_QUEUES.to_owned(), settings });
        test.apply(Command::ChangeQueue { request, change });
        let victim = at(test.submit(&TestJob::new().priority(10).task(&[]).gpus(2)), 0, 0);
        let token = test.place(victim, &[0, 1]).expect("placed");
        test.start(1, token, victim);
        test.tick += 100_000;
        let mut rig = Self { test, view: View::default() };
        rig.learn();
        rig.view.set_connected(WORKER, true);
        rig
    }

    fn learn(&mut self) {
        self.view.learn(self.test.state.full_delta());
    }

    fn submit(&mut self, job: &TestJob) -> u64 {
        let id = self.test.submit(job);
        self.learn();
        id
    }

    /// Returns the index of each step.
    fn apply(&mut self, steps: Vec<(IndexRef, QuestionStep)>) -> Vec<IndexRef> {
        let indices = steps.iter().map(|(index, _)| *index).collect();
        for (index, step) in steps {
            let applied = self.test.apply(Command::AskServer { at: index, step: Box::new(step) });
            self.view.learn(self.test.state.delta(&applied.changes));
        }
        indices
    }

    /// The indices that ask after the next plan, and whether that preempts. The victim goes on.
    fn cycle(&mut self) -> (Vec<IndexRef>, bool) {
        self.test.tick += 3_000;
        let now = Tick(self.test.tick);
        self.view.wake(now);
        let mut preemptions = plan(&mut self.view, now, &Policy::default()).preemptions;
        let steps = self.view.ask_before_preempting(&mut preemptions, now);
        (self.apply(steps), !preemptions.is_empty())
    }

    /// Ends the question of the index. One that is due after a pause is asked first.
    fn answer(&mut self, index: IndexRef, outcome: Outcome) {
        self.test.tick += 10_000;
        self.apply(vec![(index, QuestionStep::Ask { worker: WORKER })]);
        let open = self.view.questions.all().find(|open| open.at == index).expect("open");
        let QuestionStage::Asked { token, .. } = open.question.stage else { panic!("{open:?}") };
        assert_eq!(self.test.state.index_granted(token, WORKER), Some(index));
        self.apply(vec![(index, QuestionStep::End { token, outcome })]);
    }
}

#[test]
fn suspected_array_asks_once_and_preempts_only_after_a_recent_answer() {
    let mut rig = Rig::new();
    let first = at(rig.submit(&urgent("hf://org/a", UNLISTED).array(1_000, None)), 0, 0);
    assert_eq!(rig.cycle(), (vec![first], false));
    assert_eq!(rig.cycle(), (vec![], false));
    rig.answer(first, outage());
    assert_eq!(rig.cycle(), (vec![], false));
    rig.answer(first, ANSWERED);
    assert_eq!(rig.cycle(), (vec![], true));
    rig.test.tick += 600_000;
    assert_eq!(rig.cycle(), (vec![first], false));
}

#[test]
fn suspected_server_of_another_job_holds_a_task_only_until_its_own_answer() {
    let mut rig = Rig::new();
    let other = at(rig.submit(&urgent("hf://org/a", UNLISTED)), 0, 0);
    rig.cycle();
    rig.answer(other, outage());
    let own = at(rig.submit(&urgent("hf://org/b", LISTED)), 0, 0);
    assert_eq!(rig.cycle(), (vec![own], false));
    rig.answer(own, ANSWERED);
    assert_eq!(rig.cycle(), (vec![], true));
}

#[test]
fn suspected_server_delays_no_task_that_needs_another_one() {
    let mut rig = Rig::new();
    let other = at(rig.submit(&urgent("hf://org/a", UNLISTED)), 0, 0);
    rig.cycle();
    rig.answer(other, outage());
    rig.submit(&urgent("https://example.org/b", LISTED));
    assert_eq!(rig.cycle(), (vec![], true));
}

#[test]
fn suspected_peer_asks_before_its_group_preempts() {
    let mut rig = Rig::new();
    let tasks = urgent("hf://org/a", UNLISTED).task(&[]).gpus(1).input("https://example.org/b", LISTED);
    let job = rig.submit(&tasks.group(&[0, 1], None, &[]));
    let first = at(job, 0, 0);
    let peer = at(job, 1, 0);
    assert_eq!(rig.cycle(), (vec![first], false));
    rig.answer(first, outage());
    rig.answer(first, ANSWERED);
    assert_eq!(rig.cycle(), (vec![peer], false));
    rig.answer(peer, outage());
    assert_eq!(rig.cycle(), (vec![], false));
    rig.answer(peer, ANSWERED);
    assert_eq!(rig.cycle(), (vec![], true));
}

#[test]
fn suspected_task_grows_a_pool_only_after_its_answer() {
    let mut rig = Rig::new();
    let index = at(rig.submit(&urgent("hf://org/a", UNLISTED)), 0, 0);
    rig.view.fleet.pools.insert("gpu".to_owned(), PoolSpec::default());
    assert!(rig.view.waiting(|_, _| None).0.is_empty());
    assert!(rig.view.ask_before_growing().is_empty(), "a plan comes first");
    let steps = rig.view.ask_before_growing();
    assert_eq!(rig.apply(steps), [index]);
    rig.answer(index, ANSWERED);
    assert_eq!(rig.view.waiting(|_, _| None).0.len(), 1);
}

#[test]
fn suspected_task_that_fits_no_pool_hides_no_other_question() {
    let mut rig = Rig::new();
    let other = at(rig.submit(&urgent("hf://org/a", UNLISTED)), 0, 0);
    rig.cycle();
    rig.answer(other, outage());
    let jobs =
        [64_000, 16_000, 17_000].map(|cpu_milli| rig.submit(&urgent("hf://org/b", LISTED).cpus(cpu_milli)));
    let mut machine = rig.view.workers[&WORKER].worker.spec.clone();
    machine.cpu_milli = 32_000;
    let pool = PoolSpec { template: Some(Box::new(machine)), ..PoolSpec::default() };
    rig.view.fleet.pools.insert("gpu".to_owned(), pool);
    for _ in 0..2 {
        assert!(rig.view.ask_before_growing().is_empty());
    }

    let asking: Vec<u64> = rig.view.waiting_to_ask().iter().map(|it| it.job.0).collect();

    assert_eq!(asking, [jobs[0], jobs[1]]);
}
