//! Worker groups sorted by their score for one request. The order is updated with the changes since
//! the last query.

use super::feasible::{accepted, has_room, visit_options};
use super::score::{Lens, Score, score, with_foreign, with_suspicion};
use super::worker_group::{Kind, Room};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::Share;
use muster_model::workers::resources::Resources;
use std::collections::{BTreeMap, BTreeSet};

/// A request: resources and constraints.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ask {
    pub resources: Resources,
    pub constraints: Vec<String>,
    /// The task may span several workers, so they need their network.
    pub is_gang: bool,
}

impl Ask {
    pub(crate) fn of(common: &TaskCommon) -> Self {
        let is_gang = common.gang.as_ref().is_some_and(|gang| gang.max > 1);
        Self { resources: common.resources.clone(), constraints: common.constraints.clone(), is_gang }
    }
}

/// Device numbers that a request accepts on a kind of worker, as lists in the order of preference.
/// `None` if the constraints exclude the kind.
pub(crate) type Accepted = Option<Vec<Vec<u16>>>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Ranking {
    /// The last change of the index that is included.
    pub seen: u64,
    /// Time of the last query, as the index's number of queries.
    pub asked: u64,
    kinds: BTreeMap<u32, Accepted>,
    /// Groups that fit the request, best first, by device model.
    by_model: BTreeMap<u32, BTreeSet<(Score, u32)>>,
    /// Model and score of each group, by its number.
    scores: Vec<Option<(u32, Score)>>,
}

/// Data that the score of a group depends on.
pub(crate) struct Scale<'a> {
    pub kinds: &'a [Kind],
    pub lenses: &'a BTreeMap<u32, Lens>,
    pub cpu_per_gpu: u64,
}

impl Ranking {
    /// The devices that the request accepts on a kind of worker. `holds` returns whether the
    /// constraints hold.
    pub(crate) fn accepted(
        &mut self,
        number: u32,
        ask: &Ask,
        kind: &Kind,
        holds: impl FnOnce() -> bool,
    ) -> &Accepted {
        self.kinds.entry(number).or_insert_with(|| {
            let lists =
                || ask.resources.gpus.as_ref().map_or_else(Vec::new, |g| accepted(g, &kind.spec.devices));
            holds().then(lists)
        })
    }

    /// Updates or removes a group.
    pub(crate) fn set(&mut self, number: u32, place: Option<(u32, Score)>) {
        let at = number as usize;
        if self.scores.len() <= at {
            self.scores.resize(at + 1, None);
        }
        let old = std::mem::replace(&mut self.scores[at], place);
        if old == place {
            return;
        }
        if let Some((model, score)) = old {
            self.by_model.entry(model).or_default().remove(&(score, number));
        }
        if let Some((model, score)) = place {
            self.by_model.entry(model).or_default().insert((score, number));
        }
    }

    /// The best groups of each model, including all with an equal score.
    pub(crate) fn best(&self) -> impl Iterator<Item = (u32, Score, impl Iterator<Item = u32> + '_)> {
        self.by_model.iter().filter_map(|(model, rooms)| {
            let (best, _) = *rooms.first()?;
            let equal = rooms.iter().take_while(move |(score, _)| *score == best).map(|(_, room)| *room);
            Some((*model, best, equal))
        })
    }
}

/// The best placement for the request in the group: its score and the device shares. `None` if the
/// request does not fit.
pub(crate) fn offer(
    ask: &Ask,
    accepted: &Accepted,
    room: &Room,
    scale: &Scale<'_>,
) -> Option<(Score, Vec<Share>)> {
    let mut best: Option<(Score, Vec<Share>)> = None;
    visit_offers(ask, accepted, room, scale, |score, shares| {
        if best.as_ref().is_none_or(|(least, its)| (score, shares) < (*least, its)) {
            best = Some((score, shares.to_vec()));
        }
    });
    best
}

/// The score of [`offer`]. A ranking needs a dozen of them for each placement, and no shares.
pub(crate) fn best_score(ask: &Ask, accepted: &Accepted, room: &Room, scale: &Scale<'_>) -> Option<Score> {
    let mut best: Option<Score> = None;
    visit_offers(ask, accepted, room, scale, |score, _| best = Some(best.map_or(score, |it| it.min(score))));
    best
}

fn visit_offers(
    ask: &Ask,
    accepted: &Accepted,
    room: &Room,
    scale: &Scale<'_>,
    mut visit: impl FnMut(Score, &[Share]),
) {
    let Some((lists, kind)) = accepted.as_ref().zip(scale.kinds.get(room.kind as usize)) else { return };
    let fits = has_room(&ask.resources, &kind.spec, &room.used);
    let Some(lens) = scale.lenses.get(&kind.model).filter(|_| fits) else { return };
    let mut visit = |shares: &[Share]| {
        let score = score(lens, room.worth, &room.free, &ask.resources, shares, scale.cpu_per_gpu);
        visit(with_suspicion(with_foreign(score, shares, &room.used), &room.used), shares);
    };
    match &ask.resources.gpus {
        Some(request) => visit_options(request, lists, &kind.spec.devices, &room.used, &mut visit),
        None => visit(&[]),
    }
}
