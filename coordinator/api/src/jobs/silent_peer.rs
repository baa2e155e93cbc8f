//! What a task waits for while the worker of an index that its group needs is silent. The scheduler stops
//! replacements after two missed heartbeats, long before the state has the loss, so this asks the leader. Out of
//! scope: silences that have ended (`views::silences`).

use crate::service::Service;
use muster_model::ids::{JobId, TaskNo, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::training::group::TaskGroup;
use muster_scheduler::{ByGroup, Silence};
use muster_state::{GroupEnd, Job, State};
use std::collections::BTreeMap;

/// Workers that miss heartbeats and are not lost yet, each with the age of its last one, ms.
pub(crate) type LateWorkers = BTreeMap<WorkerId, u64>;

impl Service {
    /// The late workers that the interrupted groups of a job need. Empty if the leader does not answer.
    pub(crate) async fn late_workers(&self, id: JobId) -> LateWorkers {
        let ids = self.forward.read(|state| awaited_workers(state, id));
        let mut late = LateWorkers::new();
        if ids.is_empty() {
            return late;
        }
        for (worker, heard) in self.last_heard.among(ids).await {
            let age_ms = u64::try_from(heard.age.as_millis()).unwrap_or(u64::MAX);
            if Silence::after(age_ms) >= Silence::Late {
                late.insert(worker, age_ms);
            }
        }
        late
    }
}

/// The workers of the reachable attempts that groups with a waiting or failed index need.
fn awaited_workers(state: &State, id: JobId) -> Vec<u64> {
    let Some(job) = state.job(id) else { return Vec::new() };
    let interrupted = job.spec.groups.iter().filter(|group| {
        job.count_in(group, IndexState::Pending) + job.count_in(group, IndexState::Failed) > 0
    });
    let needed = interrupted.flat_map(|group| needed_attempts(state, job, group));
    needed.filter(|it| !state.is_unreachable(it)).flat_map(|it| &it.seats).map(|seat| seat.worker.0).collect()
}

fn needed_attempts<'a>(
    state: &'a State,
    job: &'a Job,
    group: &'a TaskGroup,
) -> impl Iterator<Item = &'a Attempt> {
    state.live_of_group(job, group).filter(move |it| job.common(it.at.task).restarts_group())
}

/// What one call has found out about the silent workers of groups.
#[derive(Default)]
pub(crate) struct GroupSilences {
    peer: ByGroup<Option<SilentPeer>>,
    may_excuse: ByGroup<bool>,
    stops: ByGroup<bool>,
    hanging_shim: ByGroup<Option<String>>,
}

impl GroupSilences {
    pub fn hanging_shim(&self, state: &State, job: &Job, no: TaskNo) -> Option<String> {
        self.hanging_shim.get(job.id, job.spec.group_of(no)?, || hanging_shim(state, job, no))
    }
}

/// A needed task with a silent worker.
#[derive(Clone)]
struct SilentPeer {
    task: TaskNo,
    worker: WorkerId,
    since: Tick,
}

impl SilentPeer {
    fn of(state: &State, attempt: &Attempt, late: &LateWorkers, now: Tick) -> Option<Self> {
        attempt.seats.iter().map(|seat| seat.worker).find_map(|worker| {
            let since = if state.is_unreachable_on(attempt, worker) {
                attempt.verdicts.silent_since?.tick
            } else {
                let age_ms = late.get(&worker).filter(|_| attempt.lives_on(worker))?;
                Tick(now.0.saturating_sub(*age_ms))
            };
            Some(Self { task: attempt.at.task, worker, since })
        })
    }

    /// Whether the group would end only because of crashes that this silence can excuse.
    fn may_excuse(&self, job: &Job, group: &TaskGroup) -> bool {
        let mut failed = job
            .peer_memories(group)
            .filter(|(at, _)| job.task(at.task).indices.state(at.index) == Some(IndexState::Failed));
        !job.cancelled
            && matches!(job.group_end(group), Some(GroupEnd::Failed(_)))
            && failed.all(|(_, peer)| peer.end.is_some_and(|end| end.is_crash_after(self.since)))
    }
}

/// Why the replacement or the verdict of a task or index waits. `None` if no silent worker is the reason.
pub(crate) fn reason(
    state: &State,
    job: &Job,
    no: TaskNo,
    index: Option<u32>,
    late: &LateWorkers,
    now: Tick,
    known: &GroupSilences,
) -> Option<String> {
    let group = job.spec.group_of(no)?;
    let silent = needed_attempts(state, job, group).filter_map(|it| SilentPeer::of(state, it, late, now));
    let peer = known.peer.get(job.id, group, || silent.min_by_key(|it| it.since))?;
    let run = job.task(no);
    let has = |wanted: IndexState| match index {
        Some(index) => run.indices.state(index) == Some(wanted),
        None => run.indices.count(wanted) > 0,
    };
    let name = &group.name;
    let worker = &state.worker(peer.worker)?.spec.name;
    let task = &job.spec.task(peer.task)?.name;
    if has(IndexState::Failed) && known.may_excuse.get(job.id, group, || peer.may_excuse(job, group)) {
        return Some(format!(
            "the failure is not final: the group {name} waits for worker {worker} of its task {task}, which \
             stopped responding; a crash during a silence of more than 10 s uses no retry"
        ));
    }
    let stops = known.stops.get(job.id, group, || state.group_stop(job, group).is_some());
    let waits = has(IndexState::Pending) && !job.held && !run.held && !stops;
    waits.then(|| {
        format!(
            "the group {name} starts no replacement: worker {worker} of its task {task} stopped responding"
        )
    })
}

/// A note on the first worker with a hanging shim that the task's group needs. Its agent still sends
/// heartbeats, so no silence excuses the crashes of the other tasks.
fn hanging_shim(state: &State, job: &Job, no: TaskNo) -> Option<String> {
    let group = job.spec.group_of(no)?;
    needed_attempts(state, job, group).filter(|it| !state.is_unreachable(it)).find_map(|attempt| {
        let mut workers = attempt.seats.iter().filter_map(|seat| state.worker(seat.worker));
        let worker = &workers.find(|it| it.shim_hangs && attempt.lives_on(it.id))?.spec.name;
        let task = &job.spec.task(attempt.at.task)?.name;
        let name = &group.name;
        Some(format!(
            "the group {name} needs its task {task} on worker {worker}, whose shim hangs; crashes that this \
             causes still use retries; see `muster worker show {worker}`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::workers::worker::Incarnation;
    use muster_state::test_state::{CrashedGroup, TestState};

    fn of_replica(test: &TestState, late: &LateWorkers) -> Option<String> {
        let job = test.state.job(JobId(1)).expect("a job");
        reason(&test.state, job, TaskNo(1), None, late, Tick(test.tick), &GroupSilences::default())
    }

    #[test]
    fn group_names_a_hanging_shim_only_on_a_needed_worker() {
        for (id, expected) in [(1, Some(true)), (2, None)] {
            let mut test = CrashedGroup::new(2).test;
            let incarnation = Incarnation("a".to_owned());
            test.apply(Command::SetWorkerShim { worker: WorkerId(id), incarnation, hangs: true });
            let job = test.state.job(JobId(1)).expect("a job");
            let found = hanging_shim(&test.state, job, TaskNo(1));
            assert_eq!(found.map(|it| it.contains("task t0 on worker w1, whose shim hangs")), expected);
        }
    }

    #[test]
    fn group_failure_during_a_silence_is_not_final() {
        for (before_ms, expected) in [(3_000, Some(true)), (30_000, None)] {
            let mut test = CrashedGroup::new(1).test;
            test.tick += before_ms;
            test.lose("a");
            let found = of_replica(&test, &LateWorkers::new());
            assert_eq!(found.map(|it| it.contains("not final: the group g0 waits for worker w1")), expected);
        }
    }

    #[test]
    fn group_replacement_names_a_late_worker_before_it_is_lost() {
        let test = CrashedGroup::new(2).test;
        assert_eq!(awaited_workers(&test.state, JobId(1)), [1]);
        assert_eq!(of_replica(&test, &LateWorkers::new()), None);
        assert_eq!(
            of_replica(&test, &LateWorkers::from([(WorkerId(1), 5_000)])).as_deref(),
            Some("the group g0 starts no replacement: worker w1 of its task t0 stopped responding")
        );
    }
}
