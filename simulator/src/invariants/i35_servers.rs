//! I35: no task fails because of a passing fault of a server that its start needs.

use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::job::IndexState;

pub(crate) fn on_ended(world: &mut World, m: usize, at: IndexRef, token: Token, cause: &Cause) {
    let Cause::Launch(told) = cause else { return };
    // What has happened on the worker counts, whichever kind the log has.
    let mut truths = world.oracle.outcomes.get(&token).into_iter().flat_map(|all| all.values());
    if !truths
        .any(|it| matches!(it, Outcome::Launch(why) if why.outage.is_some() && why.detail == told.detail))
    {
        return;
    }
    world.oracle.seen.insert("ServerOutage".to_owned());
    let Some(job) = world.members[m].state.job(at.job) else { return };
    let state = job.task(at.task).indices.state(at.index);
    if state == Some(IndexState::Failed) && job.common(at.task).total_timeout_ms.is_none() {
        world.violate(format!("I35: {at:?} has failed under token {token} because of an outage: {cause}"));
    }
}
