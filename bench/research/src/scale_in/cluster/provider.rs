//! The provider in the scale-in benchmark. It boots and terminates machines as requested.

use super::{BOOT_MS, Cluster, Event};
use crate::scale_in::machine::{Machine, POOL, name};
use muster_leader::Input;
use muster_scheduler::autoscale::{GroupReport, InstancePhase, InstanceReport, Order};

impl Cluster {
    pub(super) fn boot(&mut self, delay: u64) {
        self.booted += 1;
        self.machines.insert(self.booted, Machine::new(self.booted));
        self.at(delay, Event::Register { machine: self.booted });
    }

    pub(super) fn obey(&mut self, order: Order) {
        match order {
            Order::SetDesired(desired) => {
                self.desired = desired;
                while (self.machines.len() as u32) < desired {
                    self.boot(BOOT_MS);
                }
            }
            Order::Terminate(id) | Order::Release(id) => {
                let Some(number) = self.machines.keys().copied().find(|n| name(*n) == id) else { return };
                self.desired = self.desired.saturating_sub(1);
                self.end_machine(number);
            }
            Order::Hold(_) | Order::Protect(_) => {}
        }
    }

    fn end_machine(&mut self, number: u64) {
        let Some(machine) = self.machines.remove(&number) else { return };
        self.tally.terminated += 1;
        self.tally.took_ms.push(self.now - self.changed_at);
        self.tally.ended_busy += u64::from(!machine.processes.is_empty());
        for process in machine.processes.values() {
            self.reached.insert(process.at, (process.work(self.now), process.milli));
        }
        if let Some(session) = machine.session {
            self.close(session);
        }
    }

    pub(super) fn look(&mut self) {
        let instance = |(number, machine): (&u64, &Machine)| InstanceReport {
            id: name(*number),
            phase: if machine.joined { InstancePhase::InService } else { InstancePhase::Booting },
            protected: false,
            image: None,
        };
        let instances = self.machines.iter().map(instance).collect();
        let desired = self.desired;
        let report = GroupReport { desired, max: 100, instances, ..GroupReport::default() };
        self.lead(Input::Group { pool: POOL.to_owned(), report });
    }
}
