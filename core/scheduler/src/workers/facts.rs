//! Whether a worker satisfies the constraints of a task.

use crate::workers::ranking::Ask;
use muster_expr::expr::Expressions;
use muster_expr::expr_facts::{WorkerFacts, WorkerValue};
use muster_model::compat::new_settings::{NEW_WORKER, is_new_worker};
use muster_model::ids::WorkerId;
use muster_model::jobs::directory::Traits;
use muster_model::stored::constraints::always_holds;
use muster_model::workers::worker::{ARCH_LABEL, WorkerSpec};
use std::collections::BTreeMap;

/// Evaluates constraints, and caches the values of the workers.
#[derive(Default)]
pub(crate) struct Facts {
    expressions: Expressions,
    values: BTreeMap<WorkerId, WorkerValue>,
}

impl Facts {
    pub(crate) fn hold(&mut self, ask: &Ask, id: WorkerId, spec: &WorkerSpec) -> bool {
        if ask.is_gang && !spec.takes_gangs() {
            return false;
        }
        if is_unconstrained(&ask.constraints) {
            return true;
        }
        let value = self.values.entry(id).or_insert_with(|| WorkerValue::new(&facts_of(spec)));
        ask.constraints.iter().all(|text| satisfies(&mut self.expressions, text, spec, value))
    }

    pub(crate) fn hold_of_kind(&mut self, ask: &Ask, spec: &WorkerSpec) -> bool {
        if ask.is_gang && !spec.takes_gangs() {
            return false;
        }
        if is_unconstrained(&ask.constraints) {
            return true;
        }
        let value = WorkerValue::new(&facts_of(spec));
        ask.constraints.iter().all(|text| satisfies(&mut self.expressions, text, spec, &value))
    }
}

/// Whether every worker satisfies these constraints. That holds for most tasks, and needs no attributes.
pub(crate) fn is_unconstrained(constraints: &[String]) -> bool {
    constraints.iter().all(|text| always_holds(text))
}

/// Whether a worker satisfies a constraint. `value` has its attributes.
pub(crate) fn satisfies(
    expressions: &mut Expressions,
    text: &str,
    spec: &WorkerSpec,
    value: &WorkerValue,
) -> bool {
    if always_holds(text) {
        return true;
    }
    if text == NEW_WORKER {
        return is_new_worker(&spec.version);
    }
    let gpu_model = spec.devices.first().map_or("", |device| device.full_name());
    let traits = Traits { pool: &spec.pool, labels: &spec.labels, gpu_model };
    traits.satisfy(text).unwrap_or_else(|| expressions.constraint(text, value).unwrap_or(false))
}

/// The attributes of a worker that constraints can use.
pub(crate) fn facts_of(spec: &WorkerSpec) -> WorkerFacts {
    WorkerFacts {
        name: spec.name.clone(),
        pool: spec.pool.clone(),
        labels: spec.labels.clone(),
        spot: spec.spot,
        cpu_milli: spec.cpu_milli,
        memory: spec.memory,
        disk: spec.disk,
        gpus: spec.devices.len() as u64,
        gpu_model: spec.devices.first().map(|d| d.model.clone()).unwrap_or_default(),
        gpu_memory: spec.devices.first().map_or(0, |d| d.memory),
        cuda: (spec.cuda > (0, 0)).then(|| format!("{}.{}", spec.cuda.0, spec.cuda.1)),
        driver: Some(spec.driver.clone()).filter(|driver| !driver.is_empty()),
        os: "linux".to_owned(),
        arch: spec.labels.get(ARCH_LABEL).cloned().unwrap_or_default(),
    }
}
