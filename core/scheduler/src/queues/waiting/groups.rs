//! What a group that starts as a whole needs from pools. The autoscaler only counts empty machines, so this
//! leaves out the indices that fit on busy workers or outside of pools.

use super::Waiting;
use crate::group::known::GroupStart;
use crate::plan::LOOKS_MAX;
use crate::unit::packing::{UnitPacker, UsedByWorker};
use crate::unit::part::UnitPart;
use crate::view::{Class, View};
use crate::workers::facts::Facts;
use muster_model::ids::WorkerId;
use muster_model::queues::InUse;
use muster_model::training::group::GroupId;
use muster_state::Unit;
use std::collections::BTreeMap;

/// The groups that a list of waiting tasks has already.
#[derive(Default)]
pub(super) struct ListedGroups {
    /// With whether each starts as a whole.
    listed: BTreeMap<GroupId, bool>,
    /// What each asks for, with the indices that need no machine.
    pub asked: BTreeMap<Unit, InUse>,
    facts: Facts,
    looks: usize,
}

impl ListedGroups {
    /// Adds the group of the class to `all`, unless it cannot start. Returns `false` if the indices of the class
    /// start alone.
    pub fn add_whole<'a>(&mut self, view: &'a View, class: Class, all: &mut Vec<Waiting<'a>>) -> bool {
        if view.groups.is_empty() {
            return false;
        }
        let spec = &view.jobs[&class.1].spec;
        let Some(role) = spec.commons[class.2 as usize].group else { return false };
        let id = GroupId { job: class.1, number: role.number };
        if let Some(is_whole) = self.listed.get(&id) {
            return *is_whole;
        }
        let returns = view.groups.get(&id).is_some_and(|group| view.tick < group.state.kept_until);
        let parts = match view.group_start(id) {
            GroupStart::Alone => {
                self.listed.insert(id, false);
                return false;
            }
            GroupStart::Together(parts) => parts,
            // As for an evicted gang, the machines boot while it stops.
            GroupStart::Blocked if returns => UnitPart::all(spec, id),
            GroupStart::Blocked => Vec::new(),
        };
        self.listed.insert(id, true);
        if !parts.is_empty() && self.looks <= LOOKS_MAX {
            self.add_lacking(view, id, parts, all);
        }
        true
    }

    /// Each group counts the same free room. If another one takes it, a later decision adds machines.
    fn add_lacking<'a>(
        &mut self,
        view: &'a View,
        id: GroupId,
        parts: Vec<UnitPart<'a>>,
        all: &mut Vec<Waiting<'a>>,
    ) {
        let job = &view.jobs[&id.job];
        let unit = Unit::Group(id);
        self.asked.insert(unit, UnitPart::asked(&parts));
        let mut packer = UnitPacker::new(view, &mut self.facts, &job.spec, parts, view.tick);
        packer.retain_workers(|worker| is_uncounted(view, id, worker));
        let packing = packer.pack_some(&without_own(view, id), &|_, _, _| true);
        self.looks += packer.looks.get();
        for part in packer.parts.iter().map(|it| &it.part).filter(|part| packing.lacks(part) > 0) {
            all.push(view.demand_of(job, unit, part.task, packing.lacks(part) as u64));
        }
    }
}

/// Whether the group may use the free room of a worker, and the autoscaler does not see that room.
fn is_uncounted(view: &View, group: GroupId, worker: WorkerId) -> bool {
    let has_pool = view.fleet.pools.contains_key(&view.workers[&worker].worker.spec.pool);
    let mut holders = view.task_reservations().iter().filter(|held| held.keeps(worker)).map(|held| held.at());
    let is_first = view.tick < view.groups[&group].state.kept_until
        || holders.next().is_none_or(|at| view.group_id(at.job, at.task) == Some(group));
    (!has_pool || view.tokens_of(worker).next().is_some())
        && is_first
        && view.gang_with_spare(worker).is_none()
}

/// The use of the group's workers when its attempts have stopped.
fn without_own(view: &View, group: GroupId) -> UsedByWorker {
    let mut used = UsedByWorker::new();
    view.groups[&group].live.iter().for_each(|token| view.free_in(*token, &mut used));
    used
}
