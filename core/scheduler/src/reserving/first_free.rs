//! Chooses the workers on which a waiting unit can start first. All seats start together, so the reservations
//! of operators must admit the unit on all of its workers at the same time. Out of scope: when the attempts on
//! a worker end (`backfill`).

use super::backfill::{End, Holding};
use super::reservations::{Asker, Reservations};
use crate::unit::domains::first_sufficient;
use crate::view::View;
use muster_model::ids::WorkerId;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::workers::used_resources::Used;
use muster_state::Unit;

/// A task holds workers for at most this long while it waits for the reservation of an operator, ms. Otherwise
/// maintenance in three weeks would keep them from all tasks without a time limit until then.
const HORIZON_MS: u64 = 24 * 3_600_000;

/// How a worker becomes free for a request.
pub(crate) struct Free<'a> {
    pub worker: WorkerId,
    /// Number of awaited tasks, of those whose end is unknown, and the last end of the others.
    pub awaited: usize,
    pub unlimited: usize,
    pub end: Tick,
    /// The groups of the awaited attempts whose end is unknown.
    pub open_groups: Vec<GroupId>,
    /// Whether a waiting task has the worker first.
    pub is_shared: bool,
    /// What is in use without the awaited attempts, and the other attempts.
    pub used: Used,
    pub others: Vec<Holding<'a>>,
}

impl Free<'_> {
    /// What the attempts that are not awaited still use at this time.
    pub fn used_at(&self, start: Tick) -> Used {
        let mut used = self.used.clone();
        for other in self.others.iter().filter(|other| other.end <= End::At(start)) {
            used.give_back(other.resources, other.devices);
        }
        used
    }
}

/// The workers for all ranks, and the earliest time that suits all of them.
pub(crate) struct Start<'a> {
    pub workers: Vec<&'a Free<'a>>,
    pub at: Tick,
    /// Number of these workers on which the reservation of an operator has to end first.
    pub postponed: usize,
}

/// A worker, and the time from which the task can have it.
#[derive(Clone, Copy)]
struct Offer<'a> {
    free: &'a Free<'a>,
    from: Tick,
}

impl Offer<'_> {
    fn is_postponed(&self) -> bool {
        self.from > self.free.end
    }
}

/// The first start on the workers in `found`. `None` if they are too few, or an operator keeps them too long.
pub(crate) fn first_free<'a>(
    view: &View,
    reservations: &Reservations,
    asker: &Asker,
    unit: Unit,
    found: &'a [Free<'a>],
    now: Tick,
) -> Option<Start<'a>> {
    let earliest = if unit.is_group() { found.iter().map(|free| free.end).fold(now, Tick::max) } else { now };
    let start = |may_wait: bool| {
        let mut offers: Vec<Offer<'a>> = found.iter().map(|free| Offer { free, from: free.end }).collect();
        let mut at = earliest;
        // Each further round passes at least one reservation of an operator.
        loop {
            for offer in &mut offers {
                let wanted = offer.from.max(at);
                let admitted = reservations.admits_from(asker, offer.free.worker, wanted);
                if admitted > wanted {
                    offer.from = admitted;
                }
            }
            offers.retain(|offer| may_wait || !offer.is_postponed());
            let chosen = if unit.is_group() {
                // Its packing needs each of these workers.
                (offers.len() == found.len()).then(|| offers.clone())?
            } else {
                first_offers(view, asker.common(), &mut offers)?
            };
            at = chosen.iter().map(|offer| offer.from).fold(at, Tick::max);
            if chosen.iter().all(|offer| reservations.admits(asker, offer.free.worker, at)) {
                let postponed = chosen.iter().filter(|offer| offer.is_postponed()).count();
                let workers = chosen.iter().map(|offer| offer.free).collect();
                return Some(Start { workers, at, postponed });
            }
        }
    };
    // The packing of a group has only workers that operators leave to it now, so it could not keep them during
    // a reservation.
    let first = start(!unit.is_group())?;
    if first.postponed == 0 {
        return Some(first);
    }
    if first.at > now.plus(HORIZON_MS) {
        return start(false);
    }
    // Attempts without a time limit probably end before the reservation does.
    Some(start(false).filter(|other| other.at < first.at).unwrap_or(first))
}

/// The offers for all ranks that are free first. Those with a known time come before others. Among
/// equal times, and among unknown ones, workers that no earlier task has reserved come first.
fn first_offers<'a>(view: &View, common: &TaskCommon, offers: &mut [Offer<'a>]) -> Option<Vec<Offer<'a>>> {
    offers.sort_by_key(|offer| {
        let Free { unlimited, is_shared, worker, .. } = *offer.free;
        (is_shared && unlimited > 0, unlimited, offer.from, is_shared, worker)
    });
    let workers = offers.iter().map(|offer| (&view.workers[&offer.free.worker].worker.spec, *offer));
    first_sufficient(&view.fabric, common.gang.as_deref(), workers)
}
