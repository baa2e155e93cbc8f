//! Groups of equal workers with equal used resources. A group gets one score, however many workers
//! it has.

use super::score::Free;
use muster_model::compat::new_settings::is_new_worker;
use muster_model::ids::WorkerId;
use muster_model::jobs::placement::WHOLE;
use muster_model::workers::task_paths::PATHS_LABEL;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::{Device, INSTANCE_LABEL, WorkerSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// A kind of worker: everything except name and address. Constraints give the same result for all
/// workers of a kind, unless they name a worker.
#[derive(Debug, Clone)]
pub(crate) struct Kind {
    /// Spec of one of the workers.
    pub spec: WorkerSpec,
    /// Number of the first device's model. 0 without devices.
    pub model: u32,
}

/// The key of a kind.
pub(crate) fn kind_key(spec: &WorkerSpec) -> String {
    format!("{:?}", kind_attributes(spec))
}

/// Whether the keys are equal. This is many times as fast as writing one.
pub(crate) fn is_same_kind(a: &WorkerSpec, b: &WorkerSpec) -> bool {
    kind_attributes(a) == kind_attributes(b)
}

/// What distinguishes kinds. It contains the attributes of devices that a request can use.
fn kind_attributes<'a>(spec: &'a WorkerSpec) -> impl PartialEq + Debug + 'a {
    let device = |d: &'a Device| {
        ((d.full_name(), d.memory, d.compute_capability, d.absent), (d.numa, &d.links, &d.mig))
    };
    let devices: Vec<_> = spec.devices.iter().map(device).collect();
    // The instance ID and the paths are left out, because otherwise each worker could be a kind of its own.
    let is_common = |name: &str| name != INSTANCE_LABEL && name != PATHS_LABEL;
    let labels: BTreeMap<_, _> = spec.labels.iter().filter(|(name, _)| is_common(name)).collect();
    let amounts = (spec.cpu_milli, spec.memory, spec.disk, spec.spot, &spec.cuda, &spec.driver);
    (&spec.pool, labels, amounts, devices, is_new_worker(&spec.version))
}

/// The key of a group: kind, used CPUs, memory and disk, used devices, what other programs use of the devices,
/// and whether the workers are suspect or late.
pub(crate) type RoomKey = (u32, u64, u64, u64, Vec<(u16, u16, u64)>, Vec<ForeignUse>, (bool, bool));

/// What programs outside of Muster use of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ForeignUse {
    Process { device: u16 },
    Memory { device: u16, bytes: u64 },
}

pub(crate) fn room_key(kind: u32, used: &Used) -> RoomKey {
    let devices = used.devices.iter().map(|(number, taken)| (*number, taken.milli, taken.memory)).collect();
    let processes = used.foreign.iter().map(|device| ForeignUse::Process { device: *device });
    let memory = used.foreign_memory.iter().map(|(&device, &bytes)| ForeignUse::Memory { device, bytes });
    let foreign = processes.chain(memory).collect();
    (kind, used.cpu_milli, used.memory, used.disk, devices, foreign, (used.suspect, used.late))
}

/// Workers of one kind with the same used resources.
#[derive(Debug, Clone)]
pub(crate) struct Room {
    pub kind: u32,
    pub used: Used,
    pub free: Free,
    /// Worth by the current demand profile.
    pub worth: i64,
    /// The workers. If empty, the group was removed and its number can be reused.
    pub members: BTreeSet<WorkerId>,
    /// Last change of the group, as the index's number of changes.
    pub changed: u64,
}

/// Free resources of a worker. Attempts of an older incarnation may use more than it has, or
/// devices that it no longer has.
pub(crate) fn free_of(spec: &WorkerSpec, used: &Used) -> Free {
    let left = |(number, device): (u16, &Device)| match device.mig {
        _ if device.absent || used.is_taken(number, device.memory) => 0,
        Some(_) => 0,
        None => WHOLE.saturating_sub(used.device(number).milli),
    };
    Free {
        cpu_milli: spec.cpu_milli.saturating_sub(used.cpu_milli),
        memory: spec.memory.saturating_sub(used.memory),
        devices: (0_u16..).zip(&spec.devices).map(left).collect(),
    }
}

/// Groups by number and by key. Numbers are reused.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rooms {
    pub all: Vec<Room>,
    pub by_key: BTreeMap<RoomKey, u32>,
    gone: Vec<u32>,
}

impl Rooms {
    pub(crate) fn get(&self, room: u32) -> Option<&Room> {
        self.all.get(room as usize)
    }

    /// Removes a worker from its group. Returns whether the group is empty now.
    pub(crate) fn leave(&mut self, number: u32, worker: WorkerId) -> bool {
        let Some(room) = self.all.get_mut(number as usize) else { return false };
        room.members.remove(&worker);
        let last = room.members.is_empty();
        if last {
            let key = room_key(room.kind, &room.used);
            self.by_key.remove(&key);
            self.gone.push(number);
        }
        last
    }

    /// Adds a group and returns its number.
    pub(crate) fn put(&mut self, key: RoomKey, room: Room) -> u32 {
        let number = match self.gone.pop() {
            Some(number) => {
                let old = &mut self.all[number as usize];
                *old = Room { changed: old.changed, ..room };
                number
            }
            None => {
                self.all.push(room);
                self.all.len() as u32 - 1
            }
        };
        self.by_key.insert(key, number);
        number
    }
}
