//! Index of the free capacity, queried for the best placement of a request. It is kept between
//! scheduling cycles and updated incrementally.
//!
//! The cost of a query depends on the changes since the last query for the same request, not on the
//! size of the cluster. Equal workers form one group (`worker_group`), and each request keeps the
//! groups sorted by its own scores (`ranking`).

use super::broken_domains::{BrokenDomains, DomainLoss, WorkerLoad};
use super::demand_profile::{Mix, SHARES, Shape};
use super::ranking::{Ask, Ranking, Scale, best_score, offer};
use super::scarcity::{PRESSURE, Scarcity};
use super::score::{Lens, SCARCE, Score};
use super::worker_group::{Kind, Room, Rooms, free_of, is_same_kind, kind_key, room_key};
use muster_model::fabric::{FabricPlace, FabricTree};
use muster_model::ids::WorkerId;
use muster_model::jobs::placement::Share;
use muster_model::workers::resources::{Resources, model_matches};
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::WorkerSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of requests with a stored ranking. Above it, the least recently used ranking is
/// removed. A ranking of 10,000 groups takes about half a MiB.
const RANKINGS_MAX: usize = 256;

/// Index of the free capacity of all usable workers.
#[derive(Debug, Clone, Default)]
pub struct CapacityIndex {
    kinds: Vec<Kind>,
    kind_numbers: BTreeMap<String, u32>,
    /// The kind of the last worker that was set. The next one usually has the same.
    last_kind: u32,
    /// Names of device models. The number of a model is its position plus 1.
    models: Vec<String>,
    rooms: Rooms,
    of: BTreeMap<WorkerId, u32>,
    /// Groups by their last change.
    changes: BTreeMap<u64, u32>,
    changed: u64,
    rankings: BTreeMap<Ask, Ranking>,
    asked: u64,
    mix: Mix,
    /// Whether the current demand profile and all kinds of workers are included in the scores.
    current: bool,
    lenses: BTreeMap<u32, Lens>,
    scarcity: Scarcity,
    /// Free thousandths of devices by model.
    free: BTreeMap<u32, u64>,
    /// CPUs (in thousandths) and GPUs of all workers with GPUs, and their ratio when the demand
    /// profile was last applied.
    cpu_milli: u64,
    gpus: u64,
    cpu_per_gpu: u64,
    /// `None` without a tree of the fabric.
    domains: Option<BrokenDomains>,
}

impl CapacityIndex {
    /// The demand profile, to record the requests of new tasks.
    pub fn mix(&mut self) -> &mut Mix {
        &mut self.mix
    }

    /// Replaces the tree. Each worker then needs [`Self::locate`].
    pub(crate) fn set_fabric(&mut self, fabric: &Arc<FabricTree>) {
        self.domains = (!fabric.is_empty()).then(|| BrokenDomains::new(Arc::clone(fabric)));
    }

    /// Sets the place of a worker in the tree.
    pub(crate) fn locate(&mut self, worker: WorkerId, place: Option<FabricPlace>) {
        if let Some(domains) = &mut self.domains {
            domains.locate(worker, place);
        }
    }

    fn outdate_domains(&mut self, worker: WorkerId) {
        if let Some(domains) = &mut self.domains {
            domains.outdate(worker);
        }
    }

    fn settle_domains(&mut self) {
        let Some(domains) = &mut self.domains else { return };
        domains.settle(|worker| {
            let room = *self.of.get(&worker)?;
            Some(WorkerLoad::of(room, &self.rooms.get(room)?.used))
        });
    }

    /// The worker that a task takes from a group.
    fn first_of(&self, room: u32) -> Option<(DomainLoss, WorkerId)> {
        let idle = self.domains.as_ref().and_then(|domains| domains.first_of(room));
        idle.or_else(|| Some((DomainLoss::default(), *self.rooms.get(room)?.members.first()?)))
    }

    /// Sets the resources in use on a worker. Also adds new and changed workers.
    pub fn set(&mut self, worker: WorkerId, spec: &WorkerSpec, used: &Used) {
        if !self.kinds.get(self.last_kind as usize).is_some_and(|last| is_same_kind(&last.spec, spec)) {
            self.last_kind = self.kind(spec);
        }
        self.enter(worker, self.last_kind, used);
    }

    /// Sets the resources in use on a worker, if the index contains it.
    pub fn update(&mut self, worker: WorkerId, used: &Used) {
        if let Some(kind) = self.of.get(&worker).and_then(|room| self.rooms.get(*room)).map(|room| room.kind)
        {
            self.enter(worker, kind, used);
        }
    }

    /// Removes a worker, so that nothing is placed on it.
    pub fn remove(&mut self, worker: WorkerId) {
        if let Some(number) = self.of.remove(&worker) {
            self.leave(number, worker);
            self.outdate_domains(worker);
        }
    }

    fn leave(&mut self, number: u32, worker: WorkerId) {
        self.count(number, false);
        if self.rooms.leave(number, worker) {
            self.note(number);
        }
    }

    /// Removes workers while an index is placed that avoids them. Returns them with their kinds,
    /// for [`Self::show`].
    pub(crate) fn hide(&mut self, workers: &[WorkerId]) -> Vec<(WorkerId, u32)> {
        let of_kind = |id: &WorkerId| Some((*id, self.rooms.get(*self.of.get(id)?)?.kind));
        let hidden: Vec<(WorkerId, u32)> = workers.iter().filter_map(of_kind).collect();
        hidden.iter().for_each(|(worker, _)| self.remove(*worker));
        hidden
    }

    /// Adds a hidden worker again.
    pub(crate) fn show(&mut self, (worker, kind): (WorkerId, u32), used: &Used) {
        self.enter(worker, kind, used);
    }

    fn enter(&mut self, worker: WorkerId, kind: u32, used: &Used) {
        let key = room_key(kind, used);
        let existing = self.rooms.by_key.get(&key).copied();
        match self.of.get(&worker).copied() {
            Some(old) if Some(old) == existing => return,
            Some(old) => self.leave(old, worker),
            None => {}
        }
        let number = match existing {
            Some(number) => number,
            None => {
                let Kind { spec, model } = &self.kinds[kind as usize];
                let free = free_of(spec, used);
                let worth = self.lenses.get(model).map_or(0, |lens| lens.worth(&free));
                let (used, members) = (used.clone(), BTreeSet::new());
                let number = self.rooms.put(key, Room { kind, used, free, worth, members, changed: 0 });
                self.note(number);
                number
            }
        };
        self.rooms.all[number as usize].members.insert(worker);
        self.of.insert(worker, number);
        self.outdate_domains(worker);
        self.count(number, true);
    }

    /// Records a change of the group.
    fn note(&mut self, number: u32) {
        self.changed += 1;
        let room = &mut self.rooms.all[number as usize];
        if self.changes.get(&room.changed) == Some(&number) {
            self.changes.remove(&room.changed);
        }
        room.changed = self.changed;
        self.changes.insert(self.changed, number);
    }

    /// Adds or removes one worker of the group in the totals.
    fn count(&mut self, number: u32, more: bool) {
        let Some(room) = self.rooms.get(number) else { return };
        let Kind { spec, model } = &self.kinds[room.kind as usize];
        let free = self.free.entry(*model).or_default();
        let sum = |a: u64, b: u64| if more { a + b } else { a.saturating_sub(b) };
        *free = sum(*free, room.free.gpu_milli());
        if !spec.devices.is_empty() {
            self.cpu_milli = sum(self.cpu_milli, spec.cpu_milli);
            self.gpus = sum(self.gpus, spec.devices.len() as u64);
        }
    }

    fn kind(&mut self, spec: &WorkerSpec) -> u32 {
        let key = kind_key(spec);
        if let Some(number) = self.kind_numbers.get(&key) {
            return *number;
        }
        let model = spec.devices.first().map_or(0, |device| {
            self.models.iter().position(|m| m == device.full_name()).unwrap_or_else(|| {
                self.models.push(device.full_name().to_owned());
                self.models.len() - 1
            }) as u32
                + 1
        });
        self.kinds.push(Kind { spec: spec.clone(), model });
        self.kind_numbers.insert(key, self.kinds.len() as u32 - 1);
        self.current = false;
        self.kinds.len() as u32 - 1
    }

    /// Applies the current demand profile if it has changed enough. All groups get new scores then.
    pub(crate) fn renew(&mut self) {
        if self.current && !self.mix.is_renewed() {
            return;
        }
        self.current = true;
        self.cpu_per_gpu = self.cpu_milli / self.gpus.max(1);
        let typical = self.mix.typical();
        let models = &self.models;
        let accepts = |shape: &Shape, name: &str| {
            shape.models.is_empty() || shape.models.iter().any(|wanted| model_matches(wanted, name))
        };
        let numbered = || (1_u32..).zip(models);
        self.scarcity = Scarcity::new(&typical, |shape| {
            numbered().filter(|(_, name)| accepts(shape, name)).map(|(number, _)| number).collect()
        });
        self.lenses = numbered()
            .map(|(number, name)| (number, Lens::new(&typical, |shape| accepts(shape, name))))
            .chain([(0, Lens::default())])
            .collect();
        for room in self.rooms.all.iter_mut().filter(|room| !room.members.is_empty()) {
            let lens = self.lenses.get(&self.kinds[room.kind as usize].model);
            room.worth = lens.map_or(0, |lens| lens.worth(&room.free));
        }
        self.rankings.clear();
    }

    /// The best placement for a request: the worker and the shares of its devices. `holds` returns
    /// whether the constraints hold for a worker with this spec.
    pub fn choose(
        &mut self,
        ask: &Ask,
        holds: impl FnMut(&WorkerSpec) -> bool,
    ) -> Option<(WorkerId, Vec<Share>)> {
        self.renew();
        self.settle_domains();
        let mut ranking = self.rankings.get_mut(ask).map(std::mem::take).unwrap_or_default();
        self.refresh(ask, &mut ranking, holds);
        let over = self.scarcity.over(&self.free);
        // Among equal placements, the worker in the most broken domain, then that with the lowest ID.
        let best = ranking.best().filter_map(|(model, score, rooms)| {
            let first = |room| Some((self.first_of(room)?, room));
            let (worker, room) = rooms.filter_map(first).min()?;
            Some((with_scarcity(score, &ask.resources, over.get(&model)), worker, room))
        });
        let best = best.min();
        self.asked += 1;
        ranking.asked = self.asked;
        let chosen = best.and_then(|(_, (_, worker), number)| {
            let room = self.rooms.get(number)?;
            let kind = &self.kinds[room.kind as usize];
            let accepted = ranking.accepted(room.kind, ask, kind, || false);
            Some((worker, offer(ask, accepted, room, &self.scale())?.1))
        });
        match self.rankings.get_mut(ask) {
            Some(old) => *old = ranking,
            None => {
                self.rankings.insert(ask.clone(), ranking);
                self.forget();
            }
        }
        chosen
    }

    /// The cost of a request on one worker and its shares there, without a look at constraints. Call it after
    /// a choice. `None` if the worker is hidden or has no room.
    pub(crate) fn offer_of(&self, ask: &Ask, worker: WorkerId) -> Option<(i64, Vec<Share>)> {
        let room = self.rooms.get(*self.of.get(&worker)?)?;
        let kind = &self.kinds[room.kind as usize];
        let accepted = Ranking::default().accepted(room.kind, ask, kind, || true).clone();
        let (score, shares) = offer(ask, &accepted, room, &self.scale())?;
        let over = self.scarcity.over(&self.free);
        Some((with_scarcity(score, &ask.resources, over.get(&kind.model)).cost, shares))
    }

    fn scale(&self) -> Scale<'_> {
        Scale { kinds: &self.kinds, lenses: &self.lenses, cpu_per_gpu: self.cpu_per_gpu }
    }

    fn refresh(&self, ask: &Ask, ranking: &mut Ranking, mut holds: impl FnMut(&WorkerSpec) -> bool) {
        let scale = self.scale();
        for number in self.changes.range(ranking.seen + 1..).map(|(_, number)| *number) {
            let Some(room) = self.rooms.get(number) else { continue };
            let kind = &self.kinds[room.kind as usize];
            let place = if room.members.is_empty() {
                None
            } else {
                let accepted = ranking.accepted(room.kind, ask, kind, || holds(&kind.spec));
                best_score(ask, accepted, room, &scale).map(|score| (kind.model, score))
            };
            ranking.set(number, place);
        }
        ranking.seen = self.changed;
    }

    fn forget(&mut self) {
        if self.rankings.len() > RANKINGS_MAX {
            let oldest = self.rankings.iter().min_by_key(|(_, ranking)| ranking.asked);
            if let Some(ask) = oldest.map(|(ask, _)| ask.clone()) {
                self.rankings.remove(&ask);
            }
        }
    }

    /// The same choice, computed for each worker. Needed for requests whose constraints name a
    /// worker, and to check [`Self::choose`].
    pub fn choose_among(
        &mut self,
        ask: &Ask,
        mut holds: impl FnMut(WorkerId) -> bool,
    ) -> Option<(WorkerId, Vec<Share>)> {
        self.renew();
        self.settle_domains();
        let over = self.scarcity.over(&self.free);
        let scale = self.scale();
        let places = self.of.iter().filter_map(|(worker, room)| {
            let room = self.rooms.get(*room)?;
            let kind = &self.kinds[room.kind as usize];
            let accepted = Ranking::default().accepted(room.kind, ask, kind, || holds(*worker)).clone();
            let (score, shares) = offer(ask, &accepted, room, &scale)?;
            let loss = self.domains.as_ref().and_then(|domains| domains.loss_of(*worker)).unwrap_or_default();
            Some((with_scarcity(score, &ask.resources, over.get(&kind.model)), loss, *worker, shares))
        });
        places.min().map(|(_, _, worker, shares)| (worker, shares))
    }
}

/// Adds the cost of a scarce model to a score. `over` is the excess pressure on the model.
fn with_scarcity(score: Score, resources: &Resources, over: Option<&u64>) -> Score {
    let milli = Shape::of(resources).map_or(0, |shape| shape.gpu_milli());
    let scarce = SCARCE * milli * over.copied().unwrap_or(0) * (SHARES / PRESSURE);
    Score { cost: score.cost.saturating_add(i64::try_from(scarce).unwrap_or(i64::MAX)), ..score }
}
