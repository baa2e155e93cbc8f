//! What the view and a cycle know about the room that moves make.

use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::time::Tick;
use muster_model::training::mobility::MoveObstacle;
use muster_model::training::moves::Room;
use std::collections::{BTreeMap, BTreeSet};

/// Why no task moves for a waiting unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoMoves {
    /// All free resources together are too few.
    TooFewFree,
    Obstacle(MoveObstacle),
    NoTarget,
    /// Other units or a quota have the room first.
    Withheld,
    NotSooner,
    /// The search has reached its bound.
    TooLarge,
}

/// The part of the view.
#[derive(Debug, Clone, Default)]
pub(crate) struct RoomMemory {
    /// A forecast knows no saves, so it begins no moves.
    pub is_off: bool,
    pub searches_from: Tick,
    /// Until when these units do not search.
    pub paused: BTreeMap<IndexRef, Tick>,
    /// The result of each search of the last cycle.
    pub verdicts: BTreeMap<IndexRef, Result<(), NoMoves>>,
}

/// A room whose moves have begun in an earlier cycle.
#[derive(Debug)]
pub(super) struct ComingRoom {
    pub room: Room,
    pub tokens: Vec<Token>,
    /// Whether a unit waits for it in this cycle.
    pub is_claimed: bool,
}

/// A live attempt that moves to make room.
#[derive(Debug)]
pub(super) struct Departure {
    /// A gang may stay on its other workers.
    pub from: BTreeSet<WorkerId>,
    /// Until when a preemption would free them no sooner.
    pub prompt_until: Tick,
}

/// The part of a cycle.
#[derive(Debug, Default)]
pub(crate) struct RoomsInCycle {
    /// Whether any queue allows moves.
    pub(super) is_on: bool,
    pub(super) coming: Vec<ComingRoom>,
    pub(super) departures: BTreeMap<Token, Departure>,
    /// Number of the workers and attempts that searches have looked at.
    pub(super) looks: usize,
    pub(super) verdicts: BTreeMap<IndexRef, Result<(), NoMoves>>,
}

impl RoomsInCycle {
    /// Whether the attempt moves to make room, also if that begins in this cycle.
    pub fn is_moving(&self, token: Token) -> bool {
        self.departures.contains_key(&token)
    }

    pub(super) fn leaves(&self, token: Token, worker: WorkerId) -> bool {
        self.departures.get(&token).is_some_and(|it| it.from.contains(&worker))
    }
}
