//! What a list of workers shows of their measurements. The leader derives it, so that a follower fetches a
//! twentieth of the bytes, and reads no sample of a GPU.

use super::hardware::{in_order_of_devices, warnings};
use super::pass::{EachWorker, Measurements, Visitor};
use muster_format::Stored;
use muster_model::ids::WorkerId;
use muster_model::workers::telemetry::MachineSample;
use muster_model::workers::worker::Worker;
use std::cell::RefCell;
use std::collections::BTreeMap;

pub(crate) type Outlines = BTreeMap<WorkerId, Outline>;

/// The outline of one worker.
#[derive(Debug, Default, PartialEq, Eq, Stored)]
pub(crate) struct Outline {
    /// As [`muster_model::workers::telemetry::Telemetry::at`].
    pub at: i64,
    /// `None` for a worker that has warnings, but no measurement.
    pub machine: Option<MachineSample>,
    /// The utilization of its GPUs in thousandths, by their numbers.
    pub loads: Vec<Option<u32>>,
    pub warnings: Vec<String>,
}

pub(crate) fn outlines(each_worker: EachWorker<'_>, measured: Measurements) -> Outlines {
    let plain: RefCell<Vec<(WorkerId, Outline)>> = RefCell::default();
    // The warnings share the pass, because most of its time is the wait for samples in main memory.
    let outlining = |visit: Visitor<'_>| {
        each_worker(&mut |state, now, worker| {
            visit(state, now, worker);
            plain.borrow_mut().extend(without_warnings(worker, &measured).map(|it| (worker.id, it)));
        });
    };
    let warned = warnings(&outlining, &measured);
    let mut all: Outlines = plain.take().into_iter().collect();
    for (id, texts) in warned.into_iter().filter(|(_, texts)| !texts.is_empty()) {
        all.entry(id).or_default().warnings = texts;
    }
    all
}

fn without_warnings(worker: &Worker, measured: &Measurements) -> Option<Outline> {
    let telemetry = measured.get(&worker.id)?;
    let samples = in_order_of_devices(&worker.spec, &telemetry.devices);
    Some(Outline {
        at: telemetry.at,
        machine: Some(telemetry.machine.clone()),
        loads: samples.into_iter().map(|sample| sample?.utilization_permille).collect(),
        warnings: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::time::{Stamp, Tick};
    use muster_model::workers::telemetry::{DeviceSample, Telemetry};
    use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
    use muster_state::{Entry, State};
    use std::sync::Arc;

    #[test]
    fn outline_has_loads_and_warnings_by_the_numbers_of_the_gpus() {
        let device = |uuid: &str| Device { uuid: uuid.to_owned(), ..Device::default() };
        let devices = ["a", "b", "c"].map(device).into();
        let spec = Box::new(WorkerSpec { name: "w1".to_owned(), devices, ..WorkerSpec::default() });
        let register = Command::Register { spec, incarnation: Incarnation("a".to_owned()), held: Vec::new() };
        let mut state = State::new();
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &register });
        let sample = |uuid: &str, permille, links| DeviceSample {
            uuid: uuid.to_owned(),
            utilization_permille: Some(permille),
            nvlinks: Some(links),
            most_nvlinks: links,
            ..DeviceSample::default()
        };
        let devices = vec![sample("c", 30, 12), sample("a", 10, 18)];
        let measured = [(WorkerId(1), Arc::new(Telemetry { at: 7, devices, ..Telemetry::default() }))].into();

        let expected = Outline {
            at: 7,
            machine: Some(MachineSample::default()),
            loads: vec![Some(10), None, Some(30)],
            warnings: vec!["GPU 2: it has 12 active NVLinks, and the other GPUs have 18".to_owned()],
        };
        let all = outlines(&|visit| state.workers().for_each(|it| visit(&state, Tick(0), it)), measured);
        assert_eq!(all, [(WorkerId(1), expected)].into());
    }
}
