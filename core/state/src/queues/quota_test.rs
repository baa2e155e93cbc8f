//! Property test: quotas hold after every log entry, whatever a leader or a user proposes.

use crate::test_state::{TestJob, TestState, at, whole};
use muster_model::command::{Command, Placement};
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::jobs::placement::Seat;
use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};
use muster_model::reply::Reply;

/// The first queue is above the others.
const QUEUES: [&str; 3] = ["lab", "a", "b"];
const JOBS: u64 = 6;

/// Seeded random numbers.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// Whether the state accepts these settings.
fn set(test: &mut TestState, queue: &str, settings: Vec<QueueSetting>) -> bool {
    let (request, change) =
        (test.request(), Box::new(QueueChange::Set { queue: queue.to_owned(), settings }));
    test.apply(Command::ChangeQueue { request, change }).reply == Reply::Done
}

/// The CPUs that each queue uses with those below it, counted from the attempts. Each seat has one.
fn used(test: &TestState) -> [u64; 3] {
    QUEUES.map(|queue| {
        let live = test.state.live().filter(|attempt| {
            queue == "lab" || test.state.job(attempt.at.job).is_some_and(|job| job.spec.queue == queue)
        });
        live.map(|attempt| attempt.seats.len() as u64).sum::<u64>()
    })
}

/// Applies random commands. Returns after how many of them a queue was at its limit.
fn run(seed: u64) -> usize {
    let mut dice = Dice(seed);
    let mut test = TestState::with_worker(0);
    test.register("w2", 0, "a", &[]);
    assert!(set(&mut test, "lab", Vec::new()));
    for queue in ["a", "b"] {
        assert!(set(&mut test, queue, vec![QueueSetting::Parent("lab".to_owned())]));
    }
    // Even jobs are gangs of two workers.
    for job in 1..=JOBS {
        let array = TestJob::new().task(&[]).array(4, None).queue(QUEUES[dice.below(3) as usize]);
        test.submit(&if job.is_multiple_of(2) { array.workers(2, 2) } else { array });
    }
    let (mut limits, mut full) = ([u64::MAX; 3], 0);
    for step in 0..60 {
        let queue = dice.below(3) as usize;
        match dice.below(6) {
            0 | 1 => {
                let limit = 1 + dice.below(6);
                if set(
                    &mut test,
                    QUEUES[queue],
                    vec![QueueSetting::Borrow(Counted::Cpus, Some(limit * 1_000))],
                ) {
                    limits[queue] = limit;
                }
            }
            2 => {
                let update = JobUpdate { queue: Some(QUEUES[queue].to_owned()), ..JobUpdate::default() };
                let (request, target) = (test.request(), whole(1 + dice.below(JOBS)));
                test.apply(Command::ChangeJob {
                    request,
                    target,
                    change: Box::new(JobChange::Update(update)),
                });
            }
            3 => {
                let oldest = test.state.live().next().cloned();
                if let Some(attempt) = oldest {
                    for (rank, seat) in (0..).zip(&attempt.seats) {
                        test.end_rank(seat.worker.0, attempt.token.0, rank, attempt.at, Outcome::Exit(0));
                    }
                }
            }
            // A plan that ignores all quotas, as that of an outdated leader may.
            _ => {
                let place = |_| {
                    let job = dice.below(JOBS) + 1;
                    let (workers, port) = if job.is_multiple_of(2) { (2, 20_000 + step) } else { (1, 0) };
                    let seats = (1..=workers).map(|worker| Seat::whole(WorkerId(worker), &[])).collect();
                    Placement { at: at(job, 0, dice.below(4) as u32), seats, port }
                };
                test.apply(Command::ApplyPlan { placements: (0..3_u8).map(place).collect() });
            }
        }
        let in_use = used(&test);
        let mut pairs = in_use.into_iter().zip(limits);
        assert!(pairs.clone().all(|(n, limit)| n <= limit), "seed {seed}: {in_use:?} of {limits:?}");
        full += usize::from(pairs.any(|(n, limit)| n == limit));
    }
    full
}

#[test]
fn quota_holds_at_every_log_index() {
    let full: usize = (0..40).map(run).sum();
    assert!(full > 100, "the limits were reached only {full} times");
}
