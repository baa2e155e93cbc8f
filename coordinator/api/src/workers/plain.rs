//! Workers of which nothing has to be said. The sums of the first page count them without a document for each, which
//! would take most of its time in a large cluster.

use super::devices::breaker_doc;
use muster_model::time::Tick;
use muster_model::workers::worker::{Device, UNMET_ISOLATION_LABEL, Worker, WorkerState};
use muster_state::State;

/// All that a sum learns from a ready worker without a fault. Its other GPUs are free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PlainGpus {
    all: usize,
    busy: usize,
    /// Held, with an unknown load.
    unmeasured: usize,
}

impl PlainGpus {
    /// `None` if the worker may have a fault. `loads` is the utilization of its GPUs by their numbers.
    pub(crate) fn of(state: &State, now: Tick, worker: &Worker, loads: &[Option<u32>]) -> Option<Self> {
        if is_hindered(state, now, worker) || has_flaw(state, now, worker) || is_awaited(state, worker) {
            return None;
        }
        if !worker.foreign_memory.is_empty() || super::gpu_use::idle_shares(state, worker.id).next().is_some()
        {
            return None;
        }
        let mut gpus = Self { all: worker.spec.devices.len(), busy: 0, unmeasured: 0 };
        for number in state.used_ref(worker.id).into_iter().flat_map(|used| used.devices.keys()) {
            match loads.get(usize::from(*number)).copied().flatten() {
                Some(_) => gpus.busy += 1,
                None => gpus.unmeasured += 1,
            }
        }
        Some(gpus)
    }
}

fn is_hindered(state: &State, now: Tick, worker: &Worker) -> bool {
    worker.state != WorkerState::Ready
        || worker.notice.is_some()
        || worker.disk_full
        || worker.shim_hangs
        || breaker_doc(state, now, worker.id).is_some()
}

fn has_flaw(state: &State, now: Tick, worker: &Worker) -> bool {
    worker.faults.points(now) > 0
        || worker.repair().is_some()
        || worker.is_shared_since_upgrade()
        || worker.spec.labels.contains_key(UNMET_ISOLATION_LABEL)
        || worker.spec.devices.iter().any(|device| is_out_of_service(state, device))
}

fn is_out_of_service(state: &State, device: &Device) -> bool {
    device.absent || state.is_quarantined(&device.uuid)
}

/// Whether a gang keeps it as a spare, or an attempt of its former machine still has a lease.
fn is_awaited(state: &State, worker: &Worker) -> bool {
    state.ledger().meter(worker.id).is_some_and(|meter| meter.spare.is_some())
        || (!worker.earlier.replaced.is_empty()
            && state.tokens_of(worker.id).into_iter().any(|token| worker.replaced(token).is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Placement, Request};
    use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
    use muster_model::jobs::placement::Seat;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    fn registration(incarnation: &str) -> Command {
        let device = |uuid: &str| Device { uuid: uuid.to_owned(), memory: 1 << 30, ..Device::default() };
        let spec = WorkerSpec {
            name: "w1".to_owned(),
            cpu_milli: 8_000,
            memory: 64 << 30,
            disk: 1 << 40,
            devices: ["a", "b", "c"].map(device).into(),
            ..WorkerSpec::default()
        };
        Command::Register {
            spec: Box::new(spec),
            incarnation: Incarnation(incarnation.to_owned()),
            held: Vec::new(),
        }
    }

    #[test]
    fn worker_is_plain_only_without_a_fault() {
        let file = b"name: fit\ntasks: {train: {run: x, lease: 60s, resources: {gpus: 2}}}";
        let (_, checked) = load(file, Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let submit = Command::Submit {
            request: Request { id: "r".to_owned(), user: "ann".to_owned() },
            spec: SpecBytes::encode(&checked.spec),
            parts: 0,
            forecast_micro_usd: None,
        };
        let seats = vec![Seat::whole(WorkerId(1), &[0, 1])];
        let placements = vec![Placement { at: IndexRef::new(JobId(1), TaskNo(0), 0), seats, port: 0 }];
        let commands = [registration("a"), submit, Command::ApplyPlan { placements }];
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        let worker = state.worker(WorkerId(1)).expect("a worker").clone();
        let loads = [Some(900), None, Some(0)];
        let expected = PlainGpus { all: 3, busy: 1, unmeasured: 1 };
        assert_eq!(PlainGpus::of(&state, Tick(0), &worker, &loads), Some(expected));

        let faults: [fn(&mut Worker); 5] = [
            |it| it.foreign_memory = [("c".to_owned(), 1 << 30)].into(),
            |it| it.state = WorkerState::Draining,
            |it| it.disk_full = true,
            |it| it.shim_hangs = true,
            |it| it.spec.devices[2].absent = true,
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let mut faulty = worker.clone();
            fault(&mut faulty);
            assert_eq!(PlainGpus::of(&state, Tick(0), &faulty, &loads), None, "fault {number}");
        }
        state.apply(Entry { index: 5, stamp: Stamp::default(), command: &registration("b") });
        let replaced = state.worker(WorkerId(1)).expect("a worker");
        assert_eq!(PlainGpus::of(&state, Tick(0), replaced, &loads), None);
    }
}
