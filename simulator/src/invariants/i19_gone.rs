//! I19: a reported end of an attempt is accepted only when no process of the attempt lives any
//! more, because its resources are offered again from then on. (The lease protects the end of an
//! attempt on a lost worker, which no worker reported: I3 checks that.)

use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;

pub(crate) fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    let lives = world.oracle.running.get(&at).and_then(|all| all.iter().find(|(_, t)| *t == token));
    if let Some((w, _)) = lives
        && !matches!(cause, Cause::Lost | Cause::ConfirmedLost(_) | Cause::NoLeader)
    {
        let what = format!(
            "I19: the end of token {token} of {at:?} was accepted ({cause}), but it still runs on w{w}"
        );
        world.violate(what);
    }
}
