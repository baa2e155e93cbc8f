//! What the GPUs of the cluster do at this moment, for the metrics. The ledger in the core counts the
//! same classes over time.

use muster_model::cost::accounting::Class;
use muster_model::cost::accounting::meter::class_of;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::placement::Share;
use muster_state::State;

/// Thousandths of GPUs by the number of their class. The sum is all GPUs of the workers that are not
/// lost.
pub(crate) fn gpus_by_class(state: &State) -> [u64; 8] {
    let mut classes = [0; 8];
    for worker in state.workers().filter(|worker| !worker.spec.devices.is_empty()) {
        let of_worker = state.classes_of(worker.id);
        classes.iter_mut().zip(of_worker).for_each(|(sum, part)| *sum += part);
    }
    for attempt in state.live().filter(|it| it.verdicts.idle.is_some() && it.verdicts.stall.is_none()) {
        let running = (0..).zip(&attempt.seats).filter(|(rank, _)| class_of(attempt, *rank) == Class::Useful);
        let shares = running.flat_map(|(_, seat)| idle_shares_of(attempt, seat.worker));
        // A lost worker counts in no class.
        let idle =
            shares.map(|share| u64::from(share.milli)).sum::<u64>().min(classes[Class::Useful as usize]);
        classes[Class::Useful as usize] -= idle;
        classes[Class::HeldEmpty as usize] += idle;
    }
    // The GPUs of stalled attempts are held without use.
    let stalled = std::mem::take(&mut classes[Class::Lost as usize]);
    classes[Class::HeldEmpty as usize] += stalled;
    classes
}

/// The shares of the worker's GPUs that are idle by the verdicts of the log.
pub(crate) fn idle_shares(state: &State, worker: WorkerId) -> impl Iterator<Item = &Share> {
    let attempts = state.tokens_of(worker).into_iter().filter_map(|token| state.attempt(token));
    attempts.flat_map(move |attempt| idle_shares_of(attempt, worker))
}

fn idle_shares_of(attempt: &Attempt, worker: WorkerId) -> impl Iterator<Item = &Share> {
    // The search for a seat is long in a large gang.
    let is_idle = attempt.verdicts.idle.is_some() && !attempt.is_storing();
    let seat = if is_idle { attempt.seat_on(worker) } else { None };
    seat.into_iter().flat_map(|(_, seat)| &seat.devices).filter(|it| attempt.verdicts.is_idle_on(it.device))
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
    use muster_model::workers::idle::{IdleVerdict, Idleness};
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
        let mut state = state();
        let of = |state: &State, class: Class| gpus_by_class(state)[class as usize];
        let expected = [(Class::Useful, 1_000), (Class::Starting, 1_000), (Class::Idle, 1_000)];
        assert!(expected.iter().all(|(class, parts)| of(&state, *class) == *parts));
        // Only the GPU of the running task is held in vain.
        let idle =
            |attempt: &Attempt| IdleVerdict { token: attempt.token, idleness: Some(Idleness::default()) };
        let command = &Command::JudgeIdle { verdicts: state.live().map(idle).collect() };
        state.apply(Entry { index: 5, stamp: Stamp::default(), command });
        let expected = [(Class::Useful, 0), (Class::HeldEmpty, 1_000), (Class::Idle, 1_000)];
        assert!(expected.iter().all(|(class, parts)| of(&state, *class) == *parts));
    }
}
