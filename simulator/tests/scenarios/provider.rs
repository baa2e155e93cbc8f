//! The group of one pool at a provider that executes each order at once, and whose machines all boot.

use muster_model::workers::worker::{INSTANCE_LABEL, WorkerSpec};
use muster_scheduler::autoscale::{GroupReport, InstancePhase, InstanceReport, Order};
use muster_state::test_state::worker_spec;
use std::collections::BTreeMap;

pub const METAL: &str = "metal";
pub const SPOT: &str = "spot";
/// The time from the creation of a machine to its registration, ms.
pub const BOOT_MS: u64 = 60_000;
/// The GPUs of a machine.
pub const GPUS: u32 = 2;

pub fn machine(pool: &str, name: &str) -> WorkerSpec {
    WorkerSpec { pool: pool.to_owned(), spot: pool == SPOT, ..worker_spec(name, 8, GPUS as usize) }
}

struct Instance {
    created: u64,
    phase: InstancePhase,
}

#[derive(Default)]
pub struct Group {
    instances: BTreeMap<String, Instance>,
    /// The number of all machines that the group has ever created.
    pub created: u32,
}

impl Group {
    pub fn execute(&mut self, now: u64, pool: &str, order: &Order) {
        match order {
            Order::SetDesired(desired) => self.resize(now, pool, *desired as usize),
            Order::Terminate(id) => self.instances.retain(|other, _| other != id),
            Order::Protect(_) | Order::Hold(_) | Order::Release(_) => {}
        }
    }

    /// A lower capacity removes only machines that boot.
    fn resize(&mut self, now: u64, pool: &str, desired: usize) {
        while self.instances.len() < desired {
            self.created += 1;
            let instance = Instance { created: now, phase: InstancePhase::Booting };
            self.instances.insert(format!("{pool}-{}", self.created), instance);
        }
        while self.instances.len() > desired {
            let booting = self.instances.iter().rfind(|(_, it)| it.phase == InstancePhase::Booting);
            let id = booting.expect("the leader terminates a machine that has joined by its ID").0.clone();
            self.instances.remove(&id);
        }
    }

    /// Ends the boots that are due, and returns the workers of these machines.
    pub fn finish_boots(&mut self, now: u64, pool: &str) -> Vec<WorkerSpec> {
        let mut workers = Vec::new();
        for (id, instance) in &mut self.instances {
            if instance.phase == InstancePhase::Booting && now >= instance.created + BOOT_MS {
                instance.phase = InstancePhase::InService;
                let mut spec = machine(pool, id);
                spec.labels.insert(INSTANCE_LABEL.to_owned(), id.clone());
                workers.push(spec);
            }
        }
        workers
    }

    pub fn has(&self, id: &str) -> bool {
        self.instances.contains_key(id)
    }

    pub fn report(&self) -> GroupReport {
        let instances = self.instances.iter().map(|(id, instance)| InstanceReport {
            id: id.clone(),
            phase: instance.phase,
            protected: true,
            image: None,
        });
        let desired = self.instances.len() as u32;
        GroupReport { desired, max: 12, instances: instances.collect(), ..GroupReport::default() }
    }
}
