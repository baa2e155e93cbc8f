//! Time slices: in a queue with an order other than age, running and waiting tasks are ranked together
//! before each cycle. The cycle takes the waiting ones in this order, and `preempt` may stop those behind
//! them whose slice can end.
//!
//! Only checkpoints remember how long a task has run, so a new leader comes to the same order.
//!
//! Code map: `round` collects the tasks of a queue · `rank` their order · `models` which GPU model each one
//! gets · `turn` the steps in a cycle · `gather` large tasks that wait for the ends of several slices.

mod gather;
mod models;
mod rank;
mod round;
#[cfg(test)]
mod slices_test;
mod turn;

use crate::view::Class;
use models::Values;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::time::Tick;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Added to the cost of stopping an attempt that should keep its GPUs.
const STAYS_COST: u64 = 1_000_000;

/// Where a task is at the start of the cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// With the number of its request.
    Waits(u64),
    /// It runs, and its slice can end.
    Runs(Token),
    /// It was preempted, and will wait shortly.
    Stops(Token),
}

/// A task in the order of its queue.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    at: IndexRef,
    class: Class,
    stage: Stage,
    /// Number of its round.
    round: usize,
    /// Thousandths of GPUs.
    size: u64,
    /// Positions among the models of the cluster: the one that it runs on, and the one that it should get.
    model: Option<usize>,
    target: Option<usize>,
    /// Whether the GPUs are enough for it and the chosen tasks before it.
    is_chosen: bool,
    /// Whether a cycle looks for attempts that stop for it.
    may_take: bool,
    /// Whether it also waits for attempts whose slices can end soon.
    gathers: bool,
    /// Its settings with only the target as model, if it waits for that model or moves there.
    limited: Option<Box<TaskCommon>>,
}

impl Entry {
    /// Whether it runs, and should have another model.
    fn moves(&self) -> bool {
        self.model.is_some() && self.target.is_some() && self.model != self.target
    }
}

/// The tasks of one queue in a cycle.
#[derive(Debug, Clone, Default)]
struct Round {
    /// Positions in [`Slices::entries`].
    entries: Range<usize>,
    /// Positions of the attempts that should get a faster model, and have room there.
    upgrades: Vec<usize>,
    /// Chosen attempts that give up their GPUs for others.
    moving: Vec<Token>,
    /// Whether the slice of one of its tasks has just ended. The free GPUs are then for the chosen tasks.
    has_resting: bool,
}

/// The order of all queues with time slices, for one cycle.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slices {
    /// Whether any queue has time slices.
    pub is_on: bool,
    /// When the order has to be checked again.
    pub look_at: Option<Tick>,
    /// The earliest value of `look_at`. Only a forecast sets it, to save cycles.
    pub not_before: Tick,
    /// By round, and in each round by rank.
    entries: Vec<Entry>,
    rounds: Vec<Round>,
    by_queue: BTreeMap<String, usize>,
    by_index: BTreeMap<IndexRef, usize>,
    by_token: BTreeMap<Token, usize>,
    /// Indices whose slice is ending, and for how long they will end no other slice, ms.
    ending: Vec<(IndexRef, u64)>,
    /// Until when these indices end no other slice. A task that continues passes a stopped one within
    /// moments, so both would stop for one waiting task.
    resting: BTreeMap<IndexRef, Tick>,
    /// Attempts whose slices can end soon, with their round and the position of the first entry behind them.
    ending_soon: BTreeMap<Token, (usize, usize)>,
    /// Attempts whose slices can only end now because they have just committed a checkpoint.
    at_commit: BTreeSet<Token>,
    /// From when these large waiting indices gather: one slice after they were first ahead in the order.
    gathers_from: BTreeMap<IndexRef, Tick>,
    /// The GPU models of the cluster, and their values for the classes of the last cycle.
    models: Vec<String>,
    values: BTreeMap<(JobId, u32), Values>,
}

impl Slices {
    /// Number of tasks that the last cycle has ranked.
    pub fn ranked(&self) -> usize {
        self.entries.len()
    }

    /// Forgets the values of the models for a job, because its tasks may accept other ones now.
    pub fn forget_values(&mut self, id: JobId) {
        while let Some(key) = self.values.range((id, 0)..=(id, u32::MAX)).next().map(|(key, _)| *key) {
            self.values.remove(&key);
        }
    }

    /// The tasks of a queue in their order. `None` without time slices.
    pub fn listed(&self, queue: &str) -> Option<std::slice::Iter<'_, Entry>> {
        let round = &self.rounds[*self.by_queue.get(queue)?];
        Some(self.entries[round.entries.clone()].iter())
    }

    /// The position of a waiting index that may end the slices of others.
    pub fn taker(&self, at: IndexRef) -> Option<usize> {
        self.by_index.get(&at).copied().filter(|place| self.entries[*place].may_take)
    }

    /// The cost of ending the slice of an attempt for the index at position `taker`. The last in the order
    /// cost the least. `None` if the slice must not end for this index.
    pub fn cost(&self, taker: Option<usize>, token: Token) -> Option<u64> {
        let (taker, place) = (taker?, *self.by_token.get(&token)?);
        let (waits, runs) = (&self.entries[taker], &self.entries[place]);
        let makes_room = runs.moves() && waits.is_chosen && waits.class.0 <= runs.class.0;
        let stays = runs.is_chosen && !runs.moves();
        let cost = (self.entries.len() - place) as u64 + if stays { STAYS_COST } else { 0 };
        (waits.round == runs.round && (taker < place || makes_room)).then_some(cost)
    }
}
