//! Tasks that wait for a server with a passing fault. Only the indices that have met the fault try the server
//! again, so that an array does not send it one request for each index. Out of scope: their pauses.

use crate::jobs::job::Job;
use crate::store::State;
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use std::collections::BTreeMap;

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

impl State {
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
        if runs { Vec::new() } else { probes }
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
        for job in self.jobs().filter(|job| job.open > 0 && job.retried > 0) {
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
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::command::Command;
    use muster_model::compat::version::{CURRENT, OLDEST};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
    use muster_model::jobs::job::IndexState;
    use std::time::Duration;

    fn outage(wait_s: u64) -> Unstarted {
        CauseKind::Input.because("503").during_outage("hub:80", Some(Duration::from_secs(wait_s)))
    }

    fn reported(wait_s: u64) -> Outcome {
        Outcome::Launch(outage(wait_s).under(CURRENT.rules()))
    }

    fn cluster() -> TestState {
        let mut test = TestState::with_worker(0);
        test.apply(Command::SetVersion { version: CURRENT });
        test
    }

    #[test]
    fn server_outage_waits_with_growing_pauses_or_as_asked_and_a_refusal_is_final() {
        let mut test = cluster();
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
        let mut test = cluster();
        let job = test.submit(&TestJob::new().task(&[]).array(1_000, None));
        let index = at(job, 0, 0);
        test.run(index, reported(0));
        assert_eq!(test.state.full_delta().tasks[0].ranges, [(0, 0)]);
        assert_eq!(test.state.awaited_servers().get("hub:80"), Some(&1_000));
        test.tick += 2_000;
        let token = test.place(index, &[]).expect("placed");
        assert!(test.state.full_delta().tasks[0].ranges.is_empty());
        test.start(1, token, index);
        assert_eq!(test.state.full_delta().tasks[0].ranges, [(1, 999)]);
        assert!(test.state.awaited_servers().is_empty());
    }

    #[test]
    fn server_outage_is_not_reported_to_older_members() {
        assert_eq!(outage(5).under(OLDEST.rules()), CauseKind::Input.because("503"));
    }
}
