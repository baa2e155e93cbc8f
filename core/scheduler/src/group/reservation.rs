//! Chooses the workers that a waiting group reserves: all that it needs, or none. Out of scope: when these
//! become free, and which tasks may use them until then (`reserving`).

use crate::plan::Cycle;
use crate::preempt::several_seats::least;
use crate::reserving::backfill::{Holding, planned};
use crate::reserving::first_free::{Free, Start};
use crate::reserving::reservations::{Need, TaskReservation};
use crate::unit::packing::{Packing, UnitPacker};
use crate::unit::part::UnitPart;
use crate::view::View;
use muster_model::command::Placement;
use muster_model::ids::WorkerId;
use muster_model::jobs::placement::Seat;
use muster_model::time::Tick;
use muster_model::workers::resources::{GpuAmount, GpuLink, Resources};
use std::collections::{BTreeMap, BTreeSet};

impl Cycle {
    /// The reservation of a group on some of these workers, and the number of looks that it took.
    pub(crate) fn search_for_group<'a>(
        &mut self,
        view: &'a View,
        need: &Need,
        parts: Vec<UnitPart<'a>>,
        workers: &BTreeSet<WorkerId>,
        placements: &[Placement],
    ) -> (Option<TaskReservation>, usize) {
        let mut packer = UnitPacker::new(view, &mut self.facts, &need.asker.spec, parts, self.now);
        packer.parts.iter_mut().for_each(|suited| suited.workers.retain(|id| workers.contains(id)));
        let held = self.first_free_for_group(view, need, &packer, placements);
        (held, packer.looks.get())
    }

    fn first_free_for_group(
        &self,
        view: &View,
        need: &Need,
        packer: &UnitPacker<'_>,
        placements: &[Placement],
    ) -> Option<TaskReservation> {
        // 1. The attempts in the order of their ends. Among unknown ends, the workers of the last cycle come
        //    first: a reservation that moves would wait forever.
        let mut holdings = planned(view, placements, self.now);
        let mut ends: Vec<(WorkerId, Holding<'_>)> = Vec::new();
        for worker in packer.workers() {
            let of_worker = holdings.entry(worker).or_default();
            of_worker.extend(view.holdings(worker));
            ends.extend(of_worker.iter().map(|holding| (worker, *holding)));
        }
        let old = view.backfill.held.iter().find(|held| held.need.asker.class == need.asker.class);
        let is_new = |id: &WorkerId| old.is_none_or(|old| !old.later.contains_key(id));
        ends.sort_by_cached_key(|(id, holding)| (holding.end, is_new(id), holdings[id].len(), *id));
        // 2. The first moment at which the group fits, if possible without waiting for earlier reservations.
        let first_fit = |may_follow: bool| {
            let rule = |_: &UnitPart<'_>, seat: &Seat, _: &Packing| {
                may_follow || self.reservations.ahead_on(&need.asker, seat.worker, self.now).next().is_none()
            };
            least(ends.len(), |count| {
                let mut used = self.used.clone();
                for (id, holding) in &ends[..count] {
                    let used = used.entry(*id).or_insert_with(|| view.workers[id].used.clone());
                    used.give_back(holding.resources, holding.devices);
                }
                packer.pack(&used, &rule)
            })
        };
        let (_, packing) = first_fit(false).or_else(|| first_fit(true))?;
        // 3. From here on, all that it needs on one worker counts as one request.
        let needs = needs_by_worker(view, &packing);
        let mut found: Vec<Free<'_>> = Vec::new();
        for (id, resources) in &needs {
            let free = self.free_on(view, resources, *id, holdings.remove(id)?)?;
            found.push(self.after_earlier_tasks(&need.asker, free)?);
        }
        let at = found.iter().map(|free| free.end).fold(self.now, Tick::max);
        let is_admitted = needs.keys().all(|id| self.reservations.admits(&need.asker, *id, at));
        let start = Start { workers: found.iter().collect(), at, postponed: 0 };
        is_admitted.then(|| self.reservation_at(view, need, start, needs))
    }
}

fn needs_by_worker(view: &View, packing: &Packing) -> BTreeMap<WorkerId, Resources> {
    let mut needs: BTreeMap<WorkerId, Resources> = BTreeMap::new();
    for placement in &packing.placements {
        let Some((_, common)) = view.task_of(placement.at) else { continue };
        for seat in &placement.seats {
            let own = &packing.own[&seat.worker];
            let sum = Resources { cpu_milli: own.cpu_milli, memory: own.memory, disk: own.disk, gpus: None };
            match (&mut needs.entry(seat.worker).or_insert(sum).gpus, &common.resources.gpus) {
                (_, None) => {}
                (gpus @ None, first) => gpus.clone_from(first),
                (Some(gpus), Some(_)) => {
                    let count = own.devices.len() as u32;
                    gpus.link = GpuLink::default();
                    gpus.amount = match &gpus.amount {
                        GpuAmount::Mig(profile, _) => GpuAmount::Mig(profile.clone(), count),
                        GpuAmount::Whole(_) | GpuAmount::Fraction(_) => GpuAmount::Whole(count),
                    };
                }
            }
        }
    }
    needs
}
