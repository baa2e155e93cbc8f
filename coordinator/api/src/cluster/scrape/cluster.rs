//! What the replicated state contains: jobs, tasks, workers, GPUs, waits and cost. These values are the
//! same on every member that is up to date.

use super::{OTHER, POOLS_MAX, QUEUES_MAX, bounded};
use muster_metrics::{Exposition, Kind};
use muster_model::cost::accounting::Class;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::AttemptState;
use muster_model::jobs::job::{Counts, JobState};
use muster_model::workers::breaker::BreakerKey;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::State;
use muster_state::cost::report::Counters as Books;
use std::collections::BTreeMap;

/// Users choose the servers, so further ones share a label.
const SERVERS_MAX: usize = 20;
/// All of them exist from the start, so that a query does not lack one.
const JOB_STATES: [JobState; 6] = [
    JobState::Pending,
    JobState::Running,
    JobState::Held,
    JobState::Succeeded,
    JobState::Failed,
    JobState::Cancelled,
];

/// The workers of one pool that have a repair.
#[derive(Default)]
struct RepairCounts {
    open: u64,
    failed: u64,
}

/// Values that are read from the state under its lock.
pub struct Seen {
    pub queues: BTreeMap<String, Counts>,
    workers: BTreeMap<(String, &'static str), u64>,
    jobs: BTreeMap<&'static str, u64>,
    leases: u64,
    stalled: u64,
    stragglers: u64,
    pools: BTreeMap<String, RepairCounts>,
    /// The number of indices that wait for each server.
    servers: BTreeMap<String, u64>,
    pub names: BTreeMap<WorkerId, String>,
    books: Books,
    /// When the last backup was written, ms since 1970.
    last_backup: Option<i64>,
}

/// The state of a worker. One that is ready may get no tasks all the same, and a drained one that
/// was switched off is not lost.
fn worker_state(state: &State, worker: &Worker) -> &'static str {
    let breaker = state.breakers().get(&BreakerKey::Worker(worker.id));
    match worker.state {
        WorkerState::Ready if worker.disk_full => "disk_full",
        WorkerState::Ready if worker.shim_hangs => "shim_hangs",
        WorkerState::Ready if breaker.is_some_and(|breaker| breaker.open_until.is_some()) => "paused",
        WorkerState::Lost if state.is_off(worker) => "off",
        state => state.as_str(),
    }
}

/// Reads the values of one scrape.
pub fn seen(state: &State) -> Seen {
    let mut queues: BTreeMap<String, Counts> = BTreeMap::from([("default".to_owned(), Counts::default())]);
    let mut jobs: BTreeMap<&'static str, u64> = JOB_STATES.map(|state| (state.as_str(), 0)).into();
    for job in state.jobs() {
        *jobs.entry(job.state().as_str()).or_default() += 1;
        let queue = bounded(&queues, &job.spec.queue, QUEUES_MAX).to_owned();
        queues.entry(queue).or_default().add(&job.counts());
    }
    let (mut leases, mut stalled, mut stragglers) = (0, 0, 0);
    for attempt in state.live() {
        leases += attempt.seats.len() as u64;
        stalled += u64::from(attempt.verdicts.is_stalled());
        stragglers += u64::from(attempt.verdicts.straggler.is_some());
        let Some(job) = state.job(attempt.at.job) else { continue };
        let queue = if queues.contains_key(&job.spec.queue) { &job.spec.queue } else { OTHER };
        let Some(counts) = queues.get_mut(queue) else { continue };
        // The core counts starting and stopping attempts as running.
        let part = match attempt.state {
            AttemptState::Starting => &mut counts.starting,
            AttemptState::Stopping => &mut counts.stopping,
            AttemptState::Running | AttemptState::Storing => continue,
        };
        *part += 1;
        counts.running = counts.running.saturating_sub(1);
    }
    let mut pools: BTreeMap<String, RepairCounts> = BTreeMap::new();
    let mut workers: BTreeMap<(String, &'static str), u64> = BTreeMap::new();
    for worker in state.workers() {
        let pool = bounded(&pools, &worker.spec.pool, POOLS_MAX).to_owned();
        let repairs = pools.entry(pool.clone()).or_default();
        repairs.open += u64::from(worker.repair().is_some() && !worker.needs_repair());
        // An operator's drain acknowledges the alert.
        repairs.failed += u64::from(worker.needs_repair() && !worker.has_foreign_drain());
        *workers.entry((pool, worker_state(state, worker))).or_default() += 1;
    }
    let mut servers: BTreeMap<String, u64> = BTreeMap::new();
    for (server, count) in state.awaited_servers() {
        let server = bounded(&servers, server, SERVERS_MAX).to_owned();
        *servers.entry(server).or_default() += count;
    }
    Seen {
        servers,
        queues,
        workers,
        jobs,
        leases,
        stalled,
        stragglers,
        pools,
        names: state.workers().map(|worker| (worker.id, worker.spec.name.clone())).collect(),
        books: state.counters(),
        last_backup: state.last_backup().map(|wall| wall.0),
    }
}

fn states(counts: &Counts) -> [(&'static str, u64); 10] {
    [
        ("waiting", counts.waiting),
        ("ready", counts.ready),
        ("held", counts.held),
        ("starting", counts.starting),
        ("running", counts.running),
        ("stopping", counts.stopping),
        ("succeeded", counts.succeeded),
        ("failed", counts.failed),
        ("skipped", counts.skipped),
        ("cancelled", counts.cancelled),
    ]
}

/// Writes the values that were read from the state.
pub fn write_state(all: &mut Exposition, seen: &Seen) {
    let mut tasks =
        all.family(Kind::Gauge, "muster_tasks", "Task indices of stored jobs, by state and queue.");
    for (queue, counts) in &seen.queues {
        for (state, count) in states(counts) {
            tasks.count(&[("state", state), ("queue", queue)], count);
        }
    }
    let mut jobs = all.family(Kind::Gauge, "muster_jobs", "Stored jobs, by state.");
    for (state, count) in &seen.jobs {
        jobs.count(&[("state", state)], *count);
    }
    all.family(Kind::Gauge, "muster_leases", "Granted leases. A gang has one for each rank.")
        .count(&[], seen.leases);
    all.family(Kind::Gauge, "muster_attempts_stalled", "Live attempts that make no progress.")
        .count(&[], seen.stalled);
    all.family(Kind::Gauge, "muster_stragglers", "Ranks that are slower than the rest of their gang.")
        .count(&[], seen.stragglers);
    let help = "Task indices that wait for a server with a passing fault.";
    let mut waiting = all.family(Kind::Gauge, "muster_tasks_waiting_for_server", help);
    for (server, count) in &seen.servers {
        waiting.count(&[("server", server)], *count);
    }
    let mut workers = all.family(Kind::Gauge, "muster_workers", "Workers by state and pool.");
    for ((pool, state), count) in &seen.workers {
        workers.count(&[("state", state), ("pool", pool)], *count);
    }
    let help = "Workers whose repair waits or is under way.";
    let mut open = all.family(Kind::Gauge, "muster_workers_repairing", help);
    for (pool, repairs) in &seen.pools {
        open.count(&[("pool", pool)], repairs.open);
    }
    let help = "Workers whose repair has failed, until an operator drains them.";
    let mut failed = all.family(Kind::Gauge, "muster_workers_needing_repair", help);
    for (pool, repairs) in &seen.pools {
        failed.count(&[("pool", pool)], repairs.failed);
    }
    if let Some(ms) = seen.last_backup {
        let help = "Time of the last backup that was written and checked, in seconds since 1970.";
        all.family(Kind::Gauge, "muster_last_backup_timestamp_seconds", help)
            .sample(&[], ms as f64 / 1_000.0);
    }
    write_books(all, &seen.books);
}

/// Writes how the GPUs are used now. `parts`: thousandths of GPUs by class.
pub fn write_gpu_use(all: &mut Exposition, parts: &[u64; 8]) {
    let help = "GPUs of the workers that are not lost, by their use at this moment.";
    let mut gpus = all.family(Kind::Gauge, "muster_gpus", help);
    // No GPU is in the class `lost`: it is for work that turned out to be in vain.
    for class in Class::ALL.into_iter().filter(|class| *class != Class::Lost) {
        gpus.sample(&[("state", class.as_str())], parts[class as usize] as f64 / 1_000.0);
    }
}

/// Writes the longest wait of each queue, in ms. Queues without a waiting task have 0.
pub fn write_waits(all: &mut Exposition, queues: &BTreeMap<String, Counts>, waits: &BTreeMap<String, u64>) {
    let mut longest: BTreeMap<&str, u64> = queues.keys().map(|queue| (queue.as_str(), 0)).collect();
    for (queue, ms) in waits {
        let known =
            longest.entry(if queues.contains_key(queue) { queue.as_str() } else { OTHER }).or_default();
        *known = (*known).max(*ms);
    }
    let help = "Longest time for which a task of a queue has been ready and waits for resources.";
    let mut family = all.family(Kind::Gauge, "muster_queue_wait_seconds", help);
    for (queue, ms) in longest {
        family.sample(&[("queue", queue)], ms as f64 / 1_000.0);
    }
}

/// Writes the totals of the ledger. They are the same on every member.
fn write_books(all: &mut Exposition, books: &Books) {
    let mut time = all.family(Kind::Counter, "muster_gpu_seconds_total", "GPU-seconds, by use of the GPU.");
    for class in Class::ALL {
        time.sample(&[("state", class.as_str())], books.classes.of(class).gpu_seconds());
    }
    let lost = books.classes.of(Class::Lost).gpu_seconds();
    all.family(
        Kind::Counter,
        "muster_lost_work_gpu_seconds_total",
        "GPU-seconds of lost work, which no checkpoint contains.",
    )
    .sample(&[], lost);
    let mut queues: BTreeMap<String, f64> = BTreeMap::new();
    for (queue, amount) in &books.queues {
        *queues.entry(bounded(&queues, queue, QUEUES_MAX).to_owned()).or_default() += amount.usd();
    }
    let mut cost = all.family(Kind::Counter, "muster_cost_usd_total", "Cost of the jobs of a queue in USD.");
    for (queue, usd) in &queues {
        cost.sample(&[("queue", queue)], *usd);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_metrics::Format;
    use muster_model::command::{Command, Request};
    use muster_model::time::Stamp;
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    #[test]
    fn queue_wait_metric_has_every_queue() {
        let mut all = Exposition::new(Format::Prometheus);
        let queues = ["a", "b"].map(|queue| (queue.to_owned(), Counts::default()));
        let waits = [("a", 1_500), ("x", 7_000), ("y", 3_000)].map(|(queue, ms)| (queue.to_owned(), ms));
        write_waits(&mut all, &BTreeMap::from(queues), &BTreeMap::from(waits));
        let text = all.finish();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [("(other)", "7"), ("a", "1.5"), ("b", "0")];
        let expected =
            expected.map(|(queue, value)| format!("muster_queue_wait_seconds{{queue=\"{queue}\"}} {value}"));
        assert_eq!(samples, expected);
    }

    #[test]
    fn worker_metrics_have_a_state_of_their_own_for_workers_that_get_no_tasks() {
        let mut state = State::new();
        let incarnation = Incarnation("a".to_owned());
        let register = |name: &str| Command::Register {
            spec: Box::new(WorkerSpec { name: name.into(), pool: "p".into(), ..WorkerSpec::default() }),
            incarnation: incarnation.clone(),
            held: Vec::new(),
        };
        let lose = |id| Command::LoseWorker { worker: WorkerId(id), incarnation: incarnation.clone() };
        let request = Request { id: "r".to_owned(), user: "ann".to_owned() };
        let commands = [
            register("w1"),
            register("w2"),
            register("w3"),
            register("w4"),
            register("w5"),
            Command::Drain { request, worker: WorkerId(4), deadline_ms: None, reason: String::new() },
            lose(4),
            lose(5),
            Command::SetWorkerDisk { worker: WorkerId(2), incarnation: incarnation.clone(), full: true },
            Command::SetWorkerShim { worker: WorkerId(3), incarnation: incarnation.clone(), hangs: true },
        ];
        for (index, command) in (1..).zip(&commands) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        let seen = seen(&state);
        let count = |state| seen.workers.get(&("p".to_owned(), state)).copied();
        let counts = ["ready", "disk_full", "shim_hangs", "off", "lost", "paused"].map(count);
        assert_eq!(counts, [Some(1), Some(1), Some(1), Some(1), Some(1), None]);
        assert_eq!((seen.jobs.len(), seen.jobs["running"]), (6, 0));
    }
}
