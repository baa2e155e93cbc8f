//! The start of a group: whether it has begun, and its part of a start order.

use super::group_peers::group_of;
use muster_model::jobs::attempt::{Attempt, RankState};
use muster_model::training::group::{Endpoint, GroupId};
use muster_model::training::peers::GroupOrder;
use muster_scheduler::View;

/// The live attempts of a group, oldest first.
pub(super) fn attempts_of(view: &View, id: GroupId) -> impl Iterator<Item = &Attempt> {
    let tokens = view.groups.get(&id).into_iter().flat_map(|group| &group.live);
    tokens.filter_map(move |token| view.live.get(token)).map(|live| &live.attempt)
}

pub(super) fn has_started(attempt: &Attempt) -> bool {
    attempt.started.is_some() || attempt.ranks.contains(&RankState::Running)
}

/// Whether the attempt is a replacement in a group that has passed its barrier.
pub(super) fn joins_running(view: &View, attempt: &Attempt) -> bool {
    group_of(view, attempt.token).is_some_and(|id| {
        attempts_of(view, id).take_while(|it| it.placed.tick < attempt.placed.tick).any(has_started)
    })
}

/// `None` for an attempt outside of groups.
pub(crate) fn order(view: &View, attempt: &Attempt, rank: u32) -> Option<Box<GroupOrder>> {
    let at = attempt.at;
    let group = view.groups.get(&view.group_id(at.job, at.task)?)?;
    let spec = &view.job(at.job)?.spec;
    let common = spec.common(spec.task(at.task)?);
    let peers = &group.state.peers;
    let place = peers.binary_search_by_key(&(at.task, at.index, rank), |it| (it.task, it.position, it.rank));
    let own = &peers[place.ok()?].endpoint;
    let master = common.gang.is_none().then(|| Endpoint { port: attempt.port, ..own.clone() });
    // A replacement would get the same port again.
    let free_ports = master.iter().chain(common.restarts_group().then_some(own)).map(|it| it.port).collect();
    Some(Box::new(GroupOrder { master, free_ports, ..GroupOrder::default() }))
}
