//! A scheduling cycle: places ready indices in the order of their queues (`turns`), each on the worker with
//! the best score.

use crate::elastic::known::{GrowthCheck, ShrinkingGang};
use crate::exclusions::Exclusions;
use crate::gang::kept::Keeping;
use crate::gang::placement::Gangs;
use crate::group::deadlock::DeadlockNews;
use crate::group::turn::GroupTurns;
use crate::moves::known::RoomsInCycle;
use crate::opened::Opened;
use crate::preempt::{ASKED_MS, Preemption, Preemptions};
use crate::queues::first_turns::FirstTurns;
use crate::queues::turns::Turns;
use crate::replicas::Replicas;
use crate::reserving::backfill::Searches;
use crate::reserving::reservations::Reservations;
use crate::view::{Class, View};
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::facts::Facts;
use crate::workers::ranking::Ask;
use crate::workers::spot_pools::Outlook;
use muster_model::command::Placement;
use muster_model::ids::WorkerId;
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::training::moves::MoveStep;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::INSTANCE_LABEL;
use std::collections::{BTreeMap, BTreeSet};

/// Limits of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// Maximum number of seats in one cycle. Without gangs this is the number of placements. It
    /// keeps an entry below 4 MiB, and the start of the first attempt within the length of a cycle.
    pub placements_max: usize,
}

impl Default for Policy {
    fn default() -> Self {
        Self { placements_max: 4096 }
    }
}

/// The result of a scheduling cycle. Apply checks all placements again.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Tick of the state that the plan is based on.
    pub based_on: Tick,
    pub placements: Vec<Placement>,
    /// Running attempts that have to stop for waiting indices.
    pub preemptions: Vec<Preemption>,
    /// Each becomes a `Command::Move`, after the placements and preemptions.
    pub moves: Vec<MoveStep>,
}

/// Computes the plan for a view: in the order of the queues (`turns`), each index at the placement with the
/// lowest cost (`score`). Gangs have their own rules (`gang`). An index that does not fit may preempt others
/// (`preempt`), or else reserve workers (`backfill`).
#[must_use]
pub fn plan(view: &mut View, now: Tick, policy: &Policy) -> Plan {
    // 1. Update the free capacity of the workers that are connected and accept tasks.
    view.set_board();
    view.avoided.settle();
    let mut board = std::mem::take(&mut view.board);
    let View { asked, live, .. } = view;
    asked.retain(|token, at| {
        let runs = live.get(token).is_some_and(|live| live.attempt.stop.is_none());
        runs && now < at.plus(ASKED_MS)
    });
    let moves = view.review_moves(now);
    view.recall_gangs(now);
    view.rank_slices(now);
    let mut cycle = Cycle::new(view, &mut board, now);
    cycle.moves = moves;
    cycle.shrinking = view.shrinking_gangs(now);
    let placements = cycle.run(view, &mut board, policy);
    cycle.move_to_faster_models(view);
    cycle.show_reserved(view, &mut board);
    let is_cut = cycle.placed >= policy.placements_max;
    cycle.keep_reservations(view, is_cut);
    cycle.finish_rooms(view, is_cut);
    // 2. Planned placements are not applied yet, so their workers are updated again from the view
    //    in the next cycle.
    view.touched.extend(cycle.used.into_keys());
    view.board = board;
    if let Some(check) = cycle.growth {
        view.elastic.check = check;
    }
    view.preemptors = cycle.first_turns.next;
    view.scale_first.since.extend(cycle.awaiting.into_iter().map(|class| (class, now)));
    view.note_deadlocks(cycle.deadlocks);
    let preemptions = cycle.preemptions.planned;
    let asked = preemptions.iter().flat_map(|preemption| &preemption.tokens);
    view.asked.extend(asked.map(|token| (*token, now)));
    let asked_until = (!preemptions.is_empty()).then(|| now.plus(ASKED_MS));
    view.look_at = cycle.look_at.into_iter().chain(asked_until).chain(view.slices.look_at).min();
    view.look_at = view.look_at.into_iter().chain(view.next_move_deadline(now)).min();
    Plan { based_on: view.tick, placements, preemptions, moves: cycle.moves }
}

/// Maximum number of workers that are checked individually in a cycle, for gangs and for
/// constraints that name a worker. Further tasks wait for the next cycle. The leader renews leases
/// on the same thread, and with one or two microseconds per worker this takes well below a second.
pub(crate) const LOOKS_MAX: usize = 200_000;

/// Whether the constraints may distinguish workers that are otherwise equal.
pub(crate) fn names_workers(ask: &Ask) -> bool {
    ask.constraints.iter().any(|text| text.contains("name") || text.contains(INSTANCE_LABEL))
}

/// What follows an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Then {
    /// The next index of its class.
    NextIndex,
    /// The next class: all indices were placed, or the rest has to wait for the next cycle.
    NextClass,
    /// The next class with another request: the quotas of the queue or the limits of the user allow no more.
    NextLane,
    /// The same in all queues: no worker has room.
    Full,
}

/// Data of one scheduling cycle.
pub(crate) struct Cycle {
    pub(crate) now: Tick,
    pub(crate) preemptions: Preemptions,
    /// The steps for the plan. The next cycle sees their result in `View::moves`.
    pub(crate) moves: Vec<MoveStep>,
    pub(crate) first_turns: FirstTurns,
    /// When the next task can be preempted for one that waits.
    pub(crate) look_at: Option<Tick>,
    pub(crate) gangs: Gangs,
    pub(crate) keeping: Keeping,
    pub(crate) rooms: RoomsInCycle,
    pub(crate) facts: Facts,
    /// Resources in use on workers that get placements in this cycle.
    pub(crate) used: BTreeMap<WorkerId, Used>,
    /// Number of placed seats.
    pub(crate) placed: usize,
    /// Number of workers that were checked individually.
    pub(crate) looks: usize,
    /// Number of evicted attempts for which capacity was reserved or searched.
    pub(crate) reserved: usize,
    /// Number of indices with a deadline that were checked.
    pub(crate) in_time: usize,
    /// Expected availability of spot workers for indices with a deadline.
    pub(crate) outlooks: BTreeMap<Ask, Outlook>,
    /// Some workers that could run a request, for indices that avoid a worker.
    pub(crate) able: BTreeMap<Ask, Vec<WorkerId>>,
    pub(crate) reservations: Reservations,
    pub(crate) searches: Searches,
    /// Number of classes that reservations have kept from a worker.
    pub(crate) refused: usize,
    pub(crate) groups: GroupTurns,
    /// Of the current index.
    pub(crate) excluded: Exclusions,
    pub(crate) replicas: Replicas,
    pub(crate) shrinking: Vec<ShrinkingGang>,
    /// `None` if no check was due.
    pub(crate) growth: Option<GrowthCheck>,
    /// Classes that begin to wait for a new machine.
    pub(crate) awaiting: Vec<Class>,
    /// The groups that are in a deadlock.
    pub(crate) deadlocks: BTreeMap<GroupId, DeadlockNews>,
}

impl Cycle {
    /// Takes reserved workers out of `board`, until [`Self::show_reserved`].
    pub(crate) fn new(view: &View, board: &mut CapacityIndex, now: Tick) -> Self {
        Self {
            now,
            moves: Vec::new(),
            preemptions: Preemptions::new(view),
            first_turns: FirstTurns::default(),
            look_at: view.asked.values().min().map(|at| at.plus(ASKED_MS)),
            gangs: Gangs::new(now),
            keeping: Keeping::default(),
            rooms: RoomsInCycle::default(),
            facts: Facts::default(),
            used: BTreeMap::new(),
            placed: 0,
            looks: 0,
            reserved: 0,
            in_time: 0,
            outlooks: BTreeMap::new(),
            able: BTreeMap::new(),
            reservations: Reservations::new(view, board, now),
            searches: Searches::default(),
            refused: 0,
            groups: GroupTurns::default(),
            excluded: Exclusions::default(),
            replicas: Replicas::default(),
            shrinking: Vec::new(),
            growth: None,
            awaiting: Vec::new(),
            deadlocks: BTreeMap::new(),
        }
    }

    fn run(&mut self, view: &View, board: &mut CapacityIndex, policy: &Policy) -> Vec<Placement> {
        let mut placements = Vec::new();
        let mut evicting = view.evicting.range::<Class, _>(..).peekable();
        let mut full: BTreeSet<u64> = BTreeSet::new();
        let mut turns = Turns::new(view, self.now);
        self.restore_reservations(view, board, &mut turns.tree);
        self.keep_targets(view, board, &mut turns.tree);
        self.keep_seats(view, board, &mut turns.tree);
        self.take_first_turns(view, board, &mut turns, policy, &mut placements);
        self.restart_groups(view, board, &mut turns.tree, policy, &mut placements);
        while (full.len() < view.lanes.requests() || view.slices.is_on)
            && let Some(mut turn) = turns.take()
        {
            loop {
                if self.placed >= policy.placements_max {
                    return placements;
                }
                self.reserve(view, board, &mut evicting, &turn.opened.class);
                self.shrink_gangs(view, board, &mut turns, Some(&turn), policy, &mut placements);
                let then = if turn.walk.listed.is_some() {
                    self.next_in_slice(view, board, &mut turns.tree, &mut turn, &mut placements)
                } else {
                    self.next_index(view, board, &mut turns.tree, &mut turn, &mut placements)
                };
                match then {
                    Then::NextIndex | Then::NextClass => {}
                    Then::NextLane => turn.walk.close_lane(),
                    Then::Full => {
                        full.insert(turn.opened.request);
                    }
                }
                if then != Then::NextIndex {
                    let Some(opened) = Opened::next(view, &mut turn.walk, &full) else {
                        turns.end(turn.queue);
                        break;
                    };
                    turn.opened = opened;
                }
                // Without other queues, there is nothing to compare.
                if !turns.is_empty() {
                    turns.put_back(turn);
                    break;
                }
            }
        }
        self.shrink_gangs(view, board, &mut turns, None, policy, &mut placements);
        self.grow_gangs(view, board, &mut turns.tree, &mut evicting);
        placements
    }
}
