//! The past of a cluster as input for another scheduling policy: its workers, its queues, and the work
//! that ran. Commands and environment variables are not part of it. Out of scope: the replay itself.

use super::Span;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::{Cause, StopReason};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::queues::queue::{ALL_QUEUES, QueueSetting};
use muster_model::sort::Order;
use muster_model::time::Wall;
use muster_model::workers::worker::WorkerSpec;
use muster_state::{Job, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Output of `muster cluster restore --print-history`. Only `muster-bench` of the same version reads it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Recording {
    pub workers: Vec<WorkerSpec>,
    /// Settings by queue, parents first.
    #[serde(with = "as_stored")]
    pub queues: Vec<(String, Vec<QueueSetting>)>,
    pub runs: Vec<Run>,
    /// Indices without any attempt. Their run time is unknown.
    pub never_placed: u64,
    /// Jobs that the cluster had deleted.
    pub deleted_jobs: u64,
}

/// A value as its stored bytes. Serde knows only the variants of the first format, and refuses all later ones.
mod as_stored {
    use muster_format::{Decode, Encode, Reader, Writer};
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(value: &impl Encode, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&Writer::append(Vec::new(), value))
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: Decode>(from: D) -> Result<T, D::Error> {
        Reader::whole(&Vec::deserialize(from)?).map_err(de::Error::custom)
    }
}

/// One index from the time when it could run to its result. Each rerun is another one. Times are in ms,
/// and GPU times in ms of one GPU.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Run {
    /// Name of its job.
    pub name: String,
    pub queue: String,
    pub user: String,
    pub priority: u8,
    pub common: TaskCommon,
    /// When its parents and the limit of its array allowed it to run.
    pub ready: Wall,
    pub placed: Wall,
    /// Its end, or the time of the recording.
    pub ended: Wall,
    /// Time for which its attempts had resources, without lost work.
    pub work_ms: u64,
    pub held_gpu_ms: u64,
    /// Time of the attempts that were interrupted before they had committed a checkpoint.
    pub lost_gpu_ms: u64,
    /// Attempts that were interrupted after a checkpoint. The time of that is not recorded, so their loss is
    /// unknown.
    pub unknown_losses: u32,
    pub preemptions: u32,
    pub has_saved: bool,
}

impl Recording {
    /// The workers and queues of a state. [`Recording::add`] adds its jobs.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let specs = state.queue_settings().specs();
        let mut names: Vec<&String> = specs.keys().collect();
        names.order_by_key(|name| specs.above(name).count());
        let is_preemptible = QueueSetting::Preemption(Some(specs.is_preemptible(ALL_QUEUES)));
        let mut queues = vec![(ALL_QUEUES.to_owned(), vec![is_preemptible])];
        queues.extend(names.into_iter().map(|name| (name.clone(), specs[name].settings())));
        let kept = state.jobs().count() + state.archived().len();
        Self {
            workers: state.workers().map(|worker| worker.spec.clone()).collect(),
            queues,
            deleted_jobs: state.last_job().0.saturating_sub(kept as u64),
            ..Self::default()
        }
    }

    /// Adds a job with all its attempts. Live ones count until `now`.
    pub fn add(&mut self, job: &Job, mut spans: Vec<Span>, now: Wall) {
        spans.order_by_key(|span| (span.at, span.number));
        let end_of = |span: &Span| span.end.as_ref().map_or(now, |end| end.at);
        // When the indices of each task came to their results.
        let mut results: BTreeMap<TaskNo, Vec<Wall>> = BTreeMap::new();
        for span in spans.iter().filter(|span| span.is_last()) {
            results.entry(span.at.task).or_default().push(end_of(span));
        }
        results.values_mut().for_each(|ends| ends.sort());
        let result_before = |task: TaskNo, time: Wall| {
            let ends = results.get(&task)?;
            ends[..ends.partition_point(|end| *end <= time)].last().copied()
        };
        let mut unplaced = job.spec.index_total();
        for of_task in spans.chunk_by(|a, b| a.at.task == b.at.task) {
            let no = of_task[0].at.task;
            let Some(task) = job.spec.task(no) else { continue };
            let mut indices: Vec<&[Span]> = of_task.chunk_by(|a, b| a.at.index == b.at.index).collect();
            indices.order_by_key(|of_index| of_index[0].placed);
            unplaced = unplaced.saturating_sub(indices.len() as u64);
            let first = indices[0][0].placed;
            let parents = task.needs.iter().filter_map(|need| result_before(need.task, first));
            let opened = parents.fold(job.submitted.wall, Wall::max);
            for (position, of_index) in indices.into_iter().enumerate() {
                // With a limit of n, an index needs the result of the one that is n places before it.
                let before = task.max_running().and_then(|max| position.checked_sub(max as usize));
                let turn = before.and_then(|before| results.get(&no)?.get(before).copied());
                let mut ready = Some(turn.map_or(opened, |turn| turn.max(opened)));
                for attempts in of_index.split_inclusive(Span::is_last) {
                    // The time of a rerun is not recorded, so it has no wait.
                    let placed = attempts[0].placed;
                    let ready = ready.take().map_or(placed, |ready| ready.min(placed));
                    self.runs.push(run(job, ready, attempts, now));
                }
            }
        }
        self.never_placed += unplaced;
    }
}

/// `attempts` is not empty.
fn run(job: &Job, ready: Wall, attempts: &[Span], now: Wall) -> Run {
    let first = &attempts[0];
    let mut common = TaskCommon { env: BTreeMap::new(), ..job.common(first.at.task).clone() };
    // Its run time is only known for the size that it had.
    if let Some(gang) = &mut common.gang {
        (gang.min, gang.max) = (first.seats.len() as u32, first.seats.len() as u32);
    }
    let mut run = Run {
        name: job.spec.name.clone(),
        queue: job.spec.queue.clone(),
        user: job.user.clone(),
        priority: job.spec.priority,
        common,
        ready,
        placed: first.placed,
        ..Run::default()
    };
    for span in attempts {
        run.ended = span.end.as_ref().map_or(now, |end| end.at).max(span.placed);
        let held_ms = run.ended.0.abs_diff(span.placed.0);
        let shares = span.seats.iter().flat_map(|seat| &seat.devices);
        let gpu_ms = held_ms * shares.map(|share| u64::from(share.milli)).sum::<u64>() / 1_000;
        let cause = span.end.as_ref().filter(|_| !span.is_last()).map(|end| &end.cause);
        // The task's own failures would happen under any policy, so they count as work.
        let is_interrupted = cause.is_some_and(|cause| !cause.is_charged() && *cause != Cause::Saved);
        if is_interrupted && !span.has_saved {
            run.lost_gpu_ms += gpu_ms;
        } else {
            run.work_ms += held_ms;
        }
        run.held_gpu_ms += gpu_ms;
        run.unknown_losses += u32::from(is_interrupted && span.has_saved);
        run.preemptions += u32::from(matches!(
            cause,
            Some(Cause::Evicted(StopReason::Preemption(_) | StopReason::Slice | StopReason::Move))
        ));
        run.has_saved |= span.has_saved;
    }
    run
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::past::End;
    use crate::past::explain_test::Recorded;
    use muster_model::ids::JobId;
    use muster_state::test_state::{TestJob, at};

    fn recording(test: &Recorded, spans: Vec<Span>) -> Recording {
        let mut recording = Recording::of(&test.state);
        recording.add(test.state.job(JobId(1)).expect("a job"), spans, Wall(100));
        recording
    }

    #[test]
    fn recording_counts_waits_from_the_end_of_parents_and_the_limit_of_an_array() {
        let mut test = Recorded::new();
        test.submit(5, &TestJob::new().task(&[]).array(2, Some(1)).task(&[0]).gpus(2).task(&[1]));
        for (index, time) in [(0, 10), (1, 30)] {
            test.place(time, at(1, 0, index), &[]);
            test.succeed(time + 10, at(1, 0, index));
        }
        test.place(70, at(1, 1, 0), &[0, 1]);
        let spans = test.ended.iter().cloned().chain(test.state.live().map(Span::of_live)).collect();
        let found = recording(&test, spans);
        let runs: Vec<_> = found.runs.iter().map(|run| (run.ready.0, run.work_ms, run.held_gpu_ms)).collect();
        assert_eq!(runs, [(5, 10, 0), (20, 10, 0), (40, 30, 60)]);
        assert_eq!((found.never_placed, found.workers.len()), (1, 1));
    }

    #[test]
    fn recording_counts_an_interrupted_attempt_without_a_checkpoint_as_lost() {
        let mut test = Recorded::new();
        test.submit(5, &TestJob::new().task(&[]).gpus(1));
        test.place(50, at(1, 0, 0), &[0]);
        test.succeed(90, at(1, 0, 0));
        let last = Span { number: 2, ..test.ended[0].clone() };
        let end =
            End { at: Wall(30), cause: Cause::Evicted(StopReason::Preemption(JobId(2))), retried: true };
        for (has_saved, expected) in [(false, (40, 20, 0)), (true, (60, 0, 1))] {
            let first =
                Span { number: 1, placed: Wall(10), end: Some(end.clone()), has_saved, ..last.clone() };
            let found = recording(&test, vec![last.clone(), first]);
            let [run] = &found.runs[..] else { panic!("{found:?}") };
            assert_eq!((run.work_ms, run.lost_gpu_ms, run.unknown_losses), expected);
            assert_eq!((run.preemptions, run.held_gpu_ms, run.ended), (1, 60, Wall(90)));
        }
    }
}
