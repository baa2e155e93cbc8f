//! Compares the GPUs that a worker has counted with those that its machine had. A shortage is a warning
//! until the GPUs return, or an operator accepts the machine. It can also start a repair.

use crate::apply::{Answer, Apply};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::event::Event;
use muster_model::ids::WorkerId;
use muster_model::reply::{Rejection, Reply};
use muster_model::workers::gpu_count::GpuTally;
use muster_model::workers::worker::Worker;

impl Apply<'_> {
    /// Gives a worker that registers its tallies. One without a new count stays, as while a driver starts.
    pub(super) fn tally_gpus(&mut self, old: Option<&Worker>, new: &mut Worker) {
        // Another machine can have the name of an earlier one.
        let old = old.filter(|old| !old.spec.has_moved(&old.incarnation, &new.incarnation));
        let mut tallies = old.map(|old| old.gpu_tallies.clone()).unwrap_or_default();
        for count in &new.spec.gpu_counts {
            let known =
                tallies.iter().position(|it| it.count.maker == count.maker).map(|at| tallies.remove(at));
            let uncounted = old.filter(|old| old.spec.gpu_counts.iter().all(|it| it.maker != count.maker));
            let devices = uncounted.map_or(&[][..], |old| &old.spec.devices);
            let before = known.unwrap_or_else(|| GpuTally::of_devices(count.maker, devices));
            let after = (!count.is_unused).then(|| before.after(*count));
            tallies.extend(after.filter(|after| known.is_some() || after.expected > 0));
            let name = &new.spec.name;
            match after.and_then(|after| after.warning()) {
                warning if warning == before.warning() => {}
                Some(text) => self.recorded.push(Happened::new(ClusterEventKind::GpusMissing, name, text)),
                None => self.recorded.push(Happened::new(ClusterEventKind::GpusComplete, name, "")),
            }
        }
        new.gpu_tallies = tallies;
    }

    /// Accepts the GPUs that the machine has now. The reply is the number of those that were missing.
    pub(crate) fn accept_gpus(&mut self, id: WorkerId) -> Answer {
        let worker = self.state.workers.get_mut(&id).ok_or(Rejection::NoWorker(id))?;
        let mut indices = 0;
        for tally in worker.gpu_tallies.iter_mut().filter(|tally| tally.missing() > 0) {
            indices += u64::from(tally.missing());
            let detail = format!("accepted with {} from {}", tally.count.listed, tally.count.maker.name());
            self.recorded.push(Happened::new(ClusterEventKind::GpusComplete, &worker.spec.name, detail));
            *tally = tally.accepted();
        }
        self.events.push(Event::WorkerChanged { worker: id });
        Ok(Reply::Changed { indices })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::command::Command;
    use muster_model::workers::gpu_count::{GpuCount, GpuMaker};
    use muster_model::workers::worker::{Incarnation, WorkerSpec};

    /// Returns the number of missing GPUs.
    fn register(test: &mut TestState, incarnation: &str, count: Option<GpuCount>) -> u32 {
        let spec =
            WorkerSpec { name: "w1".into(), gpu_counts: Vec::from_iter(count), ..WorkerSpec::default() };
        let incarnation = Incarnation(incarnation.to_owned());
        test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        test.state.workers().flat_map(|it| &it.gpu_tallies).map(GpuTally::missing).sum()
    }

    #[test]
    fn missing_gpus_are_remembered_for_the_machine() {
        let mut test = TestState::new();
        let listed = |listed| Some(GpuCount { listed, ..GpuCount::default() });
        assert_eq!(register(&mut test, "a-disk", listed(8)), 0);
        assert_eq!(register(&mut test, "b-disk", listed(7)), 1);
        assert_eq!(register(&mut test, "c-disk", None), 1, "the driver has not answered yet");
        let request = test.request();
        let accepted = test.apply(Command::AcceptGpus { request, worker: WorkerId(1) });
        assert_eq!(accepted.reply, Reply::Changed { indices: 1 });
        assert_eq!(register(&mut test, "d-disk", listed(7)), 0);
        assert_eq!(register(&mut test, "d-wiped", listed(6)), 1);
        assert_eq!(register(&mut test, "e-other", listed(4)), 0, "another machine");
        assert_eq!(register(&mut test, "e-other", Some(GpuCount::unused(GpuMaker::Nvidia))), 0);
    }
}
