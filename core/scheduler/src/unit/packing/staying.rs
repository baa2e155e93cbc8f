//! In a group that restarts, the members that still have their workers choose first. Otherwise a member that has
//! lost its worker takes that of a peer, and both have to fetch their files.

use super::{Packing, PackingTrial, SeatRule, Strategy, SuitedPart, UnitPacker, UsedByWorker};
use muster_model::ids::IndexRef;

impl UnitPacker<'_> {
    /// `None` if all members stay, or none, or if the unit does not fit in this order.
    pub(super) fn pack_staying_first(&self, used: &UsedByWorker, rule: SeatRule<'_>) -> Option<Packing> {
        let mut staying = Vec::new();
        let mut displaced = Vec::new();
        for suited in &self.parts {
            let (kept, lost): (Vec<u32>, Vec<u32>) =
                suited.part.indices.iter().copied().partition(|index| self.can_stay(suited, *index));
            // Replicas spread over machines only if they are placed in one pass.
            if !lost.is_empty() && !suited.part.common.restarts_group() {
                displaced.push((suited, suited.part.indices.clone()));
                continue;
            }
            staying.extend((!kept.is_empty()).then_some((suited, kept)));
            displaced.extend((!lost.is_empty()).then_some((suited, lost)));
        }
        if staying.is_empty() || displaced.is_empty() {
            return None;
        }
        let mut trial = PackingTrial::new(self, Strategy::Safest, used, rule);
        for (suited, indices) in staying.into_iter().chain(displaced) {
            let mut subset = suited.clone();
            subset.part.indices = indices;
            if !trial.place_part(&subset) {
                return None;
            }
        }
        let mut packing = trial.packing;
        packing.placements.sort_by_cached_key(|placement| placement.at);
        Some(packing)
    }

    /// Whether the index is a member of a group, and all its earlier workers still suit it.
    fn can_stay(&self, suited: &SuitedPart<'_>, index: u32) -> bool {
        let part = &suited.part;
        let seating = self.view.seatings.of.get(&IndexRef::new(part.job, part.task, index));
        seating
            .filter(|it| part.common.group.is_some() && !it.workers.is_empty())
            .is_some_and(|it| it.workers.iter().all(|id| suited.workers.binary_search(id).is_ok()))
    }
}
