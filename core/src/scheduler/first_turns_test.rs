//! Tests over several cycles: a preemptor gets what was freed for it, so preemptions come to an end.

use super::{Policy, Preemption, View, plan};
use crate::command::{Command, Report, ReportKind, Request};
use crate::model::attempt::{Attempt, Outcome};
use crate::model::ids::JobId;
use crate::model::queue::{ALL_QUEUES, Counted, QueueChange, QueueSetting};
use crate::model::time::Tick;
use crate::model::worker::Incarnation;
use crate::reply::Reply;
use crate::state::test_state::{TestJob, TestState, worker_spec};
use crate::version::CURRENT;

/// A state, and the view of a leader that follows it.
struct Cluster {
    test: TestState,
    view: View,
}

impl Cluster {
    /// Workers with 8 CPUs, and this number of GPUs of a model.
    fn new(workers: &[(usize, &str)]) -> Self {
        let mut test = TestState::new();
        for (number, (gpus, model)) in workers.iter().enumerate() {
            let mut spec = Box::new(worker_spec(&format!("w{number}"), 8, *gpus));
            spec.devices.iter_mut().for_each(|device| device.model = (*model).to_owned());
            let incarnation = Incarnation("a".to_owned());
            test.apply(Command::Register { spec, incarnation, held: Vec::new() });
        }
        test.apply(Command::SetVersion { version: CURRENT });
        let mut cluster = Self { test, view: View::default() };
        cluster.change_leader();
        cluster.set_queue(ALL_QUEUES, vec![QueueSetting::Preemption(Some(true))]);
        cluster
    }

    fn change_leader(&mut self) {
        self.view = View::default();
        self.view.learn(self.test.state.full_delta());
        self.test.state.workers().for_each(|worker| self.view.set_connected(worker.id, true));
    }

    fn apply(&mut self, command: Command) -> Reply {
        let applied = self.test.apply(command);
        self.view.learn(self.test.state.delta(&applied.changes));
        applied.reply
    }

    fn set_queue(&mut self, queue: &str, settings: Vec<QueueSetting>) {
        let request = Request { id: format!("set-{queue}"), user: "admin".to_owned() };
        let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings });
        assert_eq!(self.apply(Command::ChangeQueue { request, change }), Reply::Done);
    }

    fn submit(&mut self, job: &TestJob) -> JobId {
        let request = self.test.request();
        match self.apply(Command::Submit { request, spec: job.bytes(), parts: 0, forecast_micro_usd: None }) {
            Reply::Submitted { job, .. } => job,
            other => panic!("{other:?}"),
        }
    }

    /// Reports this for all live attempts that `is_due` names.
    fn report(&mut self, is_due: fn(&Attempt) -> bool, kind: &ReportKind) {
        let due: Vec<Attempt> = self.test.state.live().filter(|attempt| is_due(attempt)).cloned().collect();
        for attempt in due {
            let report = Report { token: attempt.token, rank: 0, at: attempt.at, kind: kind.clone() };
            let applied = self.test.report(attempt.first_worker().0, report);
            self.view.learn(self.test.state.delta(&applied.changes));
        }
    }

    /// Applies a plan, and starts its tasks. Returns the number of its preemptions.
    fn cycle(&mut self) -> usize {
        let now = Tick(self.test.tick);
        self.view.wake(now);
        let planned = plan(&mut self.view, now, &Policy::default());
        if !planned.placements.is_empty() {
            self.apply(Command::ApplyPlan { placements: planned.placements });
            self.report(|attempt| attempt.started.is_none(), &ReportKind::Running);
        }
        let count = planned.preemptions.len();
        for Preemption { at, tokens } in planned.preemptions {
            self.apply(Command::Preempt { at, tokens });
        }
        count
    }

    fn stop_victims(&mut self) {
        let ended = ReportKind::Ended { outcome: Outcome::Signal(15), artifacts: Vec::new(), ran_ms: 5 };
        self.report(|attempt| attempt.stop.is_some(), &ended);
    }

    /// The minimum run time passes, victims stop, and others start. Returns the number of preemptions.
    fn round(&mut self) -> usize {
        self.test.tick += 60_000;
        let count = self.cycle() + self.cycle();
        self.stop_victims();
        count + self.cycle()
    }

    fn runs(&self, job: JobId) -> bool {
        self.test.state.live().any(|attempt| attempt.at.job == job && attempt.stop.is_none())
    }
}

fn task(queue: &str, priority: u8) -> TestJob {
    TestJob::new().task(&[]).cpus(1_000).queue(queue).priority(priority)
}

fn quota(model: &str, gpus: u64) -> QueueSetting {
    QueueSetting::Nominal(Counted::Model(model.to_owned()), Some(gpus * 1_000))
}

#[test]
fn preemptor_starts_although_its_queue_comes_after_that_of_the_victim() {
    for has_new_leader in [false, true] {
        let mut cluster = Cluster::new(&[(4, "H100-80GB"), (4, "A100-80GB"), (0, "")]);
        cluster.set_queue("p", vec![quota("H100", 2), quota("A100", 2)]);
        cluster.submit(&task("l", 90).cpus(8_000).array(3, None));
        cluster.cycle();
        // The first task of the queue is not owed anything.
        cluster.submit(&task("p", 10));
        let owed = cluster.submit(&task("p", 10).one_gpu_of("H100"));
        cluster.test.tick += 60_000;
        assert_eq!(cluster.cycle(), 1);
        if has_new_leader {
            cluster.change_leader();
        }
        assert_eq!(cluster.cycle() + cluster.cycle(), 0, "the victim is stopping");
        cluster.stop_victims();
        assert_eq!(cluster.cycle() + cluster.cycle(), 0);
        assert!(cluster.runs(owed), "new leader: {has_new_leader}");
        assert!(cluster.view.preemptors.is_empty());
    }
}

#[test]
fn preemptions_among_jobs_without_an_end_come_to_an_end() {
    let mut chance = 11_u64;
    let mut below = |n: u64| {
        chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (chance >> 33) % n
    };
    let queues = ["a", "b", "c", "d", "x", "y"];
    let mut preemptions = 0;
    for case in 0..60 {
        let mut cluster = Cluster::new(&[(2, "H100-80GB"), (2, "H100-80GB")]);
        for parent in &queues[4..] {
            cluster.set_queue(parent, vec![QueueSetting::Weight(2)]);
        }
        for queue in &queues[..4] {
            let mut settings = vec![QueueSetting::Weight(1 + below(3) as u32)];
            let parent = queues.get(4 + below(3) as usize);
            settings.extend(parent.map(|parent| QueueSetting::Parent((*parent).to_owned())));
            let gpus = below(3);
            settings.extend((gpus > 0).then(|| quota("H100", gpus)));
            cluster.set_queue(queue, settings);
        }
        for _ in 0..12 {
            let job = task(queues[below(6) as usize], 10 + below(3) as u8 * 40);
            // A task that fits nowhere stays the first of its queue.
            cluster.submit(&if below(4) == 0 { job.cpus(9_000) } else { job.one_gpu_of("H100") });
            if below(2) == 0 {
                preemptions += cluster.round();
            }
        }
        assert!((0..30).any(|_| cluster.round() + cluster.round() == 0), "case {case}");
    }
    assert!(preemptions > 0);
}
