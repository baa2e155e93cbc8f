//! Tasks that wait for a server with a passing fault. Only the indices that have met the fault try the server
//! again, so that an array does not send it one request for each index. Out of scope: their pauses, and how
//! they ask (`server_questions`).

use crate::jobs::job::Job;
use crate::store::State;
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_model::jobs::container::Pull;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use std::collections::BTreeMap;

/// An index fails once its pauses and questions in one outage add up to this. The time in which it waits for
/// resources or is on hold does not count, because no worker asks the server then.
pub const AWAITED_HOURS: u64 = 6;
const AWAITED_MAX_MS: u64 = AWAITED_HOURS * 3_600_000;
/// So long after an index has given up, the others of its array meet the same outage, ms.
const SAME_OUTAGE_MS: u64 = 5 * 60_000;

/// An index whose last start has met an outage, and that waits or tries again.
#[derive(Debug, Clone, Copy)]
pub struct ServerProbe<'a> {
    pub index: u32,
    pub why: &'a Unstarted,
    pub server: &'a str,
    /// When it may try again. `None` while it does.
    pub due: Option<Tick>,
}

fn probes_of(job: &Job, no: TaskNo) -> impl Iterator<Item = ServerProbe<'_>> {
    let indices = &job.task(no).indices;
    indices.memories().filter_map(move |(index, memory)| {
        let Some(Cause::Launch(why)) = &memory.cause else { return None };
        let server = why.outage.as_deref()?.server.as_str();
        let due = match indices.state(index)? {
            IndexState::Pending => Some(memory.not_before),
            IndexState::Live => None,
            _ => return None,
        };
        Some(ServerProbe { index, why, server, due })
    })
}

impl Job {
    /// Ends the pause of this index, or of all that have one after an outage, and that of their pools. Returns
    /// their number.
    pub(crate) fn end_server_pauses(&mut self, no: TaskNo, index: Option<u32>, now: Tick) -> u64 {
        let paused: Vec<u32> = probes_of(self, no)
            .filter(|probe| index.is_none_or(|i| i == probe.index))
            .filter(|probe| {
                probe.due.is_some_and(|due| due > now) || self.open_question(no, probe.index).is_some()
            })
            .map(|probe| probe.index)
            .collect();
        for &i in &paused {
            let memory = self.remember(no, i);
            // The whole pause was counted when it began.
            memory.awaited_ms = memory.awaited_ms.saturating_sub(memory.not_before.since(now));
            memory.not_before = now;
            if let Some(question) = &mut memory.question {
                question.order_after = now;
            }
        }
        paused.len() as u64
    }

    /// Counts the pause after a start or a question that has met an outage. `false` if the index gives up. The
    /// indices that were held back have waited too, so they do not begin to count one after the other.
    pub(crate) fn awaits_server(
        &mut self,
        at: IndexRef,
        placed: Tick,
        is_first: bool,
        pause_ms: u64,
    ) -> bool {
        let indices = &self.task(at.task).indices;
        let has_other_given_up = indices.memories().any(|(index, memory)| {
            memory.awaited_ms >= AWAITED_MAX_MS
                && placed.since(memory.not_before) < SAME_OUTAGE_MS
                && indices.state(index) == Some(IndexState::Failed)
                && memory.cause.as_ref().is_some_and(|cause| cause.kind() == CauseKind::Outage)
        });
        let memory = self.remember(at.task, at.index);
        let awaited_ms = if is_first { 0 } else { memory.awaited_ms };
        if has_other_given_up || awaited_ms >= AWAITED_MAX_MS {
            memory.awaited_ms = AWAITED_MAX_MS;
            memory.not_before = placed;
            return false;
        }
        memory.awaited_ms = awaited_ms.saturating_add(pause_ms);
        true
    }
}

impl State {
    /// The refusal of an image is not final if another worker may have that image without its registry.
    pub(crate) fn weigh_refusal(&self, at: IndexRef, cause: Cause) -> Cause {
        let may_be_elsewhere = || {
            let container = self.job(at.job).and_then(|job| job.common(at.task).process.container.as_deref());
            let may_be_local = container.is_some_and(|it| it.pull != Pull::Always);
            let runs = self.live_of_task(at.job, at.task).any(|it| it.started.is_some());
            (may_be_local || runs) && self.workers().nth(1).is_some()
        };
        match cause {
            Cause::Launch(why) if why.is_final && why.kind == CauseKind::Image && may_be_elsewhere() => {
                Cause::Launch(Unstarted { is_final: false, ..why })
            }
            other => other,
        }
    }

    /// Whether the last ended attempt of the index has met an outage.
    pub(crate) fn has_met_outage(&self, at: IndexRef) -> bool {
        let memory = self.job(at.job).and_then(|job| job.task(at.task).indices.memory(at.index));
        memory.and_then(|memory| memory.cause.as_ref()?.server_outage()).is_some()
    }

    /// The indices for which the others of the task wait. None while an attempt of the task runs: the fault may
    /// then concern only some workers.
    #[must_use]
    pub fn server_probes<'a>(&self, job: &'a Job, no: TaskNo) -> Vec<ServerProbe<'a>> {
        let probes: Vec<ServerProbe<'a>> = probes_of(job, no).collect();
        let runs = !probes.is_empty() && self.live_of_task(job.id, no).any(|it| it.started.is_some());
        // No index of a group goes ahead, because the group starts as a whole.
        if runs || job.spec.group_of(no).is_some() { Vec::new() } else { probes }
    }

    /// The ranges of pending indices without those that wait for a probe.
    pub(crate) fn without_held_back(
        &self,
        job: &Job,
        no: TaskNo,
        ranges: Vec<(u32, u32)>,
    ) -> Vec<(u32, u32)> {
        let probes = self.server_probes(job, no);
        if probes.is_empty() {
            return ranges;
        }
        let pending = probes.iter().filter(|probe| probe.due.is_some());
        pending.map(|probe| (probe.index, probe.index)).collect()
    }

    /// The number of indices that wait for each server.
    #[must_use]
    pub fn awaited_servers(&self) -> BTreeMap<&str, u64> {
        let mut all = BTreeMap::new();
        for job in self.jobs().filter(|job| job.open > 0) {
            for no in (0..job.tasks().len() as u32).map(TaskNo) {
                if let Some(first) = self.server_probes(job, no).first() {
                    let count = |state| u64::from(job.task(no).indices.count(state));
                    *all.entry(first.server).or_default() +=
                        count(IndexState::Pending) + count(IndexState::Live);
                    continue;
                }
                for probe in probes_of(job, no).filter(|probe| probe.due.is_some()) {
                    *all.entry(probe.server).or_default() += 1;
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState, at, whole};
    use muster_model::command::Command;
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
    use muster_model::jobs::job::IndexState;
    use muster_model::jobs::job_change::JobChange;
    use std::time::Duration;

    fn outage(wait_s: u64) -> Unstarted {
        CauseKind::Input.because("503").during_outage("hub:80", Some(Duration::from_secs(wait_s)))
    }

    fn reported(wait_s: u64) -> Outcome {
        Outcome::Launch(outage(wait_s).reported())
    }

    #[test]
    fn server_outage_waits_with_growing_pauses_or_as_asked_and_a_refusal_is_final() {
        let mut test = TestState::with_worker(0);
        let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
        let growing = [(0, 2), (35, 35), (0, 8), (0, 16), (0, 32), (0, 64)];
        for (asked_s, pause_s) in growing.into_iter().chain([(0, 120); 40]) {
            let cause = test.run(index, reported(asked_s)).expect("ended");
            assert_eq!((cause.kind(), test.index_state(index)), (CauseKind::Outage, IndexState::Pending));
            test.tick += pause_s * 1_000 - 1;
            assert_eq!(test.place(index, &[]), None, "{pause_s}");
            test.tick += 1;
        }
        assert!(test.state.breakers().is_empty());
        test.run(index, Outcome::Launch(Unstarted { is_final: true, ..CauseKind::Input.because("404") }));
        assert_eq!(test.index_state(index), IndexState::Failed);
    }

    #[test]
    fn server_outage_holds_back_an_array_until_an_index_runs() {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).array(1_000, None));
        let index = at(job, 0, 0);
        test.run(index, reported(0));
        assert!(test.state.full_delta().tasks[0].ranges.is_empty());
        assert_eq!(test.state.awaited_servers().get("hub:80"), Some(&1_000));
        test.tick += 2_000;
        let token = test.place(index, &[]).expect("placed");
        assert!(test.state.full_delta().tasks[0].ranges.is_empty());
        test.start(1, token, index);
        assert_eq!(test.state.full_delta().tasks[0].ranges, [(1, 999)]);
        assert!(test.state.awaited_servers().is_empty());
    }

    #[test]
    fn server_outage_that_lasts_fails_the_array_after_the_asked_wait() {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]).array(3, None));
        for _ in 0..2 {
            test.run(at(job, 0, 0), reported(5 * 3_600));
            assert_eq!(test.index_state(at(job, 0, 0)), IndexState::Pending);
            test.tick += 5 * 3_600_000;
        }
        for index in [at(job, 0, 0), at(job, 0, 1)] {
            test.run(index, reported(0));
            assert_eq!(test.index_state(index), IndexState::Failed);
        }
        // This is another outage.
        test.tick += 3_600_000;
        test.run(at(job, 0, 2), reported(0));
        assert_eq!(test.index_state(at(job, 0, 2)), IndexState::Pending);
    }

    #[test]
    fn requeue_ends_the_pause_that_a_server_has_asked_for() {
        let mut test = TestState::with_worker(0);
        let job = test.submit(&TestJob::new().task(&[]));
        test.run(at(job, 0, 0), reported(3_600));
        assert_eq!(test.place(at(job, 0, 0), &[]), None);
        let request = test.request();
        let change = Box::new(JobChange::Requeue);
        let applied = test.apply(Command::ChangeJob { request, target: whole(job), change });
        assert_eq!(test.state.delta(&applied.changes).questions[0].due, test.state.tick());
        assert!(test.place(at(job, 0, 0), &[]).is_some());
    }
}
