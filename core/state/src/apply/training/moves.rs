//! A move until its stop: it begins, waits for the save, and stops the attempt or is given up. The model describes
//! the protocol. Out of scope: the end of that attempt and the start of the next (`arrivals`).

use crate::apply::Apply;
use crate::jobs::job::Phase;
use muster_model::command::Placement;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::Seat;
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::mobility::{Mover, PAUSE_STARTS};
use muster_model::training::moves::{
    Move, MoveFacts, MoveFailure, MovePurpose, MoveStep, PlannedMove, Room, SaveRequest, SaveWay,
};
use muster_model::workers::used_resources::Used;
use std::collections::{BTreeMap, BTreeSet};

/// What moves are going to use on each worker.
type Promised = BTreeMap<WorkerId, Used>;

/// Whether the [guests](Move::has_guest) on a target count as its users.
#[derive(Clone, Copy)]
enum Guests<'a> {
    Stay,
    Leave(&'a Move),
}

/// What the moves of one step are for.
#[derive(Clone, Copy)]
enum Goal<'a> {
    /// This room, or else growth.
    Seats(Option<&'a Room>),
    CheaperMachines,
}

impl<'a> Goal<'a> {
    fn room(self) -> Option<&'a Room> {
        match self {
            Self::Seats(room) => room,
            Self::CheaperMachines => None,
        }
    }

    fn purpose(self, attempt: &Attempt, target: &[Seat]) -> MovePurpose {
        match self {
            Self::Seats(room) => MovePurpose::of(attempt, target, room),
            Self::CheaperMachines => MovePurpose::Consolidate,
        }
    }
}

/// Whether the target is a part of the seats that the gang has, or keeps after a shrink that is under way.
fn only_gives_back(attempt: &Attempt, target: &[Seat]) -> bool {
    let present = attempt.current_move().map_or(&attempt.seats, |current| &current.target);
    let workers: BTreeSet<WorkerId> = present.iter().map(|seat| seat.worker).collect();
    target.len() < present.len() && target.iter().all(|seat| workers.contains(&seat.worker))
}

/// The verb of the notes about moves in a job's timeline.
const NOTE_VERB: &str = "move";

impl Apply<'_> {
    pub(crate) fn step_moves(&mut self, step: &MoveStep) -> Reply {
        let indices = match step {
            MoveStep::Begin { moves, room } => self.begin_moves(moves, Goal::Seats(room.as_ref())),
            MoveStep::Consolidate { moves } => self.begin_moves(moves, Goal::CheaperMachines),
            MoveStep::GiveUp { token, why } => self.give_up_move(*token, *why),
        };
        Reply::Changed { indices }
    }

    /// Returns the number of moves that begin: all, or none.
    fn begin_moves(&mut self, moves: &[PlannedMove], goal: Goal<'_>) -> u64 {
        if !self.may_begin_moves(moves, goal) {
            return 0;
        }
        moves.iter().for_each(|planned| self.begin_move(planned, goal));
        moves.len() as u64
    }

    fn may_begin_moves(&self, moves: &[PlannedMove], goal: Goal<'_>) -> bool {
        let tokens: BTreeSet<Token> = moves.iter().map(|planned| planned.token).collect();
        if tokens.len() < moves.len() || !self.is_room_wanted(goal.room()) {
            return false;
        }
        let mut promised = Promised::new();
        for (_, other) in self.state.live_moves() {
            self.promise_target(other.token, &other.target, &mut promised);
        }
        moves.iter().all(|PlannedMove { token, target }| {
            let is_possible = self.state.mover(*token).is_some_and(|mover| {
                let purpose = goal.purpose(mover.attempt, target);
                mover.obstacle(purpose, self.stamp.tick).is_none()
                    && (purpose != MovePurpose::Shrink || only_gives_back(mover.attempt, target))
                    && self.is_affordable(&mover, target)
                    && self.is_target_free(mover.attempt, target, &promised, Guests::Stay)
            });
            self.promise_target(*token, target, &mut promised);
            is_possible
        })
    }

    fn promise_target(&self, token: Token, target: &[Seat], promised: &mut Promised) {
        let Some(mover) = self.state.mover(token) else { return };
        for seat in target.iter().filter(|seat| mover.attempt.seat_on(seat.worker).is_none()) {
            promised
                .entry(seat.worker)
                .or_default()
                .take(&mover.common.resources, &self.granted(seat).devices);
        }
    }

    fn is_affordable(&self, mover: &Mover<'_>, target: &[Seat]) -> bool {
        target.len() <= mover.attempt.seats.len() || self.state.affords_growth(mover, target, self.stamp.tick)
    }

    /// What a worker uses if the guests of the move have ended.
    fn used_without_guests(&self, current: &Move, worker: WorkerId) -> Used {
        let mut used = self.state.used(worker);
        for other in self.state.tokens_of(worker).iter().filter_map(|token| self.state.mover(*token)) {
            if let Some((_, seat)) = other.attempt.seat_on(worker)
                && other.attempt.token != current.token
                && current.has_guest(other.attempt, other.common)
            {
                used.give_back_seat(other.attempt, &other.common.resources, seat);
            }
        }
        used
    }

    /// Whether the next attempt could start on these seats if this one ended now.
    fn is_target_free(
        &self,
        attempt: &Attempt,
        target: &[Seat],
        promised: &Promised,
        guests: Guests<'_>,
    ) -> bool {
        let Some(job) = self.state.job(attempt.at.job) else { return false };
        let common = job.common(attempt.at.task);
        let has_room = |seat: &Seat| {
            let mut used = match guests {
                Guests::Stay => self.state.used(seat.worker),
                Guests::Leave(current) => self.used_without_guests(current, seat.worker),
            };
            if let Some((_, own)) = attempt.seat_on(seat.worker) {
                used.give_back_seat(attempt, &common.resources, own);
            }
            if let Some(more) = promised.get(&seat.worker) {
                used.add(more);
            }
            self.state.worker(seat.worker).is_some_and(|worker| worker.takes_work())
                && self.has_room_beside(seat, &common.resources, &used)
        };
        let workers: BTreeSet<WorkerId> = target.iter().map(|seat| seat.worker).collect();
        let placement = Placement { at: attempt.at, seats: target.to_vec(), port: 0 };
        workers.len() == target.len()
            && common.takes_seats(target.len())
            && target.iter().all(has_room)
            && self.in_service(&placement)
            && self.reservations_admit(&placement)
            && self.reboots_admit(&placement)
            && self.breakers_let_pass(&placement)
            && !self.leads_to_interruption(attempt, target)
    }

    fn leads_to_interruption(&self, attempt: &Attempt, target: &[Seat]) -> bool {
        let new = target.iter().filter(|seat| attempt.seat_on(seat.worker).is_none());
        new.filter_map(|seat| self.state.worker(seat.worker)).any(|it| it.awaits_interruption())
    }

    /// Whether the unit still waits, and may still use the workers. Growth and consolidation have no room.
    fn is_room_wanted(&self, room: Option<&Room>) -> bool {
        let Some(room) = room else { return true };
        if !room.workers.iter().all(|id| self.state.worker(*id).is_some_and(|worker| worker.takes_work())) {
            return false;
        }
        if !self.waits_for_seats(room.at) && self.growing_gang(room.at).is_none() {
            return false;
        }
        // The room does not say which task of a group gets which worker, so only the scheduler judges those.
        let is_group =
            self.state.job(room.at.job).is_some_and(|job| job.common(room.at.task).group.is_some());
        let seats = room.workers.iter().map(|id| Seat::whole(*id, &[])).collect();
        let placement = Placement { at: room.at, seats, port: 0 };
        is_group || (self.reservations_admit(&placement) && self.reboots_admit(&placement))
    }

    /// The running gang of this index, if others may have to give it workers.
    pub(crate) fn growing_gang(&self, at: IndexRef) -> Option<Mover<'_>> {
        let mover = self.state.mover(self.state.attempt_of(at)?.token)?;
        let may_grow = mover.attempt.is_undisturbed() && mover.veto(MovePurpose::Grow).is_none();
        may_grow.then_some(mover)
    }

    /// Whether the index waits, and is neither held nor cancelled.
    pub(crate) fn waits_for_seats(&self, at: IndexRef) -> bool {
        let Some(job) = self.state.job(at.job) else { return false };
        let Some(run) = job.tasks().get(at.task.0 as usize) else { return false };
        !job.held
            && !job.cancels(at.task)
            && !run.held
            && run.phase == Phase::Open
            && run.indices.state(at.index) == Some(IndexState::Pending)
    }

    fn begin_move(&mut self, planned: &PlannedMove, goal: Goal<'_>) {
        let token = planned.token;
        let begun = self.stamp.tick;
        let Some(mover) = self.state.mover(token) else { return };
        if mover.is_shrinking() {
            return self.narrow_target(planned);
        }
        let purpose = goal.purpose(mover.attempt, &planned.target);
        let room = goal.room().cloned();
        let shrinks = purpose == MovePurpose::Shrink;
        let consolidates = purpose == MovePurpose::Consolidate;
        let sent_wall = Some(self.stamp.wall);
        let way = mover.way();
        let until = mover.save_deadline(begun);
        let last_save = mover.attempt.progress.last_save();
        let target = planned.target.iter().map(|seat| self.granted(seat)).collect();
        let Some(number) = self.note_move(token, &format!("{} {}", way.text(), purpose.text())) else {
            return;
        };
        self.change_move_facts(token, |facts| {
            facts.current = Some(Move { token, target, room, way, begun, until, shrinks, consolidates });
            // A second signal could interrupt the save for a move that was given up.
            let unanswered = facts.request.filter(|it| begun < it.until && it.last_save == last_save);
            facts.request = (way == SaveWay::Asked).then_some(SaveRequest {
                number: unanswered.map_or(number, |it| it.number),
                purpose,
                sent: unanswered.map_or(begun, |it| it.sent),
                until,
                last_save,
                sent_wall: unanswered.map_or(sent_wall, |it| it.sent_wall),
            });
            facts.failure = None;
            facts.late_commits = 0;
        });
        if way == SaveWay::OnStop {
            self.stop_attempt(token, purpose.stop_reason());
        }
    }

    fn narrow_target(&mut self, planned: &PlannedMove) {
        let target = planned.target.iter().map(|seat| self.granted(seat)).collect();
        self.change_move_facts(planned.token, |facts| {
            if let Some(current) = &mut facts.current {
                current.target = target;
            }
        });
    }

    /// The attempt has committed a complete save. If a move waits for that, the stop follows in this entry.
    pub(crate) fn move_after_save(&mut self, token: Token) {
        self.note_save_for_moves(token);
        let Some(mover) = self.state.mover(token) else { return };
        let Some(current) = mover.attempt.move_awaiting_save() else { return };
        let reason = current.purpose().stop_reason();
        let is_free = self.is_target_free(mover.attempt, &current.target, &Promised::new(), Guests::Stay);
        // The leader's `GiveUp` may come later than this commit.
        let failure = if mover.veto(current.purpose()).is_some() {
            Some(MoveFailure::Forbidden)
        } else if !self.is_room_wanted(current.room.as_ref()) {
            Some(MoveFailure::Needless)
        } else if !self.is_affordable(&mover, &current.target) {
            Some(MoveFailure::Budget)
        } else if !is_free && !self.awaits_guests(&mover, current) {
            Some(MoveFailure::TargetLost)
        } else {
            None
        };
        if let Some(why) = failure {
            self.give_up_move(token, why);
        } else if !is_free || mover.is_commit_late(self.stamp.tick) {
            let until = mover.save_deadline(self.stamp.tick);
            self.await_next_save(token, until);
        } else if !mover.owes_save() {
            self.stop_attempt(token, reason);
        }
    }

    /// Whether a save has come before the end of a guest on the target. The move then follows a later one.
    fn awaits_guests(&self, mover: &Mover<'_>, current: &Move) -> bool {
        self.is_target_free(mover.attempt, &current.target, &Promised::new(), Guests::Leave(current))
    }

    fn note_save_for_moves(&mut self, token: Token) {
        let Some(mover) = self.state.mover(token) else { return };
        let rhythm = mover.rhythm_after_commit();
        let owes_save = mover.owes_save();
        self.change_move_facts(token, |facts| {
            facts.missed_saves = 0;
            facts.rhythm = rhythm;
            // One rank may end before another one has saved for all.
            facts.failed_save.take_if(|_| !owes_save);
        });
    }

    fn await_next_save(&mut self, token: Token, until: Tick) {
        self.change_move_facts(token, |facts| {
            facts.late_commits += 1;
            if let Some(current) = &mut facts.current {
                current.until = current.until.max(until);
            }
        });
    }

    /// Returns the number of moves that end.
    fn give_up_move(&mut self, token: Token, why: MoveFailure) -> u64 {
        let Some(failed) = self.state.attempt(token).and_then(Attempt::move_awaiting_save) else { return 0 };
        let shares_fate = |it: &&Move| it.token == token || (it.room.is_some() && it.room == failed.room);
        let awaiting = self.state.live().filter_map(Attempt::move_awaiting_save);
        let tokens: Vec<Token> = awaiting.filter(shares_fate).map(|it| it.token).collect();
        let now = self.stamp.tick;
        for &ended in &tokens {
            let why =
                if ended == token || why == MoveFailure::Needless { why } else { MoveFailure::OtherMove };
            self.note_move(ended, &format!("stays where it is: {}", why.text()));
            let pause_ms = self.state.mover(ended).map_or(0, |mover| PAUSE_STARTS * mover.start_ms());
            self.change_move_facts(ended, |facts| {
                facts.current = None;
                facts.failure = Some(why);
                // The next save may serve another move. But plans that keep failing must not ask without end.
                let is_repeated = facts.last_given_up.is_some_and(|last| now.since(last) < pause_ms);
                if why == MoveFailure::NoSave || is_repeated {
                    facts.last_ended = Some(now);
                }
                facts.last_given_up = Some(now);
                facts.missed_saves += u32::from(why == MoveFailure::NoSave);
            });
        }
        tokens.len() as u64
    }

    /// Adds a line about the attempt to the timeline of its job, and returns the number of that note.
    fn note_move(&mut self, token: Token, text: &str) -> Option<u64> {
        let at = self.state.attempt(token)?.at;
        let task = self.state.job(at.job)?.spec.task(at.task)?;
        let part = if task.array().is_some() { "an index of " } else { "" };
        let text = format!("{part}task {} {text}", task.name);
        Some(self.add_job_note(at.job, NOTE_VERB, text))
    }

    pub(super) fn change_move_facts(&mut self, token: Token, change: impl FnOnce(&mut MoveFacts)) {
        if let Some(attempt) = self.state.live.get_mut(&token) {
            let mut facts = attempt.verdicts.moves.take().unwrap_or_default();
            change(&mut facts);
            attempt.verdicts.moves = Some(facts).filter(|facts| **facts != MoveFacts::default());
        }
    }
}
