//! A scheduling cycle: places ready indices in the order of their queues (`turns`), each on the worker with
//! the best score.

use crate::elastic::known::{GrowthCheck, ShrinkingGang};
use crate::elastic::steps::StepOutcome;
use crate::exclusions::{Exclusions, WorkerClaims};
use crate::gang::kept::Keeping;
use crate::gang::placement::GangPorts;
use crate::group::deadlock::DeadlockNews;
use crate::group::turn::GroupTurns;
use crate::moves::admission::PromisedMoney;
use crate::moves::known::RoomsInCycle;
use crate::opened::Opened;
use crate::preempt::{ASKED_MS, Preemption, Preemptions};
use crate::queues::first_turns::{FirstTurns, turn_of};
use crate::queues::shares::Shares;
use crate::queues::turns::{NextTurn, Turn, Turns};
use crate::replicas::Replicas;
use crate::reserving::backfill::Searches;
use crate::reserving::reservations::Reservations;
use crate::view::{Class, View};
use crate::workers::capacity_index::CapacityIndex;
use crate::workers::facts::Facts;
use crate::workers::ranking::Ask;
use crate::workers::spot_pools::Outlook;
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::training::moves::MoveStep;
use muster_model::workers::used_resources::Used;
use muster_model::workers::worker::INSTANCE_LABEL;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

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
    let shrinking = view.shrinking_gangs(now);
    let CycleOutcome { placements, growth } = cycle.run(view, &mut board, policy, shrinking);
    cycle.move_to_faster_models(view);
    cycle.show_reserved(view, &mut board);
    let is_cut = cycle.placed >= policy.placements_max;
    cycle.keep_reservations(view, is_cut);
    cycle.finish_rooms(view, is_cut);
    // 2. Planned placements are not applied yet, so their workers are updated again from the view
    //    in the next cycle.
    view.touched.extend(cycle.used.into_keys());
    view.board = board;
    view.consolidation.due.clear();
    if let Some(check) = growth {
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
    /// As `NextLane`, but this index has another turn when its queue has no others.
    Postponed(IndexRef),
}

/// What the turns of a cycle have decided, apart from stops.
struct CycleOutcome {
    placements: Vec<Placement>,
    /// `None` if no check for growth was due.
    growth: Option<GrowthCheck>,
}

/// An index that has let others of its queue preempt first.
struct PostponedIndex {
    at: IndexRef,
    queue: usize,
    request: u64,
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
    pub(crate) ports: GangPorts,
    pub(crate) shares: Rc<Shares>,
    pub(crate) money: PromisedMoney,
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
    pub(crate) worker_claims: WorkerClaims,
    pub(crate) replicas: Replicas,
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
            preemptions: Preemptions::new(view, now),
            first_turns: FirstTurns::default(),
            look_at: view.asked.values().min().map(|at| at.plus(ASKED_MS)),
            ports: GangPorts::new(now),
            shares: Rc::default(),
            money: PromisedMoney::default(),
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
            worker_claims: WorkerClaims::default(),
            replicas: Replicas::default(),
            awaiting: Vec::new(),
            deadlocks: BTreeMap::new(),
        }
    }

    fn run(
        &mut self,
        view: &View,
        board: &mut CapacityIndex,
        policy: &Policy,
        mut shrinking: Vec<ShrinkingGang>,
    ) -> CycleOutcome {
        // 1. What earlier cycles have promised.
        let mut placements = Vec::new();
        let mut turns = Turns::new(view, self.now);
        self.shares = Rc::clone(&turns.shares);
        self.restore_reservations(view, board, &mut turns.tree);
        self.keep_targets(view, board, &mut turns.tree);
        self.keep_seats(view, board, &mut turns.tree);
        self.take_first_turns(view, board, &mut turns, policy, &mut placements);
        self.restart_groups(view, board, &mut turns.tree, policy, &mut placements);
        // 2. Waiting tasks and the steps of elastic gangs, in one order.
        let mut growth = self.begin_growth(view, &mut turns);
        let mut evicting = view.evicting.range::<Class, _>(..).peekable();
        let mut full: BTreeSet<u64> = BTreeSet::new();
        let mut postponed: Vec<PostponedIndex> = Vec::new();
        while (full.len() < view.lanes.requests() || view.slices.is_on || turns.has_steps())
            && let Some(next) = turns.take()
        {
            let mut turn = match next {
                NextTurn::Index(turn) => turn,
                NextTurn::Step(step) => {
                    // Evicted and preempted tasks will wait in a moment. But a victim must not reserve what
                    // another one has left for the gang.
                    if !turns.is_reclaiming(&step) {
                        let last = if step.is_running() { view.evicting.keys().next_back() } else { None };
                        self.reserve(view, board, &mut evicting, last.unwrap_or(&step.class));
                    }
                    let claim = step.claim(&turns.tree);
                    shrinking = self.shrink_gangs(
                        view,
                        board,
                        &mut turns,
                        shrinking,
                        Some(&claim),
                        policy,
                        &mut placements,
                    );
                    let queue = step.queue;
                    match self.take_step(view, board, &mut turns, *step, &mut growth, &mut placements) {
                        StepOutcome::Next(step) => turns.add_step(*step),
                        StepOutcome::Done => turns.rank_again(queue),
                    }
                    continue;
                }
            };
            loop {
                if self.placed >= policy.placements_max {
                    return CycleOutcome { placements, growth: None };
                }
                self.reserve(view, board, &mut evicting, &turn.opened.class);
                if !shrinking.is_empty() {
                    let claim = turn.claim(&turns.tree);
                    shrinking = self.shrink_gangs(
                        view,
                        board,
                        &mut turns,
                        shrinking,
                        Some(&claim),
                        policy,
                        &mut placements,
                    );
                }
                let then = self.take_turn(view, board, &mut turns, &mut turn, &mut placements);
                match then {
                    Then::NextIndex | Then::NextClass => {}
                    Then::NextLane => turn.walk.close_lane(),
                    Then::Full => {
                        full.insert(turn.opened.request);
                    }
                    Then::Postponed(at) => {
                        postponed.push(PostponedIndex {
                            at,
                            queue: turn.queue,
                            request: turn.opened.request,
                        });
                        turn.walk.close_lane();
                    }
                }
                if then != Then::NextIndex {
                    let Some(opened) = Opened::next(view, &mut turn.walk, &full) else {
                        let own: Vec<PostponedIndex> =
                            postponed.extract_if(.., |it| it.queue == turn.queue).collect();
                        self.serve_postponed(view, board, &mut turns, &own, &mut placements);
                        turns.rank_again(turn.queue);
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
        // 3. What has not had its turn, and the steps that follow from it.
        self.serve_postponed(view, board, &mut turns, &postponed, &mut placements);
        self.shrink_gangs(view, board, &mut turns, shrinking, None, policy, &mut placements);
        while let Some(mut step) = turns.take_any_step() {
            while let StepOutcome::Next(next) =
                self.take_step(view, board, &mut turns, step, &mut growth, &mut placements)
            {
                step = *next;
            }
        }
        let growth = self.end_growth(view, &mut turns.tree, growth);
        self.consolidate(view, board, &mut turns.tree);
        CycleOutcome { placements, growth }
    }

    /// The turn of the next index. An elastic gang that it places waits for its next step.
    pub(crate) fn take_turn<'a>(
        &mut self,
        view: &'a View,
        board: &mut CapacityIndex,
        turns: &mut Turns<'a>,
        turn: &mut Turn<'a>,
        placements: &mut Vec<Placement>,
    ) -> Then {
        let position = placements.len();
        self.worker_claims.follow(view, placements);
        let then = if turn.walk.listed.is_some() {
            self.next_in_slice(view, board, &mut turns.tree, turn, placements)
        } else {
            self.next_index(view, board, &mut turns.tree, turn, placements)
        };
        if let Some(step) = placements.get(position).and_then(|it| view.first_step(turn, it, position)) {
            turns.add_step(step);
        }
        then
    }

    fn serve_postponed<'a>(
        &mut self,
        view: &'a View,
        board: &mut CapacityIndex,
        turns: &mut Turns<'a>,
        postponed: &[PostponedIndex],
        placements: &mut Vec<Placement>,
    ) {
        for index in postponed {
            let Some(mut turn) = turn_of(view, &mut turns.tree, index.at) else { continue };
            turn.opened.request = index.request;
            turn.opened.was_postponed = true;
            self.take_turn(view, board, turns, &mut turn, placements);
        }
    }
}
