//! Adds incidents to the records of workers. A failed command counts once it has worked on another
//! worker, and no longer if it fails on a second one. So a user's bug changes two rows and makes no suspect.

use crate::apply::Apply;
use crate::workers::command_key::command_key;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::flaw::Remnant;
use muster_model::training::first_failure::FailureKind;
use muster_model::workers::breaker::BreakerKey;
use muster_model::workers::fault_record::{Incident, Proof, Source};
use muster_model::workers::network::FAILED_PORT_LABEL;
use muster_model::workers::worker::{Worker, WorkerSpec};

impl Apply<'_> {
    /// Records a fault of the machine. The caller records the event with its text.
    pub(crate) fn add_incident(&mut self, worker: WorkerId, source: Source) {
        self.keep_incident(worker, Incident::of_machine(source, self.stamp.tick));
    }

    /// A worker registers again if a port fails.
    pub(super) fn note_lost_ports(&mut self, old: Option<&Worker>, new: &WorkerSpec) {
        let Some(old) = old else { return };
        let [before, now] = [&old.spec, new].map(|spec| {
            spec.labels.get(FAILED_PORT_LABEL).into_iter().flat_map(|it| it.split(',')).collect::<Vec<_>>()
        });
        for port in before.iter().filter(|port| !now.contains(port)) {
            let detail = format!("port {} no longer counts as failed", port.escape_debug());
            self.recorded.push(Happened::new(ClusterEventKind::WorkerTested, &new.name, detail));
        }
        for port in now.iter().filter(|port| !before.contains(port)) {
            self.add_incident(old.id, Source::Port);
            let detail = format!("port {} went down or became slow", port.escape_debug());
            self.recorded.push(Happened::new(ClusterEventKind::WorkerSuspected, &new.name, detail));
        }
    }

    fn keep_incident(&mut self, worker: WorkerId, incident: Incident) {
        if let Some(worker) = self.state.workers.get_mut(&worker) {
            worker.faults.add(incident);
        }
    }

    /// The command of an index, and its incidents.
    fn incidents_of(&self, at: IndexRef) -> Option<(u64, Vec<(WorkerId, Incident)>)> {
        let BreakerKey::Command(command) = command_key(&self.state.job(at.job)?.spec, at.task) else {
            return None;
        };
        let workers = self.state.seen.failed.range((command, WorkerId(0))..=(command, WorkerId(u64::MAX)));
        let found = workers.filter_map(|(_, id)| {
            let all = &self.state.worker(*id)?.faults.incidents;
            Some((*id, *all.iter().find(|it| it.command == Some(command))?))
        });
        Some((command, found.collect()))
    }

    fn set_proof(&mut self, id: WorkerId, incident: Incident, proof: Proof) {
        if incident.proof != proof
            && let Some(worker) = self.state.workers.get_mut(&id)
            && let Some(kept) = worker.faults.incidents.iter_mut().find(|it| **it == incident)
        {
            kept.proof = proof;
        }
    }

    /// An index has failed on this worker. The verdict on a running gang has the other ranks as its proof.
    pub(crate) fn blame_worker(&mut self, worker: WorkerId, at: IndexRef, mut proof: Proof) {
        let Some((command, known)) = self.incidents_of(at) else { return };
        for (other, incident) in known.iter().filter(|(other, _)| *other != worker) {
            self.set_proof(*other, *incident, Proof::Excused);
            proof = Proof::Excused;
        }
        if known.len() < 2 && known.iter().all(|(other, _)| *other != worker) {
            let (tick, command) = (self.stamp.tick, Some(command));
            let incident = Incident { tick, source: Source::Task, proof, command, index: at.index };
            self.keep_incident(worker, incident);
        }
    }

    /// Weighs the attempt that has just ended on these workers, unless it is a failed gang.
    pub(crate) fn compare_end(&mut self, workers: &[WorkerId]) {
        let Some(ended) = self.changes.history.last().filter(|it| !it.verdicts.is_failed_load) else {
            return;
        };
        let at = ended.at;
        // In a group, an index on one worker can be the victim of another one.
        if ended.remnants.iter().filter_map(Remnant::failure).any(|it| it.kind == FailureKind::LostPeer) {
            return;
        }
        match (&ended.cause, workers) {
            (Cause::Exit(0), _) => self.compare_success(at, workers),
            (Cause::Exit(_) | Cause::Signal(_), [worker]) => self.blame_worker(*worker, at, Proof::Missing),
            _ => {}
        }
    }

    fn compare_success(&mut self, at: IndexRef, workers: &[WorkerId]) {
        // The digest of a command is the expensive part.
        if self.state.seen.failed.is_empty() {
            return;
        }
        let (_, known) = self.incidents_of(at).unwrap_or_default();
        for (id, incident) in known.into_iter().filter(|(_, it)| it.proof == Proof::Missing) {
            if workers.contains(&id) {
                self.set_proof(id, incident, Proof::Excused);
            } else if incident.index == at.index {
                self.set_proof(id, incident, Proof::Given);
                let detail = format!("the command of job {} failed here and succeeded elsewhere", at.job);
                let name = self.state.worker(id).map_or("", |it| it.spec.name.as_str());
                self.recorded.push(Happened::new(ClusterEventKind::WorkerSuspected, name, detail));
            }
        }
    }

    /// Removes the incidents that have lost all their points.
    pub(crate) fn forget_incidents(&mut self) {
        let now = self.stamp.tick;
        let is_recent = |incident: &Incident| incident.days_left(now) > 0;
        let outdated = self.state.workers.values().filter(|it| !it.faults.incidents.iter().all(is_recent));
        let outdated: Vec<WorkerId> = outdated.map(|worker| worker.id).collect();
        for id in outdated {
            if let Some(worker) = self.state.workers.get_mut(&id) {
                worker.faults.incidents.retain(is_recent);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState, at};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::time::Tick;

    #[test]
    fn suspect_has_failed_a_command_that_works_only_elsewhere() {
        // The worker and the exit code of each run, and the points of the workers.
        for (runs, expected) in [
            (vec![(1, 1), (1, 1)], [0, 0]),
            (vec![(1, 1), (2, 0)], [10, 0]),
            (vec![(1, 1), (2, 1), (2, 0)], [0, 0]),
            (vec![(1, 1), (2, 0), (2, 1)], [0, 0]),
            (vec![(1, 1), (1, 0), (2, 0)], [0, 0]),
        ] {
            let mut test = TestState::with_worker(0);
            test.register("w2", 0, "a", &[]);
            for (worker, code) in &runs {
                let index = at(test.submit(&TestJob::new().task(&[])), 0, 0);
                let token = test.place_on(*worker, index, &[]).unwrap();
                test.end_rank(*worker, token, 0, index, Outcome::Exit(*code));
            }
            let points: Vec<u64> = test.state.workers().map(|it| it.faults.points(Tick(0))).collect();
            assert_eq!(points, expected, "{runs:?}");
        }
    }
}
