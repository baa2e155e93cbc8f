//! I47: a move stops a task only directly after a commit, or if the task has saved during a stop before. It uses no
//! retry, keeps its pause, and never takes a task that has started over.
//! A gang that fails after a growth, before a save, is never larger again than before that growth.
//!
//! This file also shows each move to I42, I43 and I44.

use super::i42_evictions::described;
use super::{Eviction, i42_evictions, i43_protection, i44_waits};
use crate::world::World;
use muster_model::command::{Command, Report, ReportKind};
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::reply::Reply;
use muster_model::time::Tick;
use muster_model::training::moves::{MoveStep, PlannedMove, Room};
use muster_state::Applied;
use std::collections::{BTreeMap, BTreeSet};

/// The pause between two moves, in starts, and the time that each start counts at least, ms.
const PAUSE_STARTS: u64 = 10;
const START_MIN_MS: u64 = 1_000;

/// What the invariants remember of moves.
#[derive(Default)]
pub(super) struct MoveRecords {
    /// When a leader has first decided on the next move of each attempt.
    decided: BTreeMap<Token, u64>,
    /// The attempts whose moves wait for a save, and the index for which each makes room.
    saving: BTreeMap<Token, Option<IndexRef>>,
    /// The live attempts that were stopping after the last command, for any reason.
    stopping: BTreeSet<Token>,
    /// The live attempts that stop for a move.
    moved: BTreeSet<Token>,
    /// When a move has last stopped each index.
    last_stop: BTreeMap<IndexRef, Tick>,
    saved_on_stop: BTreeSet<IndexRef>,
    started_over: BTreeSet<IndexRef>,
    /// The indices to which moves have promised room, and those that move for each.
    rooms: BTreeMap<IndexRef, Vec<IndexRef>>,
    /// The size of each gang before a growth that no save has proved yet, and before one that has failed.
    grown_from: BTreeMap<IndexRef, usize>,
    size_max: BTreeMap<IndexRef, usize>,
    /// When the last job was submitted.
    submitted: u64,
}

impl MoveRecords {
    pub fn note_decision(&mut self, step: &MoveStep, now: u64) {
        for planned in step.begun() {
            self.decided.entry(planned.token).or_insert(now);
        }
    }

    pub fn is_any_saving(&self) -> bool {
        !self.saving.is_empty()
    }
}

/// Member `m` is the first one that has applied the command.
pub(super) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    // 1. What the programs have shown, and what has become of earlier moves.
    let records = &mut world.oracle.harm.moves;
    for report in reports_of(command) {
        if matches!(report.kind, ReportKind::Saved(_)) && records.stopping.contains(&report.token) {
            records.saved_on_stop.insert(report.at);
        }
    }
    applied.events.iter().for_each(|event| on_event(world, m, event));
    // 2. New moves.
    if let (Command::Move(step), Reply::Changed { indices: 1.. }) = (command, &applied.reply) {
        match &**step {
            MoveStep::Begin { moves, room } => on_begun(world, m, moves, room.as_ref()),
            MoveStep::Consolidate { moves } => on_begun(world, m, moves, None),
            MoveStep::GiveUp { .. } => {}
        }
    }
    // 3. New stops.
    let stopping: Vec<Attempt> =
        world.members[m].state.live().filter(|it| it.stop.is_some() || it.is_cut()).cloned().collect();
    for attempt in stopping.iter().filter(|it| it.stop.is_some_and(StopReason::is_move_at_save)) {
        if world.oracle.harm.moves.moved.insert(attempt.token) && !ends_rank(command, attempt.token) {
            let has_committed = commits(applied, attempt.token) && is_complete(world, m, attempt);
            on_stopped(world, m, attempt, has_committed);
        }
    }
    world.oracle.harm.moves.stopping = stopping.iter().map(|it| it.token).collect();
    // 4. Moves that have ended without a stop.
    forget_given_up(world, m);
}

fn reports_of(command: &Command) -> &[Report] {
    match command {
        Command::Reports { reports, .. } => reports,
        _ => &[],
    }
}

/// A rank may answer the request to save with its end. Then the program has stopped the gang, not the move.
fn ends_rank(command: &Command, token: Token) -> bool {
    let is_alive =
        |it: &Report| matches!(it.kind, ReportKind::Running | ReportKind::Saved(_) | ReportKind::Results(_));
    reports_of(command).iter().any(|it| it.token == token && !is_alive(it))
}

/// Whether the command commits a save of the attempt. An amendment is none.
fn commits(applied: &Applied, saver: Token) -> bool {
    applied.events.iter().any(|it| matches!(it, Event::CheckpointCommitted { token, .. } if *token == saver))
}

/// Whether the newest save of the attempt is beyond doubt, and has more than side files.
fn is_complete(world: &World, m: usize, attempt: &Attempt) -> bool {
    let kept = world.members[m].state.checkpoints(attempt.at);
    kept.iter()
        .rfind(|it| it.token == attempt.token)
        .is_some_and(|it| it.grade.doubt.is_none() && !it.grade.has_only_side_files)
}

fn on_event(world: &mut World, m: usize, event: &Event) {
    match event {
        Event::JobSubmitted { .. } => {
            // The order of the queues decides who gets the room, so the new job may take or reserve it.
            let harm = &mut world.oracle.harm;
            harm.moves.submitted = world.now;
            let rooms = std::mem::take(&mut harm.moves.rooms);
            harm.promised.retain(|at, _| !rooms.contains_key(at));
        }
        Event::AttemptPlaced { at, .. } => on_placed(world, *at),
        Event::CheckpointCommitted { at, token, step, .. } => on_committed(world, m, *at, *token, *step),
        Event::AttemptEnded { at, token, cause, .. } => on_ended(world, *at, *token, cause),
        _ => {}
    }
}

/// A unit that is not clearly behind the one for which room is made may take that room.
fn on_placed(world: &mut World, placed: IndexRef) {
    let reference = &world.oracle.reference;
    let is_behind = |job: JobId| {
        let both = reference.spec(placed.job).zip(reference.spec(job));
        both.is_some_and(|(own, other)| own.queue == other.queue && own.priority < other.priority)
    };
    let harm = &mut world.oracle.harm;
    harm.moves.rooms.retain(|at, movers| {
        let holds = movers.contains(&placed) || is_behind(at.job);
        if !holds {
            harm.promised.remove(at);
        }
        holds
    });
}

fn on_committed(world: &mut World, m: usize, at: IndexRef, token: Token, step: u64) {
    let oracle = &mut world.oracle;
    // As in I34, the saves of an attempt that fails or stops prove nothing.
    let was_running = !oracle.harm.moves.stopping.contains(&token)
        && world.members[m].state.attempt(token).is_some_and(|it| it.failed.is_none());
    if was_running && oracle.folders.goes_back(token, step) {
        oracle.harm.moves.started_over.insert(at);
    }
}

fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    let is_crash = matches!(cause, Cause::Exit(_) | Cause::Signal(_)) && cause.is_charged();
    if world.oracle.harm.moves.moved.remove(&token) && is_crash {
        world.violate(format!(
            "I47: token {token} of {at:?} has stopped for a move, but uses a retry: {cause}"
        ));
    }
}

/// An attempt has ended. Returns whether that undoes a growth, and so uses no retry.
pub(crate) fn judge_growth(world: &mut World, at: IndexRef, token: Token, cause: &Cause) -> bool {
    let size = world.oracle.granted.get(&token).map_or(0, |(_, workers)| workers.len());
    let harm = &world.oracle.harm;
    if !harm.touched.contains(&at.job) && harm.moves.size_max.get(&at).is_some_and(|max| size > *max) {
        world.violate(format!("I47: token {token} of {at:?} had {size} workers after a failed growth"));
    }
    let has_saved = world.oracle.saves.by_token.contains_key(&token);
    let records = &mut world.oracle.harm.moves;
    let has_failed =
        cause.is_charged() && !matches!(cause, Cause::Timeout | Cause::Idle | Cause::Contract(_));
    if let Some(before) = records.grown_from.get(&at).copied().filter(|before| *before < size)
        && (has_saved || has_failed)
    {
        records.grown_from.remove(&at);
        if !has_saved {
            records.size_max.insert(at, before);
            return true;
        }
    }
    if *cause == Cause::Evicted(StopReason::Grow) {
        records.grown_from.entry(at).or_insert(size);
    }
    false
}

fn on_begun(world: &mut World, m: usize, moves: &[PlannedMove], room: Option<&Room>) {
    let state = &world.members[m].state;
    let now = state.tick();
    let movers: Vec<Attempt> = moves.iter().filter_map(|it| state.attempt(it.token)).cloned().collect();
    let records = &mut world.oracle.harm.moves;
    let decided = movers.iter().filter_map(|it| records.decided.remove(&it.token)).min().unwrap_or(world.now);
    records.saving.extend(movers.iter().map(|it| (it.token, room.map(|room| room.at))));
    for attempt in &movers {
        check_mover(world, attempt, now);
        i43_protection::on_move(world, attempt, room, now);
        if room.is_none() && attempt.current_move().is_none_or(|it| !it.consolidates) {
            i44_waits::on_growth(world, attempt, decided);
        }
    }
    if let Some(room) = room {
        let records = &mut world.oracle.harm.moves;
        records.rooms.insert(room.at, movers.iter().map(|it| it.at).collect());
        let is_complete = records.submitted + i42_evictions::UNKNOWN_MS < decided;
        let eviction = Eviction { at: room.at, victims: movers, peers: Vec::new(), decided, is_complete };
        i42_evictions::on_eviction(world, &eviction);
    }
}

/// The rules that hold when a move begins, and again when it stops the task.
fn check_mover(world: &mut World, attempt: &Attempt, now: Tick) {
    let harm = &world.oracle.harm;
    // A rerun begins the history of an index again.
    if harm.touched.contains(&attempt.at.job) {
        return;
    }
    let start_ms = attempt.started.map_or(0, |started| started.tick.since(attempt.placed.tick));
    let pause_ms = PAUSE_STARTS * start_ms.max(START_MIN_MS);
    let since_ms = harm.moves.last_stop.get(&attempt.at).map(|last| now.since(*last));
    // Another queue does not wait for the pause.
    let shrinks = attempt.current_move().is_some_and(|it| it.target.len() < attempt.seats.len());
    let mover = described(attempt);
    if harm.moves.started_over.contains(&attempt.at) && !shrinks {
        world.violate(format!("I47: {mover} moves, although it has started over"));
    } else if let Some(since_ms) = since_ms.filter(|ms| *ms < pause_ms && !shrinks) {
        world.violate(format!("I47: {mover} moves again after {since_ms} of {pause_ms} ms"));
    }
}

fn on_stopped(world: &mut World, m: usize, attempt: &Attempt, has_committed: bool) {
    let now = world.members[m].state.tick();
    check_mover(world, attempt, now);
    world.stats.moves += 1;
    let purpose = match attempt.stop {
        Some(StopReason::Grow) => "MovedToGrow",
        Some(StopReason::Shrink) => "MovedToShrink",
        Some(StopReason::Consolidate) => "MovedToCheaper",
        _ => "MovedForRoom",
    };
    world.oracle.seen.insert(purpose.to_owned());
    let records = &mut world.oracle.harm.moves;
    records.last_stop.insert(attempt.at, now);
    let mover = described(attempt);
    if records.saving.remove(&attempt.token).is_none() {
        world.violate(format!("I47: {mover} stops for a move that is not under way"));
    } else if !has_committed && !records.saved_on_stop.contains(&attempt.at) {
        world.violate(format!(
            "I47: {mover} stops for a move without a commit, and has never saved at a stop"
        ));
    }
}

/// The room of such a move is promised no more.
fn forget_given_up(world: &mut World, m: usize) {
    let state = &world.members[m].state;
    let harm = &mut world.oracle.harm;
    harm.moves.saving.retain(|token, room| {
        let is_under_way = state.attempt(*token).is_some_and(|it| it.current_move().is_some());
        if !is_under_way && let Some(at) = room.as_ref() {
            harm.promised.remove(at);
        }
        is_under_way
    });
}
