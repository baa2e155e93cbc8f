//! What a gang keeps on a worker that is its spare, for documents and metrics.

use crate::access::visible::{id_of, name_of};
use crate::views::attempt_name;
use muster_documents::HolderDoc;
use muster_metrics::{Exposition, Kind};
use muster_model::ids::WorkerId;
use muster_model::jobs::placement::WHOLE;
use muster_state::State;
use std::collections::BTreeMap;

/// The attempt of which the worker is a spare, such as `42.train#1`.
pub(crate) fn keeper(state: &State, id: WorkerId) -> Option<String> {
    let attempt = state.attempt(state.ledger().meter(id)?.spare?.token)?;
    let at = attempt.at;
    let job = state.job(at.job)?;
    Some(name_of(state, job, attempt_name(&job.spec, at.job, at.task, at.index, attempt.number)))
}

/// The idle GPUs for which that attempt pays, by number. It gets certain ones only when it needs them.
pub(crate) fn kept_gpus(state: &State, id: WorkerId) -> BTreeMap<u16, HolderDoc> {
    let mut all = BTreeMap::new();
    let Some(meter) = state.ledger().meter(id).filter(|meter| meter.gpus) else { return all };
    let Some((kept, attempt)) = meter.spare.zip(keeper(state, id)) else { return all };
    let Some(worker) = state.worker(id) else { return all };
    let used = state.used(id);
    let mut rest = meter.spare_units();
    for (number, device) in (0_u16..).zip(&worker.spec.devices) {
        let free = u64::from(WHOLE.saturating_sub(used.device(number).milli));
        let milli = free.min(rest);
        if milli > 0 && !meter.ill.contains(&number) {
            rest -= milli;
            let holder = HolderDoc {
                attempt: attempt.clone(),
                job: id_of(state, kept.job),
                milli: milli as u32,
                memory: device.memory / u64::from(WHOLE) * milli,
                spare: true,
            };
            all.insert(number, holder);
        }
    }
    all
}

/// Writes the idle GPUs of each spare.
pub(crate) fn write(all: &mut Exposition, state: &State) {
    let mut family = all.family(Kind::Gauge, "muster_spare_gpus", "Idle GPUs that a job keeps on a spare.");
    for worker in state.workers() {
        let Some(meter) = state.ledger().meter(worker.id).filter(|meter| meter.gpus) else { continue };
        if let Some(kept) = meter.spare {
            let job = kept.job.to_string();
            let labels = [("worker", worker.spec.name.as_str()), ("job_id", job.as_str())];
            family.sample(&labels, meter.spare_units() as f64 / 1_000.0);
        }
    }
}
