//! Resources in use on a worker.

use super::foreign_memory::{is_taken, leaves_room};
use super::resources::{GpuRequest, Resources};
use crate::jobs::attempt::Attempt;
use crate::jobs::placement::{DeviceUse, Seat, Share, WHOLE};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Resources that the live attempts of a worker use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Used {
    pub cpu_milli: u64,
    pub memory: u64,
    pub disk: u64,
    /// Devices that are at least partly in use.
    pub devices: BTreeMap<u16, DeviceUse>,
    /// Devices with processes that do not belong to Muster. Only the leader's view has them, from
    /// the workers' telemetry.
    pub foreign: BTreeSet<u16>,
    /// Whether attempts recently failed on the worker within seconds and none succeeded. Only the
    /// leader's view has it, from the circuit breakers.
    pub suspect: bool,
    /// Whether the worker has missed heartbeats. Only the leader's view has it.
    pub late: bool,
    /// Bytes that programs outside of Muster hold, by device number. The state's own sums lack them, because
    /// they do not come from attempts.
    #[serde(skip)]
    pub foreign_memory: BTreeMap<u16, u64>,
}

impl Used {
    /// Adds the resources of an attempt. Its shares have their memory in bytes.
    pub fn take(&mut self, resources: &Resources, shares: &[Share]) {
        self.cpu_milli += resources.cpu_milli;
        self.memory += resources.memory;
        self.disk += resources.disk;
        for share in shares {
            let taken = self.devices.entry(share.device).or_default();
            taken.milli += share.milli;
            taken.memory += share.memory;
        }
    }

    /// Removes the resources of an attempt that has ended.
    pub fn give_back(&mut self, resources: &Resources, shares: &[Share]) {
        self.cpu_milli = self.cpu_milli.saturating_sub(resources.cpu_milli);
        self.memory = self.memory.saturating_sub(resources.memory);
        self.disk = self.disk.saturating_sub(resources.disk);
        for share in shares {
            if let Entry::Occupied(mut taken) = self.devices.entry(share.device) {
                let use_ = taken.get_mut();
                use_.milli = use_.milli.saturating_sub(share.milli);
                use_.memory = use_.memory.saturating_sub(share.memory);
                if use_.milli == 0 {
                    taken.remove();
                }
            }
        }
    }

    /// Adds what a live attempt uses on the worker of `seat`. `resources` are those of its task.
    pub fn take_seat(&mut self, attempt: &Attempt, resources: &Resources, seat: &Seat) {
        if attempt.is_storing() {
            self.disk += resources.disk;
        } else {
            self.take(resources, &seat.devices);
        }
    }

    /// Removes what [`Self::take_seat`] has added for an attempt in the same state.
    pub fn give_back_seat(&mut self, attempt: &Attempt, resources: &Resources, seat: &Seat) {
        if attempt.is_storing() {
            self.disk = self.disk.saturating_sub(resources.disk);
        } else {
            self.give_back(resources, &seat.devices);
        }
    }

    /// Adds the amounts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.cpu_milli += other.cpu_milli;
        self.memory += other.memory;
        self.disk += other.disk;
        for (device, taken) in &other.devices {
            let own = self.devices.entry(*device).or_default();
            own.milli += taken.milli;
            own.memory += taken.memory;
        }
    }

    /// Raises each amount to at least that of `other`.
    pub fn cover(&mut self, other: &Self) {
        self.cpu_milli = self.cpu_milli.max(other.cpu_milli);
        self.memory = self.memory.max(other.memory);
        self.disk = self.disk.max(other.disk);
        for (device, taken) in &other.devices {
            let own = self.devices.entry(*device).or_default();
            own.milli = own.milli.max(taken.milli);
            own.memory = own.memory.max(taken.memory);
        }
    }

    /// The used part of a device.
    #[must_use]
    pub fn device(&self, number: u16) -> DeviceUse {
        self.devices.get(&number).copied().unwrap_or_default()
    }

    /// The share that the request gets of a device with `total` bytes. `None` if attempts or other programs leave
    /// too little of it.
    #[must_use]
    pub fn free_share(&self, request: &GpuRequest, device: u16, total: u64) -> Option<Share> {
        let share = request.share_of(device, total);
        (self.has_room(&share, total) && !self.is_crowded(request, device, total)).then_some(share)
    }

    /// Whether the memory of programs outside of Muster keeps the request from a device with `total` bytes.
    #[must_use]
    pub fn is_crowded(&self, request: &GpuRequest, device: u16, total: u64) -> bool {
        let Some(foreign) = self.foreign_memory.get(&device) else { return false };
        !leaves_room(request, *foreign, self.device(device).memory, total)
    }

    /// Whether programs outside of Muster hold so much of a device that most requests avoid it.
    #[must_use]
    pub fn is_taken(&self, device: u16, total: u64) -> bool {
        self.foreign_memory.get(&device).is_some_and(|foreign| is_taken(*foreign, total))
    }

    /// Whether the share fits on a device with `total` bytes in addition to the existing use.
    #[must_use]
    pub fn has_room(&self, share: &Share, total: u64) -> bool {
        let taken = self.device(share.device);
        taken.milli + share.milli <= WHOLE && taken.memory.saturating_add(share.bytes(total)) <= total
    }
}
