//! Tests of the order of queues: whole clusters that are always full.

use crate::{Policy, View, plan};
use muster_model::command::{Command, Report, ReportKind, Request};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::queues::PastUse;
use muster_model::queues::queue::{HALF_LIFE_MS, QueueChange, QueueSetting};
use muster_model::time::Tick;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::{TestJob, TestState};
use std::collections::BTreeSet;

/// A cluster whose queues always have waiting tasks, each with one CPU.
struct Busy {
    test: TestState,
    view: View,
    /// Running attempts by their end.
    running: BTreeSet<(u64, Token, IndexRef, WorkerId, usize)>,
    /// Used CPU time of each queue, ms.
    used: Vec<u64>,
    chance: u64,
}

impl Busy {
    /// Queues with these weights and past uses. `workers` have 8 CPUs each.
    fn new(workers: u64, queues: &[(u32, u128)]) -> Self {
        let mut test = TestState::new();
        for number in 0..workers {
            test.register(&format!("w{number}"), 0, "a", &[]);
        }
        for (number, (weight, cpu)) in queues.iter().enumerate() {
            let queue = format!("q{number}");
            let request = Request { id: queue.clone(), user: "admin".to_owned() };
            let settings = vec![QueueSetting::Weight(*weight)];
            let change = Box::new(QueueChange::Set { queue: queue.clone(), settings });
            test.apply(Command::ChangeQueue { request, change });
            test.submit(&TestJob::new().task(&[]).array(1_000_000, None).queue(&queue));
            test.set_past_use(&queue, PastUse { cpu: *cpu, ..PastUse::default() });
        }
        let mut view = View::default();
        view.learn(test.state.full_delta());
        test.state.workers().for_each(|w| view.set_connected(w.id, true));
        let used = vec![0; queues.len()];
        Self { test, view, running: BTreeSet::new(), used, chance: 1 }
    }

    fn below(&mut self, n: u64) -> u64 {
        self.chance =
            self.chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.chance >> 33) % n
    }

    fn apply(&mut self, command: &Command) -> Vec<Event> {
        let applied = self.test.apply_unchecked(command);
        self.view.learn(self.test.state.delta(&applied.changes));
        applied.events
    }

    /// Places what fits, and lets time pass until the next task ends.
    fn step(&mut self, longest_ms: u64) {
        let plan = plan(&mut self.view, Tick(self.test.tick), &Policy::default());
        self.view.take(&plan.placements);
        for event in self.apply(&Command::ApplyPlan { placements: plan.placements }) {
            let Event::AttemptPlaced { at, token, worker, .. } = event else { continue };
            let end = self.test.tick + 1 + self.below(longest_ms);
            self.running.insert((end, token, at, worker, at.job.0 as usize - 1));
        }
        let (end, token, at, worker, _) = self.running.first().copied().expect("the cluster is busy");
        let ms = end - self.test.tick;
        for (.., queue) in &self.running {
            self.used[*queue] += ms;
        }
        self.test.tick = end;
        self.running.pop_first();
        let kind = ReportKind::Ended {
            outcome: Outcome::Exit(0),
            artifacts: Vec::new(),
            ran_ms: ms,
            remnants: Vec::new(),
        };
        let reports = vec![Report { token, rank: 0, at, kind }];
        self.apply(&Command::Reports { worker, incarnation: Incarnation("a".to_owned()), reports });
    }

    /// The part of each queue of the CPU time, in per mille.
    fn parts(&self) -> Vec<u64> {
        let all: u64 = self.used.iter().sum();
        self.used.iter().map(|used| used * 1_000 / all).collect()
    }
}

#[test]
fn fair_share_follows_the_weights_of_a_busy_cluster() {
    // 16 CPUs cannot be divided by 7.
    let mut busy = Busy::new(2, &[(1, 0), (2, 0), (4, 0)]);
    while busy.test.tick < 1_200_000 {
        busy.step(20_000);
    }
    for (part, expected) in busy.parts().into_iter().zip([143_u64, 286, 571]) {
        assert!(part.abs_diff(expected) <= 20, "{:?}", busy.parts());
    }
}

#[test]
fn fair_share_starves_no_queue_because_of_its_past() {
    // Queue 0 has used the whole cluster for a long time, and queue 1 nothing.
    let week = 16_000 * u128::from(HALF_LIFE_MS);
    let mut busy = Busy::new(2, &[(1, week), (1, 0)]);
    while busy.test.tick < 600_000 {
        busy.step(20_000);
    }
    let part = busy.parts()[0];
    assert!((200..300).contains(&part), "half of its half: {part}");
}

#[test]
fn queues_take_turns_by_priority_then_share_then_age() {
    let mut test = TestState::with_worker(0);
    for (queue, priority) in [("a", 50), ("a", 50), ("b", 50), ("a", 90)] {
        test.submit(&TestJob::new().task(&[]).queue(queue).priority(priority));
    }
    let mut view = View::default();
    view.learn(test.state.full_delta());
    view.set_connected(WorkerId(1), true);
    let plan = plan(&mut view, Tick(0), &Policy::default());
    let jobs: Vec<u64> = plan.placements.iter().map(|placement| placement.at.job.0).collect();
    assert_eq!(jobs, [4, 3, 1, 2]);
}
