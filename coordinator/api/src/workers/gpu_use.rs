//! What the GPUs of the cluster do at this moment, for the metrics. The ledger in the core counts the
//! same classes over time.

use muster_model::cost::accounting::Class;
use muster_model::cost::accounting::meter::class_of;
use muster_model::ids::WorkerId;
use muster_model::workers::telemetry::Telemetry;
use muster_model::workers::worker::Worker;
use muster_node::leader::telemetry::Looked;
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Thousandths of GPUs by the number of their class. The sum is all GPUs of the workers that are not
/// lost.
pub(crate) fn gpus_by_class(state: &State, measured: &BTreeMap<WorkerId, Arc<Telemetry>>) -> [u64; 8] {
    let mut classes = [0; 8];
    for worker in state.workers().filter(|worker| !worker.spec.devices.is_empty()) {
        let of_worker = state.classes_of(worker.id);
        classes.iter_mut().zip(of_worker).for_each(|(sum, part)| *sum += part);
        let empty = measured.get(&worker.id).map_or(0, |telemetry| held_empty(state, worker, telemetry));
        // A measurement can be older than the state.
        let empty = empty.min(of_worker[Class::Useful as usize]);
        classes[Class::Useful as usize] -= empty;
        classes[Class::HeldEmpty as usize] += empty;
    }
    // The GPUs of stalled attempts are held without use.
    let stalled = std::mem::take(&mut classes[Class::Lost as usize]);
    classes[Class::HeldEmpty as usize] += stalled;
    classes
}

/// Thousandths of the worker's GPUs that a running task holds without using them.
fn held_empty(state: &State, worker: &Worker, telemetry: &Telemetry) -> u64 {
    // The usual case needs no copies of UUIDs.
    if telemetry.devices.iter().all(|device| device.utilization_permille != Some(0)) {
        return 0;
    }
    let empty = Looked::of(telemetry).empty;
    let is_empty = |number: u16| {
        let device = worker.spec.devices.get(usize::from(number));
        device.is_some_and(|device| !device.simulated && empty.contains(&device.uuid))
    };
    let attempts = state.tokens_of(worker.id).into_iter().filter_map(|token| state.attempt(token));
    let held = attempts.filter_map(|attempt| {
        let (rank, seat) = attempt.seat_on(worker.id)?;
        let is_useful = class_of(attempt, rank) == Class::Useful
            && !attempt.is_storing()
            && attempt.verdicts.stall.is_none();
        let shares = seat.devices.iter().filter(|share| is_useful && is_empty(share.device));
        Some(shares.map(|share| u64::from(share.milli)).sum::<u64>())
    });
    held.sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Placement, Report, ReportKind, Request};
    use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
    use muster_model::jobs::placement::Seat;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_model::workers::telemetry::DeviceSample;
    use muster_model::workers::worker::{Device, Incarnation, WorkerSpec};
    use muster_state::Entry;

    /// A worker with three GPUs. A task runs on the first one and one starts on the second one.
    fn state() -> State {
        let (_, job) = load(
            b"tasks: {a: {run: x, array: 0-1, resources: {gpus: 1}}}",
            Format::Yaml,
            "x.yaml",
            &[] as &[&str],
        )
        .expect("a job");
        let device = |n: u32| Device { uuid: format!("GPU-{n}"), ..Device::default() };
        let spec = WorkerSpec {
            name: "w1".to_owned(),
            cpu_milli: 8_000,
            devices: (0..3).map(device).collect(),
            ..WorkerSpec::default()
        };
        let at = |index| IndexRef::new(JobId(1), TaskNo(0), index);
        let place = |index, device| Placement::single(at(index), Seat::whole(WorkerId(1), &[device]));
        let mut state = State::new();
        let mut apply = |index, command: &Command| {
            state.apply(Entry { index, stamp: Stamp::default(), command });
            state.attempt_of(at(0)).map_or(Token(0), |attempt| attempt.token)
        };
        let incarnation = Incarnation("a".to_owned());
        let (worker, held) = (incarnation.clone(), Vec::new());
        apply(1, &Command::Register { spec: Box::new(spec), incarnation: worker, held });
        let request = Request { id: "r1".to_owned(), user: "ann".to_owned() };
        let spec = SpecBytes::encode(&job.spec);
        apply(2, &Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
        let token = apply(3, &Command::ApplyPlan { placements: vec![place(0, 0), place(1, 1)] });
        let running = Report { token, rank: 0, at: at(0), kind: ReportKind::Running };
        apply(4, &Command::Reports { worker: WorkerId(1), incarnation, reports: vec![running] });
        state
    }

    #[test]
    fn gpus_are_counted_in_the_class_of_their_present_use() {
        let (state, mut measured) = (state(), BTreeMap::new());
        let of = |measured: &BTreeMap<WorkerId, Arc<Telemetry>>, class: Class| {
            gpus_by_class(&state, measured)[class as usize]
        };
        let expected = [(Class::Useful, 1_000), (Class::Starting, 1_000), (Class::Idle, 1_000)];
        assert!(expected.iter().all(|(class, parts)| of(&measured, *class) == *parts));
        // All GPUs are measured as empty, but only the one of the running task is held in vain.
        let sample = |n: u32| DeviceSample {
            uuid: format!("GPU-{n}"),
            memory_used: Some(0),
            utilization_permille: Some(0),
            ..DeviceSample::default()
        };
        let telemetry = Telemetry { devices: (0..3).map(sample).collect(), ..Telemetry::default() };
        measured.insert(WorkerId(1), Arc::new(telemetry));
        let expected = [(Class::Useful, 0), (Class::HeldEmpty, 1_000), (Class::Idle, 1_000)];
        assert!(expected.iter().all(|(class, parts)| of(&measured, *class) == *parts));
    }
}
