//! Which of several equal idle workers a task takes, so that whole domains of the fabric stay free for gangs. A
//! domain is *broken* if one of its workers is in use. Out of scope: the score, which decides first.

use muster_model::fabric::{DomainId, FabricPlace, FabricTree};
use muster_model::ids::WorkerId;
use muster_model::workers::used_resources::Used;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Whether a worker is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerLoad {
    /// With the number of its group of equal workers.
    Idle(u32),
    Busy,
}

impl WorkerLoad {
    pub(super) fn of(room: u32, used: &Used) -> Self {
        if used.cpu_milli == 0 && used.devices.is_empty() { Self::Idle(room) } else { Self::Busy }
    }
}

/// Level 0 has one domain: the workers that the tree lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct DomainKey {
    level: usize,
    id: DomainId,
}

/// What gangs lose with an idle worker of a domain, the most important first. The default is nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DomainLoss {
    is_whole: bool,
    level: usize,
    idle: usize,
    id: DomainId,
}

#[derive(Debug, Clone, Default)]
struct DomainUse {
    busy: usize,
    /// By their group.
    idle: BTreeMap<u32, BTreeSet<WorkerId>>,
}

impl DomainUse {
    /// `None` if the group has no worker here.
    fn loss(&self, key: DomainKey, room: u32) -> Option<DomainLoss> {
        let idle = self.idle.get(&room)?.len();
        Some(DomainLoss { is_whole: self.busy == 0 && key.level > 0, level: key.level, idle, id: key.id })
    }

    fn count(&mut self, worker: WorkerId, load: WorkerLoad, add: bool) {
        let WorkerLoad::Idle(room) = load else {
            self.busy = if add { self.busy + 1 } else { self.busy - 1 };
            return;
        };
        let idle = self.idle.entry(room).or_default();
        if add {
            idle.insert(worker);
        } else if idle.remove(&worker) && idle.is_empty() {
            self.idle.remove(&room);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CountedWorker {
    place: Option<FabricPlace>,
    load: WorkerLoad,
}

/// The idle workers by domain. Changes are counted at the next choice, because many cancel each other.
#[derive(Debug, Clone, Default)]
pub(super) struct BrokenDomains {
    tree: Arc<FabricTree>,
    places: BTreeMap<WorkerId, FabricPlace>,
    outdated: BTreeSet<WorkerId>,
    counted: BTreeMap<WorkerId, CountedWorker>,
    domains: BTreeMap<DomainKey, DomainUse>,
    /// The domains of each group of idle workers, the least loss first.
    order: BTreeMap<u32, BTreeSet<DomainLoss>>,
}

impl BrokenDomains {
    pub(super) fn new(tree: Arc<FabricTree>) -> Self {
        Self { tree, ..Self::default() }
    }

    pub(super) fn locate(&mut self, worker: WorkerId, place: Option<FabricPlace>) {
        match place {
            Some(place) => self.places.insert(worker, place),
            None => self.places.remove(&worker),
        };
        self.outdate(worker);
    }

    pub(super) fn outdate(&mut self, worker: WorkerId) {
        self.outdated.insert(worker);
    }

    /// Counts the changes. `load_of` gives `None` for a worker that takes no work.
    pub(super) fn settle(&mut self, load_of: impl Fn(WorkerId) -> Option<WorkerLoad>) {
        for worker in std::mem::take(&mut self.outdated) {
            let place = self.places.get(&worker).copied();
            let new = load_of(worker).map(|load| CountedWorker { place, load });
            if self.counted.get(&worker) == new.as_ref() {
                continue;
            }
            if let Some(old) = self.counted.remove(&worker) {
                self.count(worker, old, false);
            }
            if let Some(new) = new {
                self.counted.insert(worker, new);
                self.count(worker, new, true);
            }
        }
    }

    fn count(&mut self, worker: WorkerId, counted: CountedWorker, add: bool) {
        for key in keys(&self.tree, counted.place) {
            let domain = self.domains.entry(key).or_default();
            let rooms: Vec<u32> = match counted.load {
                WorkerLoad::Idle(room) => vec![room],
                // Only the first and the last busy worker change whether the domain is whole.
                WorkerLoad::Busy if domain.busy <= 1 => domain.idle.keys().copied().collect(),
                WorkerLoad::Busy => Vec::new(),
            };
            for room in &rooms {
                if let Some(loss) = domain.loss(key, *room) {
                    self.order.entry(*room).or_default().remove(&loss);
                }
            }
            domain.count(worker, counted.load, add);
            for room in rooms {
                self.order.entry(room).or_default().extend(domain.loss(key, room));
            }
        }
    }

    /// The worker of a group with the least loss. `None` if the group is busy.
    pub(super) fn first_of(&self, room: u32) -> Option<(DomainLoss, WorkerId)> {
        let loss = *self.order.get(&room)?.first()?;
        let domain = self.domains.get(&DomainKey { level: loss.level, id: loss.id })?;
        Some((loss, *domain.idle.get(&room)?.first()?))
    }

    /// `None` if the worker is busy.
    pub(super) fn loss_of(&self, worker: WorkerId) -> Option<DomainLoss> {
        let counted = self.counted.get(&worker)?;
        let WorkerLoad::Idle(room) = counted.load else { return None };
        keys(&self.tree, counted.place).filter_map(|key| self.domains.get(&key)?.loss(key, room)).min()
    }
}

fn keys(tree: &FabricTree, place: Option<FabricPlace>) -> impl Iterator<Item = DomainKey> {
    let domains = place.into_iter().flat_map(|place| tree.domains(place));
    let known = (1..).zip(domains).map(|(level, id)| DomainKey { level, id });
    known.chain(place.is_none().then(DomainKey::default))
}
