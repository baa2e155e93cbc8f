//! Workers with attempts that they cannot report on, for `muster explain`: since when, from when on
//! the tasks can start again, and how an operator starts them earlier. The worker is lost, or it
//! has registered again without these attempts.

use crate::access::visible::sees_job;
use crate::views::{attempt_name, time};
use crate::workers::lease_ends::LeaseEnds;
use muster_model::access::grants::Role;
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Attempt;
use muster_model::time::Tick;
use muster_model::values::duration::Millis;
use muster_model::workers::lease::{LEADER_LEASE_MS, leader_lease_ms};
use muster_model::workers::worker::{Worker, WorkerState};
use muster_security::access::call;
use muster_state::{Job, State};
use std::collections::BTreeSet;

/// Maximum number of jobs that a note names.
const JOBS_MAX: usize = 5;

/// Whether a worker has such attempts, so that the end of their leases has to be known.
pub(crate) fn any(state: &State) -> bool {
    state.workers().any(|worker| state.unreachable_on(worker.id).next().is_some())
}

/// Why a live attempt does not continue or end: the workers that cannot report on it. `None` if there are
/// none.
pub(crate) fn holders_of(
    state: &State,
    job: &Job,
    attempt: &Attempt,
    times: (Tick, &LeaseEnds),
) -> Option<String> {
    let seats = attempt.seats.iter().filter(|seat| state.is_unreachable_on(attempt, seat.worker));
    let workers = seats.filter_map(|seat| state.worker(seat.worker));
    let notes: Vec<String> = workers.map(|worker| note(worker, &[attempt], times)).collect();
    let id = attempt_name(&job.spec, job.id, attempt.at.task, attempt.at.index, attempt.number);
    (!notes.is_empty()).then(|| format!("{id}: {}", notes.join("; ")))
}

/// The workers whose resources are kept for such attempts. A waiting task could use them later.
pub(crate) fn kept(state: &State, now: Tick, ends: &LeaseEnds) -> impl Iterator<Item = String> {
    state.workers().filter_map(move |worker| {
        let attempts: Vec<&Attempt> = state.unreachable_on(worker.id).collect();
        if attempts.is_empty() {
            return None;
        }
        let jobs: BTreeSet<JobId> = attempts.iter().map(|attempt| attempt.at.job).collect();
        let is_seen = |id: &&JobId| state.job(**id).is_none_or(|job| sees_job(state, job.id));
        let seen: Vec<String> = jobs.iter().filter(is_seen).map(ToString::to_string).collect();
        let of = match seen.as_slice() {
            [] => "jobs of other namespaces".to_owned(),
            [one] => format!("job {one}"),
            several if several.len() > JOBS_MAX => format!("jobs {}, …", several[..JOBS_MAX].join(", ")),
            several => format!("jobs {}", several.join(", ")),
        };
        let note = note(worker, &attempts, (now, ends));
        Some(format!("about {of}: {note} (until then, its resources are kept)"))
    })
}

fn note(worker: &Worker, attempts: &[&Attempt], (now, ends): (Tick, &LeaseEnds)) -> String {
    let name = &worker.spec.name;
    let lease_ms = attempts.iter().map(|attempt| attempt.lease_ms).max().unwrap_or_default();
    let replaced =
        attempts.iter().filter_map(|attempt| Some((worker.replaced(attempt.token)?, attempt.lease_ms)));
    let replaced = replaced.map(|(registration, lease_ms)| {
        let renewed = registration.renewed_until.unwrap_or(registration.at);
        (registration.at, ends.end(renewed, leader_lease_ms(lease_ms), 0))
    });
    let last = replaced.max_by_key(|(_, end)| end.tick);
    let returned = last.filter(|_| worker.state != WorkerState::Lost);
    let (since, end) = returned.unwrap_or_else(|| {
        // The worker was silent for some time before its loss.
        (worker.changed, ends.end(worker.changed, leader_lease_ms(lease_ms), LEADER_LEASE_MS))
    });
    let from = if end.tick > now {
        format!("from about {}", time(end))
    } else {
        format!("when the lease of {} is over", Millis(lease_ms))
    };
    let since = time(since);
    let whose = if call::has(Role::Operator, None) { "" } else { "an operator's " };
    if returned.is_some() {
        return format!(
            "worker {name} registered again at {since} without its earlier tasks; they can start again \
             {from}; if they no longer run there, {whose}`muster worker remove {name} --lost` starts them \
             now, and the worker stays"
        );
    }
    format!(
        "worker {name} has been unreachable since {since}; its tasks can start elsewhere {from}; if its \
         machine is off, {whose}`muster worker remove {name} --lost` starts them now"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Placement, Request};
    use muster_model::ids::{IndexRef, TaskNo, WorkerId};
    use muster_model::jobs::placement::Seat;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::{Stamp, Wall};
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    fn worker() -> Box<WorkerSpec> {
        Box::new(WorkerSpec {
            name: "w1".to_owned(),
            cpu_milli: 8_000,
            memory: 64 << 30,
            disk: 1 << 40,
            ..WorkerSpec::default()
        })
    }

    /// Job 1 runs on worker `w1`, which was lost after 20 s.
    fn cluster() -> State {
        let none: [&str; 0] = [];
        let file = b"name: fit\ntasks: {train: {run: x, lease: 60s}}";
        let (_, checked) = load(file, Format::Yaml, "job.yaml", &none[..]).expect("a valid job");
        let incarnation = Incarnation("a".to_owned());
        let (at, seat) = (IndexRef::new(JobId(1), TaskNo(0), 0), Seat::whole(WorkerId(1), &[]));
        let commands = [
            Command::Register { spec: worker(), incarnation: incarnation.clone(), held: Vec::new() },
            Command::Submit {
                request: Request { id: "r".to_owned(), user: "ann".to_owned() },
                spec: SpecBytes::encode(&checked.spec),
                parts: 0,
                forecast_micro_usd: None,
            },
            Command::ApplyPlan { placements: vec![Placement::single(at, seat)] },
            Command::LoseWorker { worker: WorkerId(1), incarnation },
        ];
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            let stamp = Stamp { wall: Wall(20_000), tick: Tick(20_000) };
            state.apply(Entry { index, stamp, command });
        }
        state
    }

    #[test]
    fn explain_names_the_lost_worker_that_holds_an_attempt() {
        let state = cluster();
        let job = state.job(JobId(1)).expect("a job");
        let attempt = state.live().next().expect("an attempt");
        let expected = "worker w1 has been unreachable since 1970-01-01T00:00:20.000Z; its tasks can start \
            elsewhere from about 1970-01-01T00:01:10.500Z; if its machine is off, `muster worker remove w1 \
            --lost` starts them now";
        let ends = LeaseEnds::default();
        let found = holders_of(&state, job, attempt, (Tick(21_000), &ends));
        assert_eq!(found, Some(format!("1.train#1: {expected}")));
        let kept: Vec<String> = kept(&state, Tick(21_000), &ends).collect();
        assert_eq!(kept, [format!("about job 1: {expected} (until then, its resources are kept)")]);
        let found = holders_of(&state, job, attempt, (Tick(95_000), &ends)).expect("a note");
        assert!(found.contains("can start elsewhere when the lease of 1m is over"), "{found}");
    }

    #[test]
    fn explain_names_the_returned_worker_that_does_not_know_an_attempt() {
        let mut state = cluster();
        let (spec, incarnation) = (worker(), Incarnation("b".to_owned()));
        let command = Command::Register { spec, incarnation, held: Vec::new() };
        let stamp = Stamp { wall: Wall(30_000), tick: Tick(30_000) };
        state.apply(Entry { index: 9, stamp, command: &command });
        let job = state.job(JobId(1)).expect("a job");
        let attempt = state.live().next().expect("an attempt");
        let found = holders_of(&state, job, attempt, (Tick(31_000), &LeaseEnds::default()));
        let expected = "1.train#1: worker w1 registered again at 1970-01-01T00:00:30.000Z without its \
            earlier tasks; they can start again from about 1970-01-01T00:01:21.100Z; if they no longer run there, \
            `muster worker remove w1 --lost` starts them now, and the worker stays";
        assert_eq!(found.as_deref(), Some(expected));
    }
}
