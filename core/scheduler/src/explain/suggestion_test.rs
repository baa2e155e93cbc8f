//! Property test: the smallest change is true. A job starts when its user follows the suggestion.

use crate::{Policy, View, explain, plan};
use muster_model::command::Command;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::retry::mix;
use muster_model::time::Tick;
use muster_state::test_state::{TestJob, TestState, at, whole};
use std::collections::BTreeSet;

/// Applies the next plan. Returns whether it starts this job.
fn starts(test: &mut TestState, job: u64) -> bool {
    let mut view = View::default();
    view.learn(test.state.full_delta());
    test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    let placements = plan(&mut view, Tick(0), &Policy::default()).placements;
    test.apply(Command::ApplyPlan { placements });
    test.state.attempt_of(at(job, 0, 0)).is_some()
}

fn cancel(test: &mut TestState, job: u64) {
    let request = test.request();
    test.apply(Command::Cancel { request, target: whole(job) });
}

fn job(gpus: u32, cpus: u64, constraint: Option<&str>) -> TestJob {
    let job = TestJob::new().task(&[]).gpus(gpus).cpus(cpus * 1_000);
    match constraint {
        Some(text) => job.constraint(text),
        None => job,
    }
}

#[test]
fn smallest_change_starts_the_job() {
    let mut kinds = BTreeSet::new();
    for seed in 0..300 {
        let mut chance: u64 = seed;
        let mut below = |bound: u64| {
            chance = mix(chance);
            chance % bound
        };
        // 1. Two workers with some load, of which one may be draining.
        let mut test = TestState::with_worker(4);
        test.register("w2", 4, "a", &[]);
        for _ in 0..below(7) {
            let other = test.submit(&job(1 + below(4) as u32, 1 + below(7), None));
            if !starts(&mut test, other) {
                cancel(&mut test, other);
            }
        }
        if below(3) == 0 {
            let request = test.request();
            test.apply(Command::Drain {
                request,
                worker: WorkerId(2),
                deadline_ms: None,
                reason: String::new(),
            });
        }
        let (gpus, cpus) = (1 + below(4) as u32, 1 + below(8));
        let constraint = (below(4) == 0).then_some("worker.name == 'w1'");
        let mut id = test.submit(&job(gpus, cpus, constraint));
        if starts(&mut test, id) {
            continue;
        }
        let waiting = test.state.job(JobId(id)).expect("there");
        let Some(change) = explain(&test.state, waiting, TaskNo(0), None, Tick(0)).smallest_change else {
            continue;
        };
        // 2. Do what the text says.
        let words: Vec<&str> = change.split([' ', ':', '.']).collect();
        let (kind, changed) = match words[..] {
            ["ask", "for", "at", "most", count, "GPU" | "GPUs", ..] => {
                ("gpus", Some(job(count.parse().expect("a number"), cpus, constraint)))
            }
            ["ask", "for", "at", "most", count, "CPU" | "CPUs", ..] => {
                ("cpus", Some(job(gpus, count.parse().expect("a number"), constraint)))
            }
            ["remove", "the", "constraint", ..] => ("constraint", Some(job(gpus, cpus, None))),
            ["muster", "worker", "undrain", "w2"] => {
                let request = test.request();
                test.apply(Command::Undrain { request, worker: WorkerId(2) });
                ("undrain", None)
            }
            ["wait", "for", holder, ..] => {
                let index = at(holder.parse().expect("a job"), 0, 0);
                let attempt = test.state.attempt_of(index).expect("live");
                let (worker, token) = (attempt.first_worker().0, attempt.token.0);
                test.end_rank(worker, token, 0, index, Outcome::Exit(0));
                ("wait", None)
            }
            _ => panic!("seed {seed}: unknown change: {change}"),
        };
        if let Some(changed) = changed {
            cancel(&mut test, id);
            id = test.submit(&changed);
        }
        assert!(starts(&mut test, id), "seed {seed}: the job does not start after: {change}");
        kinds.insert(kind);
    }
    assert_eq!(kinds, BTreeSet::from(["constraint", "cpus", "gpus", "undrain", "wait"]));
}
