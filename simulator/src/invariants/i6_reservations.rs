//! I6, for reservations: a task starts on a reserved worker only if it belongs to the queue of the
//! reservation, or if its time limit ends before the start. The reservations are derived from the commands
//! alone.

use crate::world::World;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, Token};
use muster_model::queues::reservation::ReservedTime;
use muster_model::reply::Reply;

/// A command was applied and answered by member `m`.
pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command, reply: &Reply) {
    let (Command::ChangeReservation { name, new, .. }, Reply::Done) = (command, reply) else { return };
    let (now, all) = (world.members[m].state.tick().0, &mut world.oracle.reserved.0);
    let Some(new) = new.as_deref() else {
        all.insert(name.clone(), None);
        return;
    };
    if let (ReservedTime::After(start), ReservedTime::After(length)) = (new.start, new.end) {
        // Each name is used once, so a known one is a repeated request.
        all.entry(name.clone()).or_insert_with(|| Some((new.clone(), now + start, now + start + length)));
    }
}

/// An attempt was placed.
pub(crate) fn on_placed(world: &mut World, m: usize, at: IndexRef, token: Token) {
    let state = &world.members[m].state;
    let (Some(attempt), Some(job)) = (state.attempt(token), state.job(at.job)) else { return };
    let (now, common) = (attempt.placed.tick.0, job.common(at.task));
    let over = common.timeout_ms.map_or(u64::MAX, |ms| now + ms + common.stop.grace_ms);
    let violated = world.oracle.reserved.0.iter().find_map(|(name, reservation)| {
        let (new, start, end) = reservation.as_ref()?;
        let mut workers = attempt.seats.iter().filter_map(|seat| state.worker(seat.worker));
        let is_there = workers.any(|worker| new.workers.contains(&worker.spec.name));
        let is_foreign = new.queue.as_ref() != Some(&job.spec.queue);
        (is_there && is_foreign && now < *end && over > *start).then(|| name.clone())
    });
    if let Some(name) = violated {
        world.violate(format!("I6: token {token} was placed on a worker of {name}"));
    }
}
