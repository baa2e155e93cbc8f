//! Queries about live attempts in the leader's view, for several parts of the leader.

use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, RankState};
use muster_scheduler::View;

/// The state of one rank. A gang is starting until its last rank runs, so its first ranks may
/// already run, or may have ended and store their results.
pub(crate) fn state_of(attempt: &Attempt, rank: u32) -> AttemptState {
    match (attempt.state, attempt.ranks.get(rank as usize)) {
        (AttemptState::Starting, Some(RankState::Running | RankState::Storing)) => AttemptState::Running,
        (state, _) => state,
    }
}

/// Whether the workers of the attempt have to stop it.
pub(crate) fn must_stop(attempt: &Attempt) -> bool {
    attempt.state == AttemptState::Stopping || attempt.stop.is_some()
}

/// Whether the attempt was granted to an older incarnation of the worker.
pub(crate) fn is_former(view: &View, token: Token, worker: WorkerId) -> bool {
    view.workers.get(&worker).is_some_and(|w| token <= w.worker.former)
}

/// Whether a rank of the attempt is live on the worker.
pub(crate) fn lives_on(view: &View, token: Token, worker: WorkerId) -> bool {
    view.live.get(&token).is_some_and(|l| l.attempt.lives_on(worker))
}

/// Whether the attempt is live and has not been asked to stop.
pub(crate) fn is_open(view: &View, token: Token) -> bool {
    view.live.get(&token).is_some_and(|l| l.attempt.stop.is_none())
}
