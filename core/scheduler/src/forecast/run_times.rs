//! Run times of ended attempts, by job name, task and queue, and the parts of their time limits that
//! attempts have used. The newest values stand for the quantiles of the distribution. Nothing is stored:
//! each member learns from the attempts that it sees end.

use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job_spec::JobSpec;
use muster_state::History;
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of tasks. Above it, the half that has not run for the longest time is forgotten.
const TASKS_MAX: usize = 2_048;
/// Number of values that are kept for one task, and for the whole cluster.
const OF_TASK_MAX: usize = 32;
const OF_CLUSTER_MAX: usize = 128;
/// Number of run times from which a task without a limit has an expected end.
const RUNS_MIN: usize = 3;
/// Number of used parts of limits from which they are trusted.
const PARTS_MIN: usize = 8;
/// Number of used parts of limits in the cluster from which no estimate assumes the whole limit.
const CLUSTER_PARTS_MANY: usize = 32;
/// A whole time limit.
const WHOLE: u64 = 1_000;

#[derive(Debug, Clone, Default)]
struct Task {
    /// Run times, ms.
    runs: VecDeque<u64>,
    /// Used parts of the time limit, in units of [`WHOLE`].
    parts: VecDeque<u64>,
    /// The value of [`RunTimes::learnt`] at its last end.
    last: u64,
}

/// What is known about run times.
#[derive(Debug, Clone, Default)]
pub struct RunTimes {
    tasks: BTreeMap<u64, Task>,
    /// Used parts of the time limits of all tasks.
    parts: VecDeque<u64>,
    /// Number of learnt attempts.
    learnt: u64,
}

impl RunTimes {
    /// Learns from an ended attempt of this job. One that was evicted, lost or resumed has not run for the
    /// whole time of its task, so it does not count.
    pub fn learn(&mut self, spec: &JobSpec, ended: &History) {
        let Some(task) = spec.task(ended.at.task) else { return };
        let limit = spec.common(task).timeout_ms;
        let is_success = ended.cause == Cause::Exit(0);
        let counts = is_success || (limit.is_some() && ended.cause.is_charged());
        if !counts || ended.resumed.is_some() {
            return;
        }
        let ms = ended.ended.tick.since(ended.started.unwrap_or(ended.placed).tick);
        self.learnt += 1;
        let known = self.tasks.entry(key(spec, &task.name)).or_default();
        known.last = self.learnt;
        if is_success {
            keep(&mut known.runs, ms, OF_TASK_MAX);
        }
        if let Some(limit) = limit {
            let part = (ms.saturating_mul(WHOLE) / limit.max(1)).min(WHOLE);
            keep(&mut known.parts, part, OF_TASK_MAX);
            keep(&mut self.parts, part, OF_CLUSTER_MAX);
        }
        if self.tasks.len() > TASKS_MAX {
            let mut ages: Vec<u64> = self.tasks.values().map(|task| task.last).collect();
            let middle = *ages.select_nth_unstable(TASKS_MAX / 2).1;
            self.tasks.retain(|_, task| task.last > middle);
        }
    }

    /// The time limit of a task with its grace period, ms. `None` without a limit, or if enough attempts show
    /// which part of it is used.
    pub(super) fn untested_limit(&self, spec: &JobSpec, no: TaskNo) -> Option<u64> {
        let task = spec.task(no)?;
        let common = spec.common(task);
        let own = self.tasks.get(&key(spec, &task.name)).map_or(0, |known| known.parts.len());
        let is_tested = own >= PARTS_MIN || self.parts.len() >= CLUSTER_PARTS_MANY;
        common.longest_ms().filter(|_| !is_tested && !common.process.has_no_end)
    }

    /// A possible whole run time of an attempt that has run for `ran_ms`, ms. The random number `chance`
    /// selects the quantile. `None` if the end of the attempt is unknown.
    pub(super) fn draw(&self, spec: &JobSpec, no: TaskNo, ran_ms: u64, chance: u64) -> Option<u64> {
        let task = spec.task(no)?;
        let common = spec.common(task);
        if common.process.has_no_end {
            return None;
        }
        let known = self.tasks.get(&key(spec, &task.name));
        let Some(limit) = common.timeout_ms else {
            let runs = known.map(|known| &known.runs).filter(|runs| runs.len() >= RUNS_MIN);
            let expected = common.deadline.as_ref().map(|deadline| deadline.work_ms);
            let learnt = runs.and_then(|runs| longer(runs.iter().copied(), ran_ms, chance));
            return learnt.or(expected.filter(|ms| *ms > ran_ms));
        };
        let own = known.map(|known| &known.parts);
        let parts = own.into_iter().chain([&self.parts]).find(|parts| parts.len() >= PARTS_MIN);
        let learnt = parts.and_then(|parts| {
            longer(parts.iter().map(|part| limit.saturating_mul(*part) / WHOLE), ran_ms, chance)
        });
        // Without comparable attempts, each end until the limit is equally likely.
        let least = ran_ms.max(limit / 10);
        Some(learnt.unwrap_or_else(|| least + chance % limit.saturating_sub(least).max(1)))
    }
}

/// One of the run times of at least `ran_ms`.
fn longer(runs: impl Iterator<Item = u64> + Clone, ran_ms: u64, chance: u64) -> Option<u64> {
    let mut longer = runs.filter(move |ms| *ms >= ran_ms);
    let position = chance.checked_rem(longer.clone().count() as u64)?;
    longer.nth(position as usize)
}

fn keep(values: &mut VecDeque<u64>, value: u64, max: usize) {
    if values.len() >= max {
        values.pop_front();
    }
    values.push_back(value);
}

/// The FNV-1a hash of the three names, so that a lookup allocates nothing.
fn key(spec: &JobSpec, task: &str) -> u64 {
    let names = [spec.name.as_str(), task, spec.queue.as_str()];
    let bytes = names.into_iter().flat_map(|name| name.bytes().chain([0]));
    bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::Token;
    use muster_model::time::{Stamp, Tick};
    use muster_state::test_state::{TestJob, at};

    fn spec(job: &TestJob) -> JobSpec {
        job.bytes().decode().expect("a job")
    }

    fn ended(ms: u64, cause: Cause) -> History {
        History {
            at: at(1, 0, 0),
            number: 1,
            token: Token(1),
            seats: Vec::new(),
            cause,
            placed: Stamp::default(),
            started: None,
            ended: Stamp { tick: Tick(ms), ..Stamp::default() },
            retried: false,
            resumed: None,
            committed: None,
            asked: None,
            failed_rank: None,
            remnants: Vec::new(),
            saved_at: None,
            paths: Vec::new(),
            timesheet: None,
            worker_names: Vec::new(),
            verdicts: Default::default(),
        }
    }

    #[test]
    fn run_times_are_learnt_for_one_name_and_queue() {
        let (job, mut times) = (spec(&TestJob::new().task(&[])), RunTimes::default());
        for (ms, cause) in [(100, Cause::Exit(0)), (200, Cause::Exit(0)), (5, Cause::Lost)] {
            times.learn(&job, &ended(ms, cause));
        }
        assert_eq!(times.draw(&job, TaskNo(0), 0, 0), None, "two runs are too few");
        times.learn(&job, &ended(300, Cause::Exit(0)));
        let drawn = |ran_ms| [0, 1, 2].map(|chance| times.draw(&job, TaskNo(0), ran_ms, chance));
        assert_eq!(drawn(0), [Some(100), Some(200), Some(300)]);
        assert_eq!(drawn(250), [Some(300); 3]);
        assert_eq!(drawn(301), [None; 3], "it runs for longer than ever before");
        assert_eq!(times.draw(&spec(&TestJob::new().task(&[]).queue("lab")), TaskNo(0), 0, 0), None);
    }

    #[test]
    fn run_times_have_the_used_part_of_limits_and_bounded_memory() {
        let mut times = RunTimes::default();
        for number in 0..=TASKS_MAX {
            let job = spec(&TestJob::new().task(&[]).timeout(1_000).named(&format!("j{number}")));
            times.learn(&job, &ended(250, Cause::Exit(0)));
        }
        assert_eq!((times.tasks.len(), times.parts.len()), (TASKS_MAX / 2, OF_CLUSTER_MAX));
        let other = spec(&TestJob::new().task(&[]).timeout(8_000));
        assert_eq!(times.draw(&other, TaskNo(0), 0, 7), Some(2_000));
        assert_eq!(times.draw(&other, TaskNo(0), 3_000, 7), Some(3_007), "before its limit");
    }
}
