//! What the workers of a pool really offer. Machines can be smaller than the pool's template: the
//! kernel keeps some memory, a GPU driver is broken, or the template is wrong. Tasks that only fit
//! the template would get another machine again and again.
//!
//! `state/apply/fleet.rs` records offers. Out of scope: pools without a template.

use super::order_pause::{OrderPause, next_try};
use super::resources::model_matches;
use super::worker::{Device, WorkerSpec};
use crate::time::{Stamp, Tick};
use crate::values::figures::size;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Disk space of a template that sets none: unknown until a worker has joined.
pub const UNKNOWN_DISK: u64 = u64::MAX;
/// The longest pause before another machine is ordered for tasks that only fit the template, ms. The cause
/// may be gone by then.
const PAUSE_MAX_MS: u64 = 86_400_000;
/// Accuracy of [`Offer::joined`], ms. Every change of it is an entry of the log.
pub const JOINED_WITHIN_MS: u64 = 3_600_000;

/// The largest machine of a pool since its template has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Offer {
    /// The template, reduced to what workers have.
    pub machine: Box<WorkerSpec>,
    /// When a worker last joined.
    pub joined: Tick,
    /// `None` if a machine had all that the template has, and before cluster version 6.
    #[serde(skip)]
    pub pause: Option<OrderPause>,
}

impl Offer {
    /// The offer after a worker of the pool has joined. `known`: the offer before.
    #[must_use]
    pub fn after(template: &WorkerSpec, known: Option<&Self>, worker: &WorkerSpec, now: Tick) -> Self {
        let machine = largest(template, known.map(|known| &*known.machine), worker);
        let same = known.filter(|known| *known.machine == machine);
        let joined = same.map(|known| known.joined).filter(|at| now.since(*at) < JOINED_WITHIN_MS);
        Self {
            machine: Box::new(machine),
            joined: joined.unwrap_or(now),
            pause: known.and_then(|it| it.pause),
        }
    }

    /// Counts the worker that has just joined as a try. Those that join during a pause belong to the last one.
    pub fn count_try(&mut self, template: &WorkerSpec, now: Stamp) {
        if differences(template, &self.machine).is_empty() {
            self.pause = None;
        } else if self.pause.is_none_or(|pause| now.tick >= pause.until()) {
            self.pause = Some(OrderPause::after(self.pause, now, PAUSE_MAX_MS));
        }
    }

    /// Whether a machine may be ordered as if the template were right.
    #[must_use]
    pub fn is_tried_again(&self, now: Tick) -> bool {
        now >= self.pause.map_or(self.joined.plus(PAUSE_MAX_MS), OrderPause::until)
    }

    /// When that is, for users.
    #[must_use]
    pub fn next_try(&self, pool: &str, now: Tick) -> String {
        match self.pause {
            _ if self.is_tried_again(now) => "the pool tries another machine".to_owned(),
            Some(pause) => next_try(pool, &format!("at {}", pause.shown_end())),
            None => next_try(pool, "a day after the last one has joined"),
        }
    }
}

/// The part of the template that this worker has, or those before it had.
fn largest(template: &WorkerSpec, known: Option<&WorkerSpec>, worker: &WorkerSpec) -> WorkerSpec {
    let amount = |of: fn(&WorkerSpec) -> u64| of(template).min(known.map_or(0, of).max(of(worker)));
    let has_label = |(name, value): &(&String, &String)| {
        let has = |spec: &WorkerSpec| spec.labels.get(*name) == Some(*value);
        has(worker) || known.is_some_and(has)
    };
    let labels = template.labels.iter().filter(has_label);
    let is_as_planned = |spec: &WorkerSpec| spec.spot == template.spot;
    WorkerSpec {
        cpu_milli: amount(|spec| spec.cpu_milli),
        memory: amount(|spec| spec.memory),
        disk: amount(|spec| spec.disk),
        devices: largest_gpus(&template.devices, known.map(|known| &known.devices[..]), &worker.devices),
        labels: labels.map(|(name, value)| (name.clone(), value.clone())).collect(),
        spot: if known.is_some_and(is_as_planned) { template.spot } else { worker.spot },
        cuda: template.cuda.min(known.map_or((0, 0), |known| known.cuda).max(worker.cuda)),
        ..template.clone()
    }
}

/// The GPUs of the template if a worker had them, else the most that one had.
fn largest_gpus(template: &[Device], known: Option<&[Device]>, worker: &[Device]) -> Vec<Device> {
    let present: Vec<Device> = worker.iter().filter(|device| !device.absent).cloned().collect();
    if offers_all(&present, template) {
        // A template can name only the family. A task for another board must not order machine after machine.
        let named = |planned: &Device| {
            let real = present.iter().find(|device| model_matches(&planned.model, device.full_name()));
            Device { name: real.map(|device| device.name.clone()).unwrap_or_default(), ..planned.clone() }
        };
        return template.iter().map(named).collect();
    }
    if let Some(known) = known.filter(|known| are_as_planned(known, template)) {
        return known.to_vec();
    }
    let size = |devices: &[Device]| (devices.len(), devices.iter().map(|device| device.memory).sum::<u64>());
    match known {
        Some(known) if size(known) >= size(&present) => known.to_vec(),
        _ => present,
    }
}

/// Whether these are the devices of the template, apart from the names of their boards.
fn are_as_planned(devices: &[Device], template: &[Device]) -> bool {
    devices.iter().map(|device| Device { name: String::new(), ..device.clone() }).eq(template.iter().cloned())
}

/// Whether the devices can replace those of the template.
fn offers_all(devices: &[Device], template: &[Device]) -> bool {
    let kinds: BTreeSet<(&str, u64, Option<&str>)> =
        template.iter().map(|device| (device.model.as_str(), device.memory, device.mig.as_deref())).collect();
    kinds.into_iter().all(|(model, memory, mig)| {
        let is_alike = |device: &&Device| {
            device.memory >= memory
                && device.mig.as_deref() == mig
                && (device.model == model || model_matches(model, device.full_name()))
        };
        let count = |devices: &[Device]| devices.iter().filter(is_alike).count();
        count(devices) >= count(template)
    })
}

/// What a machine has less than its template, each as the end of `its machines have …`. An unknown
/// disk size is no difference.
#[must_use]
pub fn differences(template: &WorkerSpec, machine: &WorkerSpec) -> Vec<String> {
    let mut found = Vec::new();
    if machine.cpu_milli < template.cpu_milli {
        let cpus = |milli: u64| milli as f64 / 1_000.0;
        found.push(format!("{} CPUs instead of {}", cpus(machine.cpu_milli), cpus(template.cpu_milli)));
    }
    if machine.memory < template.memory {
        found.push(less("memory", machine.memory, template.memory));
    }
    if machine.disk < template.disk && template.disk != UNKNOWN_DISK {
        found.push(less("disk space", machine.disk, template.disk));
    }
    match (machine.devices.len(), template.devices.len()) {
        _ if are_as_planned(&machine.devices, &template.devices) => {}
        (0, wanted) => found.push(format!("no GPU instead of {wanted}")),
        (count, wanted) if count < wanted => {
            let noun = if count == 1 { "GPU" } else { "GPUs" };
            found.push(format!("{count} {noun} instead of {wanted}"));
        }
        _ => {
            let name = |spec: &WorkerSpec| {
                let first = spec.devices.first();
                first.map_or_else(String::new, |d| format!("{} with {}", d.full_name(), size(d.memory)))
            };
            found.push(format!("GPUs {} instead of {}", name(machine), name(template)));
        }
    }
    let missing = template.labels.iter().filter(|(name, _)| !machine.labels.contains_key(*name));
    found.extend(missing.map(|(name, value)| format!("no label `{name}={value}`")));
    if machine.cuda < template.cuda {
        let (major, minor) = template.cuda;
        let has = match machine.cuda {
            (0, 0) => "no CUDA".to_owned(),
            (major, minor) => format!("CUDA {major}.{minor}"),
        };
        found.push(format!("{has} instead of {major}.{minor}"));
    }
    match (machine.spot, template.spot) {
        (false, true) => found.push("workers without `--spot`".to_owned()),
        (true, false) => found.push("workers with `--spot`".to_owned()),
        _ => {}
    }
    found
}

/// Two amounts, or their difference if they would look the same.
fn less(what: &str, has: u64, wanted: u64) -> String {
    if size(has) == size(wanted) {
        return format!("{} less {what} than {}", size(wanted - has), size(wanted));
    }
    format!("{} of {what} instead of {}", size(has), size(wanted))
}
