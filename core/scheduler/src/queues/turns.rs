//! The order of waiting tasks in a scheduling cycle. Queues take turns, and each turn places one index:
//!
//! 1. Tasks within the quota that their queue can always get back come first.
//! 2. Higher priorities come first.
//! 3. Queues with less than half of their part of the cluster come first, then the one that has used the
//!    least for its weight.
//! 4. Older jobs come first.
//!
//! In a tree of queues, the rules 1, 3 and 4 apply among the queues with the same parent. The jobs of a
//! queue with others below it take part as a queue of weight 1 without a quota.
//!
//! The order is sorted again only where a queue has changed, so a turn costs the same with any number of
//! tasks.

use super::lanes::Walk;
use crate::opened::Opened;
use crate::view::{Class, View};
use muster_model::queues::queue::WEIGHT_MAX;
use muster_model::queues::{InUse, PastUse, QueueTree, WHOLE_SHARE, share_now};
use muster_model::time::Tick;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The number of the root in the tree.
const ROOT: usize = 0;
/// Factor of all shares, so that those of queues with a large weight are exact too.
const WEIGHTS: u64 = WEIGHT_MAX as u64;

/// What decides which queue is next, the most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the task has no quota that counts against the siblings of the ranked queue. Otherwise, tasks
    /// that were preempted for it could take its place again.
    borrows_here: bool,
    /// Whether the task needs more than any quota from its queue to the top.
    borrows: bool,
    priority: Reverse<u8>,
    /// Whether the queue has at least half of its part.
    has_part: bool,
    /// Past and current use for each unit of weight.
    share: u64,
    first: Class,
    /// [`QueueTree::owed_levels`] of the task, for the queues above the ranked one.
    owed_above: u64,
}

/// Past use of a queue, and its part of the cluster.
#[derive(Debug, Clone, Default)]
struct Fairness {
    /// Of the queue itself, and with those below it.
    own: PastUse,
    past: PastUse,
    /// Half of its part, in units of [`WHOLE_SHARE`].
    half: u64,
}

/// The turn of a queue: its next class, and the walk over those behind it.
pub(crate) struct Turn<'a> {
    pub queue: usize,
    pub opened: Opened<'a>,
    pub walk: Walk<'a>,
}

/// The queues with waiting tasks, in their order.
pub(crate) struct Turns<'a> {
    pub tree: QueueTree,
    /// The waiting turns by queue, and their number. A turn is large, and a map would move many of them.
    turns: Vec<Option<Turn<'a>>>,
    count: usize,
    /// The ranks of the queues below each queue. Its own jobs have its own number.
    waiting: Vec<BTreeSet<(Rank, usize)>>,
    /// The rank of each queue in the set of its parent, and the rank of its own jobs.
    ranks: Vec<(Option<Rank>, Option<Rank>)>,
    fairness: Vec<Fairness>,
    capacity: &'a InUse,
    half_life_ms: u64,
}

impl<'a> Turns<'a> {
    pub fn new(view: &'a View, now: Tick) -> Self {
        let half_life_ms = view.specs.half_life_ms();
        let mut tree = QueueTree::new(&view.specs, &view.uses, || view.free_resources());
        // 1. The first class of each queue.
        let mut turns = BTreeMap::new();
        for (name, mut walk) in view.lanes.walks() {
            let queue = tree.number(name);
            walk.listed = view.slices.listed(name);
            if let Some(opened) = Opened::next(view, &mut walk, &BTreeSet::new()) {
                turns.insert(queue, Turn { queue, opened, walk });
            }
        }
        // 2. Past use, with that of the queues below.
        let past_use: Vec<(usize, &PastUse)> =
            view.past_use.iter().map(|(name, past)| (tree.number(name), past)).collect();
        let mut fairness = vec![Fairness::default(); tree.count()];
        for (queue, past) in past_use {
            let past = past.after(tree.own_use(queue), now, half_life_ms);
            fairness[queue].own = past;
            tree.path(queue).for_each(|at| fairness[at].past.add(&past));
        }
        // 3. The part of each queue that has or wants work.
        let mut weights = vec![0_u64; tree.count()];
        let mut is_active = vec![false; tree.count()];
        let in_use = (1..tree.count()).filter(|queue| *tree.in_use(*queue) != InUse::default());
        for queue in turns.keys().copied().chain(in_use) {
            for at in tree.path(queue) {
                if !std::mem::replace(&mut is_active[at], true) {
                    weights[tree.parent(at)] += u64::from(tree.weight(at));
                }
            }
        }
        for queue in (1..tree.count()).filter(|queue| is_active[*queue]) {
            let part =
                |whole: u64, at: usize| whole * u64::from(tree.weight(at)) / weights[tree.parent(at)].max(1);
            fairness[queue].half = tree.path(queue).fold(WHOLE_SHARE, part) / 2;
        }
        let mut all = Self {
            waiting: vec![BTreeSet::new(); tree.count()],
            ranks: vec![(None, None); tree.count()],
            turns: std::iter::repeat_with(|| None).take(tree.count()).collect(),
            count: 0,
            tree,
            fairness,
            capacity: &view.capacity,
            half_life_ms,
        };
        turns.into_values().for_each(|turn| all.put_back(turn));
        all
    }

    /// Whether no other queue waits. Its turn then never ends.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Takes the next turn. [`Self::put_back`] or [`Self::end`] has to follow.
    pub fn take(&mut self) -> Option<Turn<'a>> {
        let mut at = ROOT;
        loop {
            let (_, next) = *self.waiting[at].first()?;
            if next == at {
                let turn = self.turns[at].take()?;
                self.count -= 1;
                return Some(turn);
            }
            at = next;
        }
    }

    /// The queue waits for its next turn. What it uses may have changed.
    pub fn put_back(&mut self, turn: Turn<'a>) {
        let (queue, opened) = (turn.queue, &turn.opened);
        let Fairness { own, .. } = &self.fairness[queue];
        let own_use = self.tree.own_use(queue);
        let rank = Rank {
            borrows_here: true,
            borrows: self.tree.guaranteed(queue, &opened.asked) == 0,
            priority: opened.class.0,
            has_part: true,
            share: own.share(own_use, self.capacity, self.half_life_ms).saturating_mul(WEIGHTS),
            first: opened.class,
            owed_above: self.tree.owed_levels(queue, &opened.asked),
        };
        self.count += usize::from(self.turns[queue].replace(turn).is_none());
        self.rank(queue, Some(rank));
    }

    /// What the queue uses has changed outside its turn.
    pub fn rank_again(&mut self, queue: usize) {
        if let Some(turn) = self.turns.get_mut(queue).and_then(Option::take) {
            self.count -= 1;
            self.put_back(turn);
        }
    }

    /// The queue has no more tasks that can be placed in this cycle.
    pub fn end(&mut self, queue: usize) {
        self.rank(queue, None);
    }

    /// Sorts the queue and those above it again. `own` is the rank of its own jobs.
    fn rank(&mut self, queue: usize, own: Option<Rank>) {
        if let Some(old) = std::mem::replace(&mut self.ranks[queue].1, own) {
            self.waiting[queue].remove(&(old, queue));
        }
        self.waiting[queue].extend(own.map(|rank| (rank, queue)));
        let path: Vec<usize> = self.tree.path(queue).collect();
        for at in path {
            let parent = self.tree.parent(at);
            let new = self.waiting[at].first().map(|(best, _)| self.rank_of(at, best));
            if let Some(old) = std::mem::replace(&mut self.ranks[at].0, new) {
                self.waiting[parent].remove(&(old, at));
            }
            self.waiting[parent].extend(new.map(|rank| (rank, at)));
        }
    }

    /// The rank of a queue among those with the same parent. `best` is that of its next task.
    fn rank_of(&self, queue: usize, best: &Rank) -> Rank {
        let Fairness { past, half, .. } = &self.fairness[queue];
        let in_use = self.tree.in_use(queue);
        let share = past.share(in_use, self.capacity, self.half_life_ms).saturating_mul(WEIGHTS);
        Rank {
            borrows_here: best.owed_above & 1 == 0,
            owed_above: best.owed_above >> 1,
            has_part: share_now(in_use, self.capacity) >= *half,
            share: share / u64::from(self.tree.weight(queue)),
            ..*best
        }
    }
}
